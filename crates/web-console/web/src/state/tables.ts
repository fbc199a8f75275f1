/** Lists and objects at the moment that the timeline selects. */
import { useQuery } from "@tanstack/react-query";
import { useMemo, useSyncExternalStore } from "react";
import { hasCode, request, withQuery } from "../api/http";
import { sharedInformer, type Snapshot } from "../api/informer";
import { collectionPath, objectPath, type KubeObject, type Target } from "../api/resources";
import { useRevision } from "./route";
import { useResource } from "./session";

export interface Selection {
  namespace?: string;
  labelSelector?: string;
  fieldSelector?: string;
  /** Without it, rows hold only the objects' metadata. */
  includeObject?: "Object";
}

const NO_INFORMER = {
  snapshot: { columns: [], rows: [], isLoading: false },
  subscribe: () => () => undefined,
};

/** Empty if the server has no resource of that ID. */
export function useTable<T = unknown>(
  id: string | undefined,
  { namespace, ...query }: Selection = {},
): Snapshot<T> {
  const resource = useResource(id);
  const revision = useRevision();
  const informer = resource
    ? sharedInformer(withQuery(collectionPath(resource, namespace), query), revision)
    : NO_INFORMER;
  return useSyncExternalStore(informer.subscribe, () => informer.snapshot as Snapshot<T>);
}

/** A table with the object as its only row, if it exists. */
export function useObject(target: Target): Snapshot {
  const table = useTable(target.resource.id, {
    namespace: target.namespace,
    fieldSelector: fieldSelector({ "metadata.name": target.name }),
    includeObject: "Object",
  });
  // A Role may grant get without list.
  const enabled = !useRevision() && hasCode(table.error, 400, 403, 405);
  const path = objectPath(target);
  const { data, error, isLoading } = useQuery({
    queryKey: ["object", path],
    queryFn: () => request<KubeObject>(path),
    refetchInterval: 5000,
    enabled,
  });
  const polled = useMemo(
    () => ({
      columns: [],
      rows: data && !error ? [{ cells: [], object: data }] : [],
      isLoading,
      error: error ?? undefined,
    }),
    [data, error, isLoading],
  );
  return enabled ? polled : table;
}

export function fieldSelector(fields: Record<string, string>): string {
  return Object.entries(fields)
    .map(([field, value]) => `${field}=${value.replace(/[\\,=]/g, "\\$&")}`)
    .join(",");
}
