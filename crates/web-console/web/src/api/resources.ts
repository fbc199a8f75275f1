/** Resource types from discovery, and references to their objects. */
import type { ObjectMeta } from "kubernetes-types/meta/v1";
import { request, withQuery, type RequestOptions } from "./http";

export interface Resource {
  /** The plural, qualified by the group: `deployments.apps`. */
  id: string;
  group: string;
  apiVersion: string;
  plural: string;
  kind: string;
  namespaced: boolean;
  shortNames: string[];
  verbs: string[];
  subresources: string[];
}

export type Metadata = ObjectMeta & { name: string };

export interface KubeObject {
  apiVersion: string;
  kind: string;
  metadata: Metadata;
}

export interface ObjectRef {
  apiVersion: string;
  kind: string;
  namespace?: string;
  name: string;
}

/** An object's address. The namespace is ignored for cluster-scoped resources. */
export interface Target {
  resource: Resource;
  namespace: string;
  name: string;
}

export function collectionPath(resource: Resource, namespace = ""): string {
  const scope = resource.namespaced && namespace ? `/namespaces/${encodeURIComponent(namespace)}` : "";
  return `/${resource.group ? "apis" : "api"}/${resource.apiVersion}${scope}/${resource.plural}`;
}

export function objectPath({ resource, namespace, name }: Target): string {
  return `${collectionPath(resource, namespace)}/${encodeURIComponent(name)}`;
}

export function targetOf(
  resource: Resource,
  { namespace = "", name }: Pick<Metadata, "namespace" | "name">,
): Target {
  return { resource, namespace: resource.namespaced ? namespace : "", name };
}

export function targetId({ resource, namespace, name }: Target): string {
  return `${resource.id}/${namespace}/${name}`;
}

export function referenceTo({ resource, namespace, name }: Target): ObjectRef {
  return { apiVersion: resource.apiVersion, kind: resource.kind, namespace, name };
}

/** The plural with the kind's capitals: `NetworkPolicies`. */
export function pluralKind({ kind, plural }: Resource): string {
  return [...plural]
    .map((letter, index) => (kind[index]?.toLowerCase() === letter ? kind[index] : letter))
    .join("");
}

export function write(path: string, options: RequestOptions, dryRun = false): Promise<KubeObject> {
  return request(
    withQuery(path, { fieldManager: "kubectl-console", fieldValidation: "Strict", dryRun: dryRun && "All" }),
    options,
  );
}
