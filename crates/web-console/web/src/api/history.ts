/** The change history API. The `change-history` crate defines these types. */
import { call, request, withQuery, type Parameters } from "./http";
import type { KubeObject, ObjectRef } from "./resources";

export interface FieldChange {
  path: string;
  before?: unknown;
  after?: unknown;
}

export interface Change extends ObjectRef {
  revision: number;
  operation: "Create" | "Update" | "Delete";
  time?: string;
  user?: string;
  impersonator?: string;
  client?: string;
  byPerson: boolean;
  contentExpired?: boolean;
  fields?: FieldChange[];
  before?: KubeObject;
  after?: KubeObject;
}

/** A request, and the changes that it caused, oldest first. */
export interface Incident {
  request: Change;
  consequences: Change[];
}

export interface ChangeList<Item = Change> {
  items: Item[];
  next?: number;
  forbidden?: string[];
  warnings?: string[];
}
export interface Revision {
  revision: number;
  oldestRevision: number;
  oldestTime?: string;
  now: string;
}

export const PAST_TENSE = { Create: "created", Update: "changed", Delete: "deleted" };

/** Whether the control plane or a kubelet made the change. */
export function isByCluster({ byPerson, user = "", impersonator = user }: Change): boolean {
  return !byPerson && /^system:(apiserver|kube-|node:)/.test(impersonator);
}

export function fetchChanges(query: Parameters, signal: AbortSignal): Promise<ChangeList> {
  return request(withQuery("/corten/history/v1/changes", query), { signal });
}

export function fetchIncidents(
  query: { namespace: string; limit: number; revision?: number },
  signal: AbortSignal,
): Promise<ChangeList<Incident>> {
  return call("incidents", query, signal);
}

export function fetchRevision(time?: string): Promise<Revision> {
  return request(withQuery("/corten/history/v1/revision", { time }));
}
