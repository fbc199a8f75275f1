import { CircleCheck, EyeOff, RefreshCw } from "lucide-react";
import { useState } from "react";
import type { Report } from "../api/diagnosis";
import { formatTime, matcher } from "../format";
import { ChangeList } from "../history/Changes";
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
          <h2 className="caption">Latest changes by people</h2>
          <ChangeList query={{ namespace, people: true, limit: 5 }} />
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
  return (
    <>
      {unreadable.length > 0 && (
        <details className="notice">
          <summary>Some resources could not be checked</summary>
          <pre>{unreadable.join("\n")}</pre>
        </details>
      )}
      {problems.length === 0 && (
        <Empty icon={unreadable.length > 0 ? EyeOff : CircleCheck} title="No problems found">
          Nothing {unreadable.length > 0 && "that you can read "}is failing in{" "}
          {namespace ? `namespace ${namespace}` : "this cluster"}.
        </Empty>
      )}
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
