/** The deleted local volumes whose data is kept, as `kubectl trash list` shows them. */
import { useQuery } from "@tanstack/react-query";
import { Trash2 } from "lucide-react";
import { call } from "../api/http";
import { formatMemory, formatTime } from "../format";
import { useNamespace } from "../state/session";
import { Age } from "../ui/Age";
import { ViewHeader } from "../ui/controls";
import { ObjectLink } from "../ui/Link";
import { Empty, Pending } from "../ui/States";
import { Status } from "../ui/Status";

const REFRESH_MS = 5000;

interface Entry {
  namespace: string;
  claim: string;
  volume: string;
  node: string;
  status: string;
  deletedAt: string;
  expiresAt: string;
  bytes?: number;
}

export function TrashView() {
  const namespace = useNamespace() || null;
  const { data, error } = useQuery({
    queryKey: ["trash", namespace],
    queryFn: ({ signal }) => call<{ items: Entry[]; warnings: string[] }>("trash", { namespace }, signal),
    refetchInterval: REFRESH_MS,
  });
  return (
    <>
      <ViewHeader title="Trash" note="Undo a claim's deletion to get its data back" />
      {data ? (
        <div className="scroll stack">
          {data.warnings.map((warning) => (
            <p key={warning} className="notice">
              {warning}
            </p>
          ))}
          {data.items.length === 0 ? (
            <Empty icon={Trash2} title="The trash has no volumes" />
          ) : (
            <ol className="card list" aria-label="Trash">
              {data.items.toReversed().map((entry) => (
                <TrashItem key={entry.volume} {...entry} />
              ))}
            </ol>
          )}
        </div>
      ) : (
        <Pending error={error} />
      )}
    </>
  );
}

function TrashItem({ namespace, claim, volume, node, status, deletedAt, expiresAt, bytes }: Entry) {
  return (
    <li className="change">
      <p className="grow">
        <ObjectLink object={{ apiVersion: "v1", kind: "PersistentVolumeClaim", namespace, name: claim }} />
        <small className="muted">
          {namespace} · {volume} on {node} · deleted <Age time={deletedAt} suffix=" ago" /> · expires{" "}
          {formatTime(expiresAt)}
        </small>
      </p>
      <strong>{bytes === undefined ? "Unknown size" : formatMemory(bytes)}</strong>
      <Status text={status} tone="neutral" />
    </li>
  );
}
