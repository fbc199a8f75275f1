import { Bot, User } from "lucide-react";
import { lazy, useState } from "react";
import { isByCluster, PAST_TENSE, type Change, type FieldChange } from "../api/history";
import { targetId, type Target } from "../api/resources";
import { formatTime } from "../format";
import { useTarget } from "../state/session";
import { Age } from "../ui/Age";
import { Link, ObjectLink } from "../ui/Link";
import { Boundary, Pending } from "../ui/States";
import { changesOf, useChanges, useRetention } from "./queries";
import { UndoButton } from "./Undo";

const Diff = lazy(() => import("../ui/Diff"));
const MAX_FIELDS = 4;
const MAX_VALUE_LENGTH = 160;

export function ChangeItem({ change, consequences = [] }: { change: Change; consequences?: Change[] }) {
  const { revision, time, fields = [] } = change;
  const [showsDiff, setShowsDiff] = useState(false);
  const target = useTarget(change);
  const isRetained = revision > (useRetention().retention?.oldestRevision ?? Infinity);
  const context = [
    change.namespace,
    change.client,
    time && formatTime(time),
    change.contentExpired && "content expired",
  ];
  return (
    <li className="change">
      <span className={`avatar ${change.operation}`}>{change.byPerson ? <User /> : <Bot />}</span>
      <div className="grow">
        <div className="row">
          <p className="grow">
            <strong>{change.user ?? "unknown"}</strong>
            {change.impersonator && !isByCluster(change) && ` (impersonated by ${change.impersonator})`}{" "}
            {PAST_TENSE[change.operation]} <ObjectLink object={change} />
            <small className="muted">
              {context.filter(Boolean).join(" · ")}
              {time && " · "}
              <Age time={time} suffix=" ago" />
            </small>
          </p>
          {(!change.contentExpired || change.operation === "Delete") && (
            <UndoButton object={change} {...change} isConsequence={isByCluster(change)} />
          )}
          {target && !change.contentExpired && (
            <>
              {time && isRetained && change.operation !== "Create" && (
                <Link
                  className="button quiet small"
                  title="Show the cluster just before this change"
                  to={{ at: time, revision: String(revision - 1), object: targetId(target), tab: undefined }}
                >
                  Before
                </Link>
              )}
              <button
                className="quiet small"
                aria-expanded={showsDiff}
                onClick={() => setShowsDiff(!showsDiff)}
              >
                Diff
              </button>
            </>
          )}
        </div>
        {fields.slice(0, MAX_FIELDS).map((field) => (
          <Field key={field.path} {...field} />
        ))}
        {fields.length > MAX_FIELDS && <small className="muted">and {fields.length - MAX_FIELDS} more</small>}
        <Consequences request={change} changes={consequences} />
        {showsDiff && target && (
          <Boundary>
            <RevisionDiff target={target} revision={revision} />
          </Boundary>
        )}
      </div>
    </li>
  );
}

/** The other objects that a request affected, each by its first change. */
function Consequences({ request, changes }: { request: Change; changes: Change[] }) {
  const [isOpen, setIsOpen] = useState(false);
  const id = ({ apiVersion, kind, namespace, name }: Change) => [apiVersion, kind, namespace, name].join("/");
  const objects = Map.groupBy(changes, id);
  objects.delete(id(request));
  return (
    objects.size > 0 && (
      <details
        onToggle={(event) => event.target === event.currentTarget && setIsOpen(event.currentTarget.open)}
      >
        <summary>With {objects.size === 1 ? "1 more object" : `${objects.size} more objects`}</summary>
        {isOpen && (
          <ol className="list" aria-label="Consequences">
            {[...objects].map(([key, [first]]) => first && <ChangeItem key={key} change={first} />)}
          </ol>
        )}
      </details>
    )
  );
}

function Field({ path, before, after }: FieldChange) {
  return (
    <code className="field">
      <span className="muted">{path}</span> {before !== undefined && <del>{abbreviate(before)}</del>}{" "}
      {after !== undefined && <ins>{abbreviate(after)}</ins>}
    </code>
  );
}

function abbreviate(value: unknown): string {
  const text = typeof value === "string" && value ? value : JSON.stringify(value);
  return text.length > MAX_VALUE_LENGTH ? `${text.slice(0, MAX_VALUE_LENGTH)}…` : text;
}

function RevisionDiff({ target, revision }: { target: Target; revision: number }) {
  const { data, error } = useChanges({
    ...changesOf(target),
    maxRevision: revision,
    limit: 1,
    objects: true,
    all: true,
  });
  if (!data) return <Pending error={error} />;
  const change = data.pages[0]?.items[0];
  return change?.revision === revision ? (
    <Diff before={change.before} after={change.after} />
  ) : (
    <p className="notice">This revision is no longer retained.</p>
  );
}
