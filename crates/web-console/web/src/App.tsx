import { useQuery } from "@tanstack/react-query";
import { lazy } from "react";
import { ChangesView } from "./history/Changes";
import { useRetention } from "./history/queries";
import { Timeline } from "./history/Timeline";
import { TrashView } from "./history/Trash";
import { UndoProvider } from "./history/Undo";
import { MapView } from "./map/MapView";
import { ObjectPanel } from "./object/ObjectPanel";
import { ProblemsView } from "./problems/ProblemsView";
import { IN_BACKGROUND, useProblems } from "./problems/queries";
import { Sidebar } from "./shell/Sidebar";
import { TopBar } from "./shell/TopBar";
import { useRoute } from "./state/route";
import { fetchSession, SessionContext, useResource } from "./state/session";
import { TableView } from "./tables/TableView";
import { Boundary, Empty, Pending } from "./ui/States";
import { useSamples } from "./usage/samples";

const UsageView = lazy(() => import("./usage/UsageView"));

export function App() {
  const { data: session, error } = useQuery({
    queryKey: ["session"],
    queryFn: ({ client }) => fetchSession(client),
    refetchInterval: ({ state }) => (state.data ? 60_000 : 3000),
  });
  if (!session) return <Pending error={error} />;
  return (
    <SessionContext value={session}>
      <title>{`${session.context} · Corten`}</title>
      <UndoProvider>
        <button className="skip" onClick={() => document.querySelector("main")?.focus()}>
          Skip to content
        </button>
        <Sidebar />
        <div className="fill">
          <TopBar />
          <Workspace />
          <Footer />
        </div>
        <UsageSampler />
      </UndoProvider>
    </SessionContext>
  );
}

function Workspace() {
  const { view, object } = useRoute();
  const [id, namespace = "", name] = object?.split("/") ?? [];
  // A dot segment would address another object.
  const resource = useResource(object?.match(/\/\.\.?(\/|$)/) ? undefined : id);
  return (
    <div className="workspace">
      <main className="fill" tabIndex={-1}>
        <Boundary key={view}>
          <View view={view} />
        </Boundary>
      </main>
      {resource && name && (
        <Boundary key={object}>
          <ObjectPanel target={{ resource, namespace, name }} />
        </Boundary>
      )}
    </div>
  );
}

function View({ view }: { view?: string }) {
  const resource = useResource(view);
  if (!view) return <ProblemsView />;
  if (view === "changes") return <ChangesView />;
  if (view === "map") return <MapView />;
  if (view === "trash") return <TrashView />;
  if (view === "usage") return <UsageView />;
  return resource ? (
    <TableView resource={resource} />
  ) : (
    <Empty title="Unknown resource">The server has no resource “{view}”.</Empty>
  );
}

function Footer() {
  const { retention } = useRetention();
  return retention && <Timeline retention={retention} />;
}

/** Samples from the first view on, so that plots have a past when they are opened. */
function UsageSampler() {
  const { isFetched } = useProblems(IN_BACKGROUND);
  useSamples(isFetched ? "nodes" : undefined);
  useSamples(isFetched ? "pods" : undefined);
  return null;
}
