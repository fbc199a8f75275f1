/** CPU and memory over time. metrics.k8s.io has only current values, so the page keeps the samples. */
import { useQuery } from "@tanstack/react-query";
import { request } from "../api/http";
import type { Metadata } from "../api/resources";
import { formatCpu, formatMemory, parseQuantity, sum } from "../format";
import { useRoute } from "../state/route";
import { useNamespace } from "../state/session";

const POWERS_OF_TWO = Array.from({ length: 32 }, (_, exponent) => 2 ** (exponent - 1));

/** Plots count in `unit`s, and space their grid lines by one of `ticks`. */
export const METRICS = [
  { name: "cpu", title: "CPU", format: formatCpu, unit: 0.001, ticks: undefined },
  { name: "memory", title: "Memory", format: formatMemory, unit: 2 ** 20, ticks: POWERS_OF_TWO },
] as const;

export type Metric = (typeof METRICS)[number];
type Usage<T = number> = Record<Metric["name"], T>;

export interface Sample {
  time: number;
  /** By `NAMESPACE/NAME`. */
  usage: Map<string, Usage>;
}

interface ObjectMetrics {
  metadata: Metadata;
  usage?: Usage<string>;
  containers?: { usage: Usage<string> }[];
}

const RETENTION_MS = 30 * 60_000;
const INTERVAL_MS = 5000;
const INTERVAL_PER_OBJECT_MS = 6;

/** The samples of `pods` or `nodes` up to the moment on the timeline; none for other resources. */
export function useSamples(
  resource?: string,
  namespace?: string,
): { samples: Sample[]; error: Error | null } {
  const { at } = useRoute();
  const selected = useNamespace();
  // The samples of all namespaces cover each one.
  const scope = resource === "pods" && selected && (namespace ?? selected);
  const path = `/apis/metrics.k8s.io/v1beta1/${scope ? `namespaces/${encodeURIComponent(scope)}/` : ""}${resource}`;
  const { data = [], error } = useQuery<Sample[]>({
    queryKey: ["samples", path],
    queryFn: async ({ client, queryKey }) => {
      const sample = await fetchSample(path);
      const earlier = client.getQueryData<Sample[]>(queryKey) ?? [];
      return [...earlier.filter(({ time }) => time > sample.time - RETENTION_MS), sample];
    },
    enabled: resource === "pods" || resource === "nodes",
    refetchInterval: ({ state }) =>
      state.error ? 30_000 : INTERVAL_MS + INTERVAL_PER_OBJECT_MS * (state.data?.at(-1)?.usage.size ?? 0),
    refetchIntervalInBackground: true,
    staleTime: INTERVAL_MS,
    structuralSharing: false,
  });
  return { samples: at ? data.filter(({ time }) => time <= Date.parse(at)) : data, error };
}

/** Null if the sample has none of the objects. */
export function total({ usage }: Sample, metric: Metric, keys = [...usage.keys()]): number | null {
  const values = keys.flatMap((key) => usage.get(key)?.[metric.name] ?? []);
  return values.length > 0 ? sum(values) : null;
}

async function fetchSample(path: string): Promise<Sample> {
  const { items } = await request<{ items: ObjectMetrics[] }>(path);
  const entries = items.map((item): [string, Usage] => {
    const add = (name: Metric["name"]) =>
      sum((item.containers ?? [item]).map(({ usage }) => parseQuantity(usage?.[name])));
    return [
      `${item.metadata.namespace ?? ""}/${item.metadata.name}`,
      { cpu: add("cpu"), memory: add("memory") },
    ];
  });
  return { time: Date.now(), usage: new Map(entries) };
}
