/** Loading, empty and failed states. */
import { CircleAlert, ClockAlert, Inbox, KeyRound, Lock, Unplug, type LucideIcon } from "lucide-react";
import { Component, Suspense, type ReactNode } from "react";
import { ApiError, UNREACHABLE } from "../api/http";

const FAILURES: Record<number, [LucideIcon, string]> = {
  [UNREACHABLE]: [Unplug, "Disconnected"],
  401: [KeyRound, "Unauthorized"],
  403: [Lock, "Forbidden"],
  404: [Inbox, "Not found"],
  410: [ClockAlert, "This moment is no longer retained"],
  503: [Unplug, "Unavailable"],
};

export function Empty({
  icon: Icon = Inbox,
  title,
  children,
}: {
  icon?: LucideIcon;
  title: string;
  children?: ReactNode;
}) {
  return (
    <div className="empty" role="status">
      <Icon />
      <h3>{title}</h3>
      <p>{children}</p>
    </div>
  );
}

/** Stands in for data that has not arrived, or whose request failed. */
export function Pending({ error }: { error?: Error | null }) {
  if (!error)
    return (
      <div className="empty loading" aria-busy="true">
        Loading…
      </div>
    );
  const [icon, title] = (error instanceof ApiError && FAILURES[error.code]) || [CircleAlert, "Error"];
  return (
    <Empty icon={icon} title={title}>
      {error.message}
    </Empty>
  );
}

export function InlineError({ error }: { error?: Error | null }) {
  return (
    error && (
      <p className="notice bad" role="alert">
        {error.message}
      </p>
    )
  );
}

/** Confines lazy loading, and a rendering error from an unexpected object, to one part of the page. */
export class Boundary extends Component<{ children: ReactNode }> {
  state: { error?: Error } = {};

  static getDerivedStateFromError(error: Error) {
    return { error };
  }

  render() {
    if (this.state.error) return <Pending error={this.state.error} />;
    return <Suspense fallback={<Pending />}>{this.props.children}</Suspense>;
  }
}
