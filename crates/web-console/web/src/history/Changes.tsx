import { History } from "lucide-react";
import { useState } from "react";
import { PAST_TENSE, type Change, type ChangeList as Page, type Incident } from "../api/history";
import type { Parameters } from "../api/http";
import type { Target } from "../api/resources";
import { matcher } from "../format";
import { useRevision } from "../state/route";
import { useNamespace } from "../state/session";
import { Filter, Toggle, ViewHeader } from "../ui/controls";
import { Empty, Pending } from "../ui/States";
import { ChangeItem } from "./ChangeItem";
import { changesOf, useChanges, useIncidents, useRetention } from "./queries";

export function ChangesView() {
  const namespace = useNamespace();
  const [people, setPeople] = useState(false);
  const [filter, setFilter] = useState("");
  return (
    <>
      <ViewHeader title="Changes" note="Newest first">
        <Toggle label="People only" value={people} onChange={setPeople} />
        <Filter label="Filter by user or object" value={filter} onChange={setFilter} />
      </ViewHeader>
      <div className="scroll stack">
        {people ? (
          <ChangeList query={{ namespace, people }} filter={filter} />
        ) : (
          <IncidentList namespace={namespace} step={50} filter={filter} />
        )}
      </div>
    </>
  );
}

export function HistoryTab({ target }: { target: Target }) {
  const [all, setAll] = useState(false);
  return (
    <div className="scroll stack">
      <Toggle label="Status updates" value={all} onChange={setAll} />
      <ChangeList query={{ ...changesOf(target), all }} />
    </div>
  );
}

/** One row for each request, with all that it caused. */
export function IncidentList({
  namespace,
  step,
  filter,
}: {
  namespace: string;
  step: number;
  filter?: string;
}) {
  const [limit, setLimit] = useState(step);
  const { data, error, isPlaceholderData } = useIncidents({ namespace, limit, revision: useRevision() });
  const onMore = () => setLimit(limit + step);
  return <Rows page={data} error={error} filter={filter} isLoading={isPlaceholderData} onMore={onMore} />;
}

function ChangeList({ query, filter }: { query: Parameters; filter?: string }) {
  const { data, error, fetchNextPage, isFetchingNextPage } = useChanges({
    ...query,
    maxRevision: useRevision(),
  });
  const items = data?.pages.flatMap((page) => page.items).map((request) => ({ request, consequences: [] }));
  const page = items && { ...data?.pages[0], next: data?.pages.at(-1)?.next, items };
  const onMore = () => void fetchNextPage();
  return <Rows page={page} error={error} filter={filter} isLoading={isFetchingNextPage} onMore={onMore} />;
}

interface RowsProps {
  page?: Page<Incident>;
  error: Error | null;
  filter?: string;
  isLoading: boolean;
  onMore: () => void;
}

function Rows({ page, error, filter = "", isLoading, onMore }: RowsProps) {
  if (useRetention().isUnsupported)
    return (
      <Empty icon={History} title="No history">
        This API server does not record changes.
      </Empty>
    );
  if (!page) return <Pending error={error} />;
  const { items, next, forbidden = [], warnings = [] } = page;
  const matches = matcher(filter);
  const shown = items.filter(({ request, consequences }) =>
    [request, ...consequences].some((change) => matches(searchText(change))),
  );
  return (
    <>
      {warnings.map((warning) => (
        <p key={warning} className="notice">
          {warning}
        </p>
      ))}
      {shown.length === 0 ? (
        <Empty icon={History} title="No changes">
          {next ? "None of the latest changes match." : "No retained change matches."}
        </Empty>
      ) : (
        <ol className="card list" aria-label="Changes">
          {shown.map(({ request, consequences }) => (
            <ChangeItem
              key={`${request.revision}/${request.kind}/${request.name}`}
              change={request}
              consequences={consequences}
            />
          ))}
        </ol>
      )}
      {next !== undefined && (
        <button className="quiet" disabled={isLoading} onClick={onMore}>
          Older changes
        </button>
      )}
      {forbidden.length > 0 && (
        <p className="muted" title={forbidden.join(", ")}>
          Changes to resources that you may not list are hidden.
        </p>
      )}
    </>
  );
}

function searchText({
  user,
  impersonator,
  client,
  operation,
  kind,
  namespace,
  name,
  fields,
}: Change): string {
  return [
    user,
    impersonator,
    client,
    PAST_TENSE[operation],
    kind,
    namespace,
    name,
    JSON.stringify(fields),
  ].join(" ");
}
