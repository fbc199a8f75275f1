/** The search and namespace dialogs. */
import { Command } from "cmdk";
import { useState, type ReactNode } from "react";
import { rowKey } from "../api/informer";
import { pluralKind, type Resource } from "../api/resources";
import { matcher } from "../format";
import { ALL_NAMESPACES, navigate, NO_OBJECT, type Route } from "../state/route";
import { useListableResources, useNamespace, useSession } from "../state/session";
import { useTable } from "../state/tables";
import { filterRows } from "../tables/rows";
import { EVERYDAY, VIEWS } from "./navigation";

const MAX_KINDS = 6;
const MAX_OBJECTS = 5;
const MAX_NAMESPACES = 100;

interface PickerProps {
  onClose: () => void;
}

export function Search({ onClose }: PickerProps) {
  const [query, setQuery] = useState("");
  const resources = useListableResources();
  const matches = matcher(query);
  const [first = "", ...rest] = query
    .trim()
    .toLowerCase()
    .split(/[\s/]+/);
  const named = resources.find(({ plural, kind, shortNames }) =>
    [plural, kind.toLowerCase(), ...shortNames].includes(first),
  );
  const scope = rest.length > 0 ? named : undefined;
  const everyday = EVERYDAY.flatMap((id) => resources.find((resource) => resource.id === id) ?? []);
  const kinds = [...new Set([...(named ? [named] : []), ...everyday, ...resources])].filter(
    (resource) => resource === named || matches(resource.id),
  );
  const searched = scope ? [scope] : everyday.filter(({ id }) => first && id !== "events");
  return (
    <Picker
      placeholder="A kind, name, label or IP address, or a kind and a name"
      query={query}
      onQuery={setQuery}
    >
      {!named &&
        VIEWS.map(
          ({ view, title }) =>
            matches(title) && <Item key={title} label={title} to={{ view }} onClose={onClose} />,
        )}
      {!scope &&
        kinds
          .slice(0, MAX_KINDS)
          .map((resource) => (
            <Item
              key={resource.id}
              label={pluralKind(resource)}
              note={resource.apiVersion}
              to={{ view: resource.id }}
              onClose={onClose}
            />
          ))}
      {searched.map((resource) => (
        <Objects
          key={resource.id}
          resource={resource}
          query={scope ? rest.join(" ") : query}
          limit={scope ? 10 * MAX_OBJECTS : MAX_OBJECTS}
          onClose={onClose}
        />
      ))}
    </Picker>
  );
}

export function Namespaces({ onClose }: PickerProps) {
  const [query, setQuery] = useState("");
  const { rows, error } = useTable("namespaces");
  const own = useSession().namespace;
  const matches = matcher(query);
  // Users who may not list namespaces type the name.
  const names = error
    ? [...new Set([own, query.trim() || own])]
    : rows.map(({ object }) => object.metadata.name).sort();
  return (
    <Picker placeholder="Type a namespace" query={query} onQuery={setQuery}>
      {"all".startsWith(query) && (
        <Item label="All namespaces" to={{ namespace: ALL_NAMESPACES }} onClose={onClose} />
      )}
      {names
        .filter(matches)
        .slice(0, MAX_NAMESPACES)
        .map((namespace) => (
          <Item key={namespace} label={namespace} to={{ namespace }} onClose={onClose} />
        ))}
    </Picker>
  );
}

function Picker({
  placeholder,
  query,
  onQuery,
  children,
}: {
  placeholder: string;
  query: string;
  onQuery: (query: string) => void;
  children: ReactNode;
}) {
  return (
    <Command label={placeholder} shouldFilter={false} loop>
      <Command.Input placeholder={placeholder} value={query} onValueChange={onQuery} />
      <Command.List>
        <Command.Empty>Nothing matches.</Command.Empty>
        {children}
      </Command.List>
    </Command>
  );
}

function Objects({
  resource: { id, kind },
  query,
  limit,
  onClose,
}: PickerProps & { resource: Resource; query: string; limit: number }) {
  const { rows } = useTable(id, { namespace: useNamespace() });
  return filterRows(rows, query)
    .slice(0, limit)
    .map((row) => {
      const { name, namespace } = row.object.metadata;
      return (
        <Item
          key={rowKey(row)}
          label={name}
          note={namespace ? `${kind} in ${namespace}` : kind}
          to={{ object: `${id}/${rowKey(row)}` }}
          onClose={onClose}
        />
      );
    });
}

function Item({ label, note, to, onClose }: PickerProps & { label: string; note?: string; to: Route }) {
  return (
    <Command.Item
      value={JSON.stringify(to)}
      onSelect={() => {
        onClose();
        navigate({ ...NO_OBJECT, ...to });
      }}
    >
      <span className="grow clip">{label}</span>
      <span className="muted">{note}</span>
    </Command.Item>
  );
}
