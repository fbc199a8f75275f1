import { useVirtualizer } from "@tanstack/react-virtual";
import Anser from "anser";
import type { Pod } from "kubernetes-types/core/v1";
import { Download } from "lucide-react";
import { useLayoutEffect, useMemo, useRef, useState } from "react";
import type { KubeObject } from "../api/resources";
import { formatTime, matcher } from "../format";
import { Filter, Select, Toggle } from "../ui/controls";
import { Empty, InlineError, Pending } from "../ui/States";
import { useLogs, type LogLine } from "./logStream";
import { containersOf, containerStatus, defaultContainer, usePods, type ObjectProps } from "./pods";

const MAX_PODS = 10;
const LINE_HEIGHT = 19;

export default function Logs(props: ObjectProps) {
  const { target, object } = props;
  const table = usePods(props);
  const pods =
    target.resource.id === "pods"
      ? [object as Pod & KubeObject]
      : table.rows.slice(0, MAX_PODS).map((row) => row.object);
  const [container = defaultContainer(pods[0]), setContainer] = useState<string>();
  const [previous, setPrevious] = useState(false);
  const [filter, setFilter] = useState("");
  const { lines, error } = useLogs({
    namespace: target.namespace,
    container,
    previous,
    pods: pods.map((pod) => ({
      name: pod.metadata.name,
      containerId: containerStatus(pod, container)?.containerID,
    })),
  });
  const shown = useMemo(() => {
    const matches = matcher(filter);
    return filter ? lines.filter(({ text }) => matches(text)) : lines;
  }, [lines, filter]);
  if (pods.length === 0)
    return table.isLoading || table.error ? <Pending error={table.error} /> : <Empty title="No Pods" />;
  const containers = new Set(pods.flatMap(({ spec }) => containersOf(spec).map(({ name }) => name)));
  return (
    <>
      <div className="toolbar">
        <Select label="Container" options={[...containers]} value={container} onChange={setContainer} />
        <Toggle label="Previous container" value={previous} onChange={setPrevious} />
        <span className="muted grow">
          {table.rows.length > MAX_PODS && `${MAX_PODS} of ${table.rows.length} Pods`}
        </span>
        <Filter label="Filter lines" hotkey="f" value={filter} onChange={setFilter} />
        <button
          className="quiet"
          aria-label="Download"
          title="Download these lines"
          onClick={() => download(`${target.name}.log`, shown)}
        >
          <Download />
        </button>
      </div>
      <InlineError error={error} />
      {shown.length > 0 ? (
        <Lines key={`${container} ${previous} ${filter}`} lines={shown} showsPod={pods.length > 1} />
      ) : (
        <Empty title={filter ? "No line matches" : "No output yet"} />
      )}
    </>
  );
}

/** Follows the end. Scrolling up freezes the lines, so that they hold still while being read. */
function Lines({ lines: live, showsPod }: { lines: LogLine[]; showsPod: boolean }) {
  const scroller = useRef<HTMLDivElement>(null);
  const lastTop = useRef(0);
  const [frozen, setFrozen] = useState<LogLine[]>();
  const lines = frozen ?? live;
  const virtualizer = useVirtualizer({
    count: lines.length,
    getScrollElement: () => scroller.current,
    estimateSize: () => LINE_HEIGHT,
    overscan: 30,
  });
  const height = virtualizer.getTotalSize();
  useLayoutEffect(() => {
    if (!frozen) scroller.current?.scrollTo({ top: height });
  }, [frozen, height]);
  const onScroll = ({ scrollHeight, scrollTop, clientHeight }: Element) => {
    if (scrollHeight - scrollTop - clientHeight < LINE_HEIGHT) setFrozen(undefined);
    else if (scrollTop < lastTop.current) setFrozen(lines);
    lastTop.current = scrollTop;
  };
  return (
    <>
      <div
        ref={scroller}
        className="logs"
        role="log"
        aria-live="off"
        tabIndex={0}
        onScroll={(event) => onScroll(event.currentTarget)}
      >
        <div style={{ height }}>
          {virtualizer.getVirtualItems().map(({ index, start }) => {
            const line = lines[index];
            return (
              line && (
                <pre key={index} data-index={index} ref={virtualizer.measureElement} style={{ top: start }}>
                  <span className="muted" title={line.pod}>
                    {formatTime(line.time)} {showsPod && `${line.pod.split("-").at(-1)} `}
                  </span>
                  {Anser.ansiToJson(line.text, { use_classes: true }).map(({ fg, content }, part) => (
                    <span key={part} className={fg}>
                      {content}
                    </span>
                  ))}
                </pre>
              )
            );
          })}
        </div>
      </div>
      {frozen && (
        <button className="primary follow" onClick={() => setFrozen(undefined)}>
          Follow
        </button>
      )}
    </>
  );
}

function download(name: string, lines: LogLine[]): void {
  const href = URL.createObjectURL(
    new Blob(lines.map(({ time, pod, text }) => `${new Date(time).toISOString()} ${pod} ${text}\n`)),
  );
  Object.assign(document.createElement("a"), { href, download: name }).click();
  URL.revokeObjectURL(href);
}
