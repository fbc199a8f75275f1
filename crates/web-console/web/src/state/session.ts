/** The kubeconfig's context, and the user's permissions in it. */
import { queryOptions, useQuery, type QueryClient } from "@tanstack/react-query";
import type { PolicyRule } from "kubernetes-types/rbac/v1";
import { createContext, useContext } from "react";
import { call, request } from "../api/http";
import { targetOf, type ObjectRef, type Resource, type Target } from "../api/resources";
import { ALL_NAMESPACES, useRevision, useRoute } from "./route";

export interface Session {
  context: string;
  /** From `--namespace` or the context. */
  namespace: string;
  startsInNamespace: boolean;
  resources: Resource[];
}

export const SessionContext = createContext<Session>({
  context: "",
  namespace: "",
  startsInNamespace: false,
  resources: [],
});

export async function fetchSession(client: QueryClient): Promise<Session> {
  const [session, rules] = await Promise.all([
    call<Session>("session"),
    client.fetchQuery(rulesQuery("")).catch(() => undefined),
  ]);
  const seesAllPods = allows(rules, { verb: "list", group: "", resource: "pods" });
  return { ...session, startsInNamespace: session.startsInNamespace || !seesAllPods };
}

export function useSession(): Session {
  return useContext(SessionContext);
}

/** The selected namespace; empty for all. */
export function useNamespace(): string {
  const session = useSession();
  const { namespace = session.startsInNamespace ? session.namespace : "" } = useRoute();
  return namespace === ALL_NAMESPACES ? "" : namespace;
}

export function useResource(id?: string): Resource | undefined {
  return useSession().resources.find((resource) => resource.id === id);
}

export function resolve(resources: Resource[], reference: ObjectRef): Target | undefined {
  const group = reference.apiVersion.split("/").at(-2) ?? "";
  const resource = resources.find((resource) => resource.group === group && resource.kind === reference.kind);
  return resource && targetOf(resource, reference);
}

export function useTarget(reference: ObjectRef): Target | undefined {
  return resolve(useSession().resources, reference);
}

type Can = (verb: string, resource: Resource, subresource?: string) => boolean;

/** Decides which controls to offer; the past is read-only. The API server authorizes every request. */
export function useCan(namespace: string, name?: string): Can {
  const clusterRules = useQuery(rulesQuery("")).data;
  const namespaceRules = useQuery(rulesQuery(namespace)).data ?? clusterRules;
  const isPast = useRevision() !== undefined;
  return (verb, { group, plural, namespaced, verbs, subresources }, subresource) => {
    if (isPast && verb !== "list") return false;
    if (subresource ? !subresources.includes(subresource) : !verbs.includes(verb)) return false;
    const resource = subresource ? `${plural}/${subresource}` : plural;
    return allows(namespaced ? namespaceRules : clusterRules, { verb, group, resource, name });
  };
}

export function useListableResources(): Resource[] {
  const can = useCan(useNamespace());
  return useSession().resources.filter((resource) => can("list", resource));
}

function rulesQuery(namespace: string) {
  // A review needs a namespace. One that cannot exist leaves the cluster-wide rules.
  const body = {
    apiVersion: "authorization.k8s.io/v1",
    kind: "SelfSubjectRulesReview",
    spec: { namespace: namespace || ALL_NAMESPACES },
  };
  const path = `/apis/${body.apiVersion}/selfsubjectrulesreviews`;
  return queryOptions({
    queryKey: ["rules", namespace],
    queryFn: async () =>
      (await request<{ status: SubjectRulesReviewStatus }>(path, { method: "POST", body })).status,
    staleTime: 30_000,
  });
}

interface SubjectRulesReviewStatus {
  incomplete: boolean;
  resourceRules: PolicyRule[];
}

interface Attributes {
  verb: string;
  group: string;
  resource: string;
  name?: string;
}

function allows(
  review: SubjectRulesReviewStatus | undefined,
  { verb, group, resource, name = "" }: Attributes,
): boolean {
  // Webhook authorizers cannot list their rules.
  if (!review || review.incomplete) return true;
  const covers = (values: string[] = [], ...wanted: string[]) =>
    values.some((value) => value === "*" || wanted.includes(value));
  return review.resourceRules.some(
    (rule) =>
      covers(rule.verbs, verb) &&
      covers(rule.apiGroups, group) &&
      covers(rule.resources, resource, resource.replace(/^[^/]*/, "*")) &&
      (!rule.resourceNames?.length || rule.resourceNames.includes(name)),
  );
}
