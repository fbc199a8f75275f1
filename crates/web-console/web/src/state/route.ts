/** Navigation state. It lives in the URL's query, so that reloads and the back button work. */
import { useMemo, useSyncExternalStore } from "react";
import { withQuery } from "../api/http";

export interface Route {
  /** `changes`, `map`, `usage`, `trash` or a resource's ID. Absent for the problems. */
  view?: string;
  namespace?: string;
  /** The target ID of the object in the side panel. */
  object?: string;
  tab?: string;
  /** The moment on the timeline, and the revision at that moment. Absent when live. */
  at?: string;
  revision?: string;
}

export const ALL_NAMESPACES = "*";
export const NO_OBJECT: Route = { object: undefined, tab: undefined };
export const LIVE: Route = { at: undefined, revision: undefined };

export function useRoute(): Route {
  const search = useSyncExternalStore(subscribe, () => location.search);
  return useMemo(() => parse(search), [search]);
}

export function useRevision(): number | undefined {
  return Number(useRoute().revision) || undefined;
}

export function href(route: Route): string {
  return withQuery("/", { ...route });
}

export function navigate(change: Route, mode: "pushState" | "replaceState" = "pushState"): void {
  history[mode](null, "", href({ ...parse(location.search), ...change }));
  dispatchEvent(new PopStateEvent("popstate"));
}

function parse(search: string): Route {
  return Object.fromEntries(new URLSearchParams(search));
}

function subscribe(listener: () => void): () => void {
  addEventListener("popstate", listener);
  return () => removeEventListener("popstate", listener);
}
