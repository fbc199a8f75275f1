import type { Node } from "kubernetes-types/core/v1";
import { rowKey } from "../api/informer";
import { parseQuantity } from "../format";
import { useNamespace } from "../state/session";
import { useTable } from "../state/tables";
import { Section, ViewHeader } from "../ui/controls";
import { Link } from "../ui/Link";
import { Plots } from "./Plots";
import { METRICS, useSamples, type Metric } from "./samples";

const TOP = 8;

export default function UsageView() {
  const namespace = useNamespace();
  return (
    <>
      <ViewHeader title="Usage" note="Sampled while this page is open" />
      <div className="scroll stack">
        {(["nodes", "pods"] as const).map((resource) => (
          <Section
            key={resource}
            title={resource === "nodes" ? "Nodes" : `Pods in ${namespace || "all namespaces"}`}
          >
            <div className="stack">
              <Plots resource={resource} />
              <div className="columns">
                {METRICS.map((metric) => (
                  <Top key={metric.name} resource={resource} metric={metric} />
                ))}
              </div>
            </div>
          </Section>
        ))}
      </div>
    </>
  );
}

function Top({ resource, metric: { name, title, format } }: { resource: string; metric: Metric }) {
  const nodes = useTable<Node>(resource === "nodes" ? resource : undefined, { includeObject: "Object" });
  const latest = useSamples(resource).samples.at(-1)?.usage ?? [];
  const top = [...latest].sort(([, a], [, b]) => b[name] - a[name]).slice(0, TOP);
  return (
    <ol className="top" aria-label={`Top ${resource} by ${title}`}>
      {top.map(([key, usage]) => {
        const allocatable = parseQuantity(
          nodes.rows.find((row) => rowKey(row) === key)?.object.status?.allocatable?.[name],
        );
        return (
          <li key={key}>
            <Link className="clip" to={{ object: `${resource}/${key}` }}>
              {key.replace(/^\//, "")}
            </Link>
            <progress
              className={name}
              aria-hidden
              value={usage[name]}
              max={allocatable || top[0]?.[1][name]}
            />
            <span>
              {format(usage[name])}
              {allocatable > 0 && <span className="muted"> of {format(allocatable)}</span>}
            </span>
          </li>
        );
      })}
    </ol>
  );
}
