import type { ComponentProps, MouseEvent } from "react";
import { targetId, type ObjectRef } from "../api/resources";
import { href, navigate, useRoute, type Route } from "../state/route";
import { useTarget } from "../state/session";

export function Link({ to, ...props }: { to: Route } & ComponentProps<"a">) {
  const onClick = (event: MouseEvent) => {
    event.stopPropagation();
    if (event.ctrlKey || event.metaKey || event.shiftKey) return;
    event.preventDefault();
    navigate(to);
  };
  return <a {...props} href={href({ ...useRoute(), ...to })} onClick={onClick} />;
}

export function ObjectLink({ object }: { object: ObjectRef }) {
  const target = useTarget(object);
  const label = (
    <>
      <span className="muted">{object.kind}</span> {object.name}
    </>
  );
  if (!target) return <span>{label}</span>;
  return (
    <Link
      className="object-link"
      title={object.namespace && `Namespace ${object.namespace}`}
      to={{ object: targetId(target), tab: undefined }}
    >
      {label}
    </Link>
  );
}
