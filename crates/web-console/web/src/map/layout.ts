/** Assigns rows. A vertex's column follows from its kind, so that boxes stay put as Pods come and go. */
import { sum } from "../format";
import { COLUMN, onPathsThrough, type Vertex } from "./graph";

const MAX_ROWS = 150;
const MAX_PODS_PER_WORKLOAD = 6;

export interface Layout {
  rows: Map<Vertex, number>;
  /** The first row of each namespace, which holds its heading. */
  headings: Map<string, number>;
  height: number;
  /** Objects left out to keep the map readable. Unhealthy ones are the last to go. */
  omitted: number;
}

export function layOut(vertices: Vertex[]): Layout {
  const layout: Layout = { rows: new Map(), headings: new Map(), height: 0, omitted: 0 };
  const namespaced = new Set(vertices.filter(({ column }) => column !== COLUMN.node));
  const unhealthy = onPathsThrough(vertices, [...namespaced].filter(isUnhealthy));
  const place = (vertex: Vertex) => {
    const first = layout.height;
    const children = [...vertex.next].filter((next) => namespaced.has(next)).sort(byName);
    const shown =
      vertex.column === COLUMN.workload ? keep(children, MAX_PODS_PER_WORKLOAD, isUnhealthy) : children;
    layout.rows.set(vertex, first);
    for (const child of shown) if (!layout.rows.has(child) && layout.height < MAX_ROWS) place(child);
    layout.height = Math.max(layout.height, first + 1);
    layout.rows.set(vertex, (first + layout.height - 1) / 2);
  };
  const referenced = new Set(vertices.flatMap(({ next }) => [...next]));
  // A Service without a selector, such as `kubernetes`, is on no path unless a route names it.
  for (const vertex of namespaced) {
    if (
      vertex.column === COLUMN.service &&
      vertex.next.size === 0 &&
      !referenced.has(vertex) &&
      !isUnhealthy(vertex)
    )
      namespaced.delete(vertex);
  }
  const roots = [...namespaced].filter((vertex) => !referenced.has(vertex)).sort(byName);
  const limit = namespaced.size > 2 * MAX_ROWS ? MAX_ROWS / (MAX_PODS_PER_WORKLOAD + 1) : MAX_ROWS;
  for (const root of keep(roots, limit, (vertex) => unhealthy.has(vertex))) {
    if (!layout.headings.has(root.namespace ?? ""))
      layout.headings.set(root.namespace ?? "", layout.height++);
    place(root);
  }
  layout.omitted = namespaced.size - layout.rows.size;
  placeNodes(layout);
  return layout;
}

/** Puts each Node near the mean row of its Pods. */
function placeNodes(layout: Layout): void {
  const pods = [...layout.rows].filter(([{ column }]) => column === COLUMN.pod);
  const byNode = Map.groupBy(
    pods.flatMap(([pod, row]) => [...pod.next].map((node) => ({ node, row }))),
    ({ node }) => node,
  );
  const wanted = [...byNode].map(([node, edges]) => ({
    node,
    row: sum(edges.map(({ row }) => row)) / edges.length,
  }));
  let free = 0;
  for (const { node, row } of wanted.sort((a, b) => a.row - b.row)) {
    free = Math.max(free, row);
    layout.rows.set(node, free++);
  }
  layout.height = Math.max(layout.height, free);
}

function keep(vertices: Vertex[], limit: number, isPreferred: (vertex: Vertex) => boolean): Vertex[] {
  return vertices
    .toSorted((a, b) => Number(isPreferred(b)) - Number(isPreferred(a)))
    .slice(0, limit)
    .sort(byName);
}

function isUnhealthy({ tone }: Vertex): boolean {
  return tone === "bad" || tone === "warn";
}

function byName(a: Vertex, b: Vertex): number {
  return (
    (a.namespace ?? "").localeCompare(b.namespace ?? "") ||
    a.column - b.column ||
    a.name.localeCompare(b.name)
  );
}
