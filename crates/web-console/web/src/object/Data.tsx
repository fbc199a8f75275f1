import type { ConfigMap } from "kubernetes-types/core/v1";
import { useState } from "react";
import { CopyButton, Section } from "../ui/controls";
import type { ObjectProps } from "./pods";

/** The keys of a ConfigMap or Secret. */
export function Data({ object }: ObjectProps) {
  return (
    <Section title="Data">
      {Object.entries((object as ConfigMap).data ?? {}).map(([name, value]) => (
        <Entry key={name} name={name} value={value} isSecret={object.kind === "Secret"} />
      ))}
    </Section>
  );
}

function Entry({ name, value, isSecret }: { name: string; value: string; isSecret: boolean }) {
  const [isShown, setShown] = useState(!isSecret);
  const decoded = isSecret ? decodeText(value) : value;
  return (
    <div className="entry">
      <div className="row">
        <strong className="grow">
          {name}
          {decoded === undefined && " (binary, as base64)"}
        </strong>
        {isSecret && (
          <button className="quiet small" onClick={() => setShown(!isShown)}>
            {isShown ? "Hide" : "Reveal"}
          </button>
        )}
        <CopyButton text={decoded ?? value} />
      </div>
      <pre>{isShown ? (decoded ?? value) : "••••••••"}</pre>
    </div>
  );
}

function decodeText(base64: string): string | undefined {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(
      Uint8Array.from(atob(base64), (byte) => byte.charCodeAt(0)),
    );
  } catch {
    return undefined;
  }
}
