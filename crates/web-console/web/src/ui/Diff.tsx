import { structuredPatch } from "diff";
import { useMemo } from "react";
import type { KubeObject } from "../api/resources";
import { toYaml } from "../api/yaml";

export default function Diff({ before, after }: { before?: KubeObject | null; after?: KubeObject | null }) {
  const { hunks } = useMemo(
    () => structuredPatch("", "", comparable(before), comparable(after)),
    [before, after],
  );
  if (hunks.length === 0) return <p className="notice">No differences.</p>;
  return (
    <div className="diff" tabIndex={0}>
      {hunks.map((hunk) => (
        <pre key={hunk.oldStart}>
          {hunk.lines.map((line, index) => (
            <Line key={index} text={line} />
          ))}
        </pre>
      ))}
    </div>
  );
}

function Line({ text }: { text: string }) {
  if (text.startsWith("+")) return <ins>{text}</ins>;
  return text.startsWith("-") ? <del>{text}</del> : <span>{text}</span>;
}

function comparable(object?: KubeObject | null): string {
  return object
    ? toYaml({
        ...object,
        metadata: { ...object.metadata, resourceVersion: undefined, generation: undefined },
      })
    : "";
}
