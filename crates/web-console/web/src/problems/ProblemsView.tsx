import { CircleCheck, EyeOff, RefreshCw } from "lucide-react";
import { useState } from "react";
import type { Report } from "../api/diagnosis";
import { formatTime, matcher } from "../format";
import { IncidentList } from "../history/Changes";
import { useRoute } from "../state/route";
import { useNamespace } from "../state/session";
import { Filter, ViewHeader } from "../ui/controls";
import { Empty, InlineError, Pending } from "../ui/States";
import { CauseCard } from "./CauseCard";
import { useProblems } from "./queries";

const PAGE = 15;

export function ProblemsView() {
  const { data, error, dataUpdatedAt, refetch } = useProblems();
  const { at } = useRoute();
  const namespace = useNamespace();
  const [filter, setFilter] = useState("");
  return (
    <>
      <ViewHeader
        title="Problems"
        note={data && `Grouped by root cause, as of ${formatTime(at ?? dataUpdatedAt)}`}
      >
        <button className="quiet" aria-label="Check again" title="Check again" onClick={() => void refetch()}>
          <RefreshCw />
        </button>
        <Filter label="Filter problems" value={filter} onChange={setFilter} />
      </ViewHeader>
      {data ? (
        <div className="scroll stack">
          <InlineError error={error} />
          <Problems report={data} filter={filter} />
          <h2 className="caption">Latest changes</h2>
          <IncidentList namespace={namespace} step={5} />
        </div>
      ) : (
        <Pending error={error} />
      )}
    </>
  );
}

function Problems({ report: { problems, unreadable = [] }, filter }: { report: Report; filter: string }) {
  const [limit, setLimit] = useState(PAGE);
  const namespace = useNamespace();
  const matches = matcher(filter);
  const shown = problems.filter((problem) => !filter || matches(JSON.stringify(problem)));
  const { gaps = [], intended = [] } = Object.groupBy(unreadable, (line) =>
    line.startsWith("did not report ") ? "intended" : "gaps",
  );
  return (
    <>
      <Notes summary="Not everything was examined" lines={gaps} />
      <Notes summary="Some states are marked as intended" lines={intended} />
      {problems.length === 0 &&
        (gaps.length > 0 ? (
          <Empty icon={EyeOff} title="No problems found in what was examined" />
        ) : (
          <Empty icon={CircleCheck} title="No problems found">
            Nothing is failing in {namespace ? `namespace ${namespace}` : "this cluster"}.
          </Empty>
        ))}
      {problems.length > 0 && shown.length === 0 && <Empty title="No problem matches the filter" />}
      {shown.slice(0, limit).map((problem, index) => (
        <CauseCard key={index} {...problem} />
      ))}
      {shown.length > limit && (
        <button onClick={() => setLimit(limit + 5 * PAGE)}>{shown.length - limit} more</button>
      )}
    </>
  );
}

function Notes({ summary, lines }: { summary: string; lines: string[] }) {
  return (
    lines.length > 0 && (
      <details className="notice">
        <summary>{summary}</summary>
        <pre>{lines.join("\n")}</pre>
      </details>
    )
  );
}
