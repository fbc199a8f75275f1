import { useEffect, useRef, useState } from "react";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import { formatTime } from "../format";
import { METRICS, total, useSamples, type Metric, type Sample } from "./samples";

// A canvas cannot use CSS variables; these colours suit both themes.
const COLOURS = { cpu: "#d9732f", memory: "#3f8fd6" };
const AXIS: uPlot.Axis = {
  stroke: "#82807c",
  font: "11px Inter, system-ui, sans-serif",
  grid: { stroke: "#8882", width: 1 },
  ticks: { show: false },
};
const HEIGHT = 130;
const MIN_SECONDS = 60;

/** The summed usage of the objects with these keys, or of all. */
export function Plots({
  resource,
  namespace,
  keys,
}: {
  resource: "pods" | "nodes";
  namespace?: string;
  keys?: string[];
}) {
  const { samples, error } = useSamples(resource, namespace);
  if (!samples.some((sample) => total(sample, METRICS[0], keys) !== null))
    return <p className="muted">{error?.message ?? "No samples."}</p>;
  return (
    <div className="columns">
      {METRICS.map((metric) => (
        <Plot key={metric.name} metric={metric} samples={samples} keys={keys} />
      ))}
    </div>
  );
}

function Plot({ metric, samples, keys }: { metric: Metric; samples: Sample[]; keys?: string[] }) {
  const parent = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  const [cursor, setCursor] = useState<number | null>();
  useEffect(() => {
    const element = parent.current;
    if (!element) return;
    const created = new uPlot(
      { ...options(metric), hooks: { setCursor: [({ cursor }) => setCursor(cursor.idx)] } },
      [[], []],
      element,
    );
    const observer = new ResizeObserver(() =>
      created.setSize({ width: element.clientWidth, height: HEIGHT }),
    );
    observer.observe(element);
    plot.current = created;
    return () => {
      observer.disconnect();
      created.destroy();
    };
  }, [metric]);
  useEffect(() => {
    const values = samples.map((sample) => total(sample, metric, keys));
    plot.current?.setData([
      samples.map(({ time }) => time / 1000),
      values.map((value) => value && value / metric.unit),
    ]);
  }, [metric, samples, keys]);
  const shown = samples.at(cursor ?? -1);
  const value = shown ? total(shown, metric, keys) : null;
  return (
    <figure className="card" aria-label={metric.title}>
      <figcaption className="row">
        <span className="muted">{metric.title}</span>
        <strong className="grow">{value === null ? "–" : metric.format(value)}</strong>
        <small className="muted">{shown && formatTime(shown.time)}</small>
      </figcaption>
      <div ref={parent} />
    </figure>
  );
}

function options({ name, format, unit, ticks: incrs }: Metric): uPlot.Options {
  return {
    width: 200,
    height: HEIGHT,
    legend: { show: false },
    cursor: { y: false, drag: { x: false } },
    scales: {
      x: {
        range: ({ data: [times] }) => {
          const last = times[times.length - 1] ?? 0;
          return [Math.min(times[0] ?? 0, last - MIN_SECONDS), last];
        },
      },
      y: { range: (_plot, _min, max) => [0, Math.max(1, max * 1.2)] },
    },
    axes: [
      {
        ...AXIS,
        size: 24,
        space: 80,
        values: (_plot, ticks) => ticks.map((tick) => formatTime(tick * 1000)),
      },
      {
        ...AXIS,
        incrs,
        size: 50,
        space: 24,
        values: (_plot, ticks) => ticks.map((tick) => format(tick * unit)),
      },
    ],
    series: [
      {},
      {
        stroke: COLOURS[name],
        fill: `${COLOURS[name]}22`,
        width: 2,
        points: { size: 4, fill: COLOURS[name] },
      },
    ],
  };
}
