import { keepPreviousData, useInfiniteQuery, useQuery } from "@tanstack/react-query";
import { fetchChanges, fetchIncidents, fetchRevision } from "../api/history";
import { hasCode, type Parameters } from "../api/http";
import type { Target } from "../api/resources";

const REFRESH_MS = 5000;

/** The span of the past that can be read. Other Kubernetes distributions keep none. */
export function useRetention() {
  const { data, error } = useQuery({
    queryKey: ["retention"],
    queryFn: () => fetchRevision(),
    refetchInterval: REFRESH_MS,
  });
  return { retention: data, isUnsupported: hasCode(error, 403, 404) };
}

export function useChanges(query: Parameters & { maxRevision?: number }) {
  return useInfiniteQuery({
    queryKey: ["changes", query],
    queryFn: ({ pageParam, signal }) => fetchChanges({ limit: 50, ...query, maxRevision: pageParam }, signal),
    initialPageParam: query.maxRevision,
    getNextPageParam: (page) => page.next,
    refetchInterval: query.maxRevision ? false : REFRESH_MS,
    staleTime: 0,
  });
}

/** An incident spans pages, so older ones are read with a higher limit. */
export function useIncidents(query: { namespace: string; limit: number; revision?: number }) {
  return useQuery({
    queryKey: ["changes", "incidents", query],
    queryFn: ({ signal }) => fetchIncidents(query, signal),
    placeholderData: keepPreviousData,
    refetchInterval: query.revision ? false : REFRESH_MS,
    staleTime: 0,
  });
}

export function changesOf({ resource, namespace, name }: Target): Parameters {
  return { group: resource.group, resource: resource.plural, namespace, name };
}
