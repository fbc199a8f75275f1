import { useQuery } from "@tanstack/react-query";
import type { Cause, Report } from "../api/diagnosis";
import { call } from "../api/http";
import type { ObjectRef } from "../api/resources";
import { useRevision, useRoute } from "../state/route";
import { useNamespace } from "../state/session";

export const IN_BACKGROUND = 5;
const MIN_INTERVAL_MS = 3000;
/** A diagnosis is repeated after this multiple of its duration, which bounds the load on a large cluster. */
const IDLE_FACTOR = 10;
const MAX_INTERVAL_MS = 20_000;

/** `slowdown` stretches the refresh interval, for callers that do not show the problems. */
export function useProblems(slowdown = 1) {
  return useDiagnosis<Report>("scan", { namespace: useNamespace() || null }, slowdown);
}

export function useCause(object: ObjectRef) {
  return useDiagnosis<Cause>("explain", { object });
}

function useDiagnosis<T>(operation: string, input: object, slowdown = 1) {
  const revision = useRevision();
  const { at: time } = useRoute();
  const at = revision && { revision, time };
  return useQuery<{ result: T; duration: number }, Error, T>({
    queryKey: [operation, input, at],
    queryFn: async ({ signal }) => {
      const start = performance.now();
      return {
        result: await call<T>(operation, { ...input, at }, signal),
        duration: performance.now() - start,
      };
    },
    select: ({ result }) => result,
    refetchInterval: ({ state }) =>
      !at &&
      slowdown *
        Math.min(MAX_INTERVAL_MS, Math.max(MIN_INTERVAL_MS, IDLE_FACTOR * (state.data?.duration ?? 0))),
  });
}
