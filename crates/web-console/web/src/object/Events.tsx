import type { Event } from "kubernetes-types/core/v1";
import { fieldSelector, useTable } from "../state/tables";
import { lastSeen } from "../tables/columns";
import { Age } from "../ui/Age";
import { Section } from "../ui/controls";
import { Status } from "../ui/Status";
import type { ObjectProps } from "./pods";

export function Events({ target: { resource, namespace, name } }: ObjectProps) {
  const { rows, error } = useTable<Event>("events", {
    namespace,
    fieldSelector: fieldSelector({ "involvedObject.kind": resource.kind, "involvedObject.name": name }),
    includeObject: "Object",
  });
  const events = rows.map(({ object }) => object).sort((a, b) => lastSeen(b).localeCompare(lastSeen(a)));
  return (
    <Section title="Events">
      {events.length === 0 && <p className="muted">{error?.message ?? "None."}</p>}
      <table>
        <tbody>
          {events.map((event) => {
            const count = event.series?.count ?? event.count ?? 1;
            return (
              <tr key={event.metadata.uid}>
                <td>
                  <Status text={event.reason ?? ""} tone={event.type === "Warning" ? "warn" : "neutral"} />
                </td>
                <td className="message">
                  {event.message}
                  {count > 1 && ` (×${count})`}
                </td>
                <td>
                  <Age time={lastSeen(event)} />
                </td>
              </tr>
            );
          })}
        </tbody>
      </table>
    </Section>
  );
}
