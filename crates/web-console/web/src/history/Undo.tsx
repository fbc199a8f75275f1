import { useQuery } from "@tanstack/react-query";
import { Undo2 } from "lucide-react";
import { createContext, lazy, useContext, useState, type ReactNode } from "react";
import type { Change } from "../api/history";
import { call } from "../api/http";
import { referenceTo, type KubeObject, type ObjectRef } from "../api/resources";
import { useCan, useTarget } from "../state/session";
import { Confirm } from "../ui/Dialog";
import { Pending } from "../ui/States";

const Diff = lazy(() => import("../ui/Diff"));

interface UndoRequest {
  object: ObjectRef;
  revision: number;
}
interface Plan {
  description: string;
  before: KubeObject | null;
  after: KubeObject;
  id: number;
}

const UndoContext = createContext<(request: UndoRequest) => void>(() => undefined);

/** Owns the dialog, so that it stays open when the live list that opened it changes. */
export function UndoProvider({ children }: { children: ReactNode }) {
  const [request, setRequest] = useState<UndoRequest>();
  return (
    <UndoContext value={setRequest}>
      {children}
      {request && <UndoDialog request={request} onClose={() => setRequest(undefined)} />}
    </UndoContext>
  );
}

export function UndoButton({ object, revision, operation }: UndoRequest & Pick<Change, "operation">) {
  const open = useContext(UndoContext);
  const target = useTarget(object);
  const can = useCan(object.namespace ?? "", object.name);
  if (
    !target ||
    operation === "Create" ||
    !can(operation === "Delete" ? "create" : "update", target.resource)
  )
    return null;
  return (
    <button className="small" onClick={() => open({ object: referenceTo(target), revision })}>
      <Undo2 />
      Undo
    </button>
  );
}

function UndoDialog({ request, onClose }: { request: UndoRequest; onClose: () => void }) {
  const {
    data: plan,
    error,
    refetch,
  } = useQuery({
    queryKey: ["undo", request],
    queryFn: () => call<Plan>("planUndo", request),
    staleTime: "static",
    gcTime: 0,
  });
  // After a conflict, the user reviews a new plan.
  const apply = () =>
    call("applyUndo", { id: plan?.id }).catch(async (error: unknown) => {
      await refetch();
      throw error;
    });
  return (
    <Confirm
      wide
      title={`Undo a change to ${request.object.kind} ${request.object.name}`}
      verb="Undo"
      action={plan && !error ? apply : undefined}
      onClose={onClose}
    >
      {plan && !error ? (
        <>
          <p>{plan.description}</p>
          <Diff before={plan.before} after={plan.after} />
        </>
      ) : (
        <Pending error={error} />
      )}
    </Confirm>
  );
}
