/** Unsaved YAML edits. They outlive the editor, so that looking at another view loses nothing. */
import { useState } from "react";
import type { KubeObject } from "../api/resources";

export interface Draft {
  /** The object when editing began. */
  base: KubeObject;
  text: string;
}

const drafts = new Map<string, Draft>();

addEventListener("beforeunload", (event) => {
  if (drafts.size > 0) event.preventDefault();
});

export function useDraft(id: string): [Draft | undefined, (draft?: Draft) => void] {
  const [draft, setDraft] = useState(drafts.get(id));
  const store = (draft?: Draft) => {
    if (draft) drafts.set(id, draft);
    else drafts.delete(id);
    setDraft(draft);
  };
  return [draft, store];
}

/** Takes the live resourceVersion if only the status changed. Any other change remains a conflict. */
export function rebase({ base, text }: Draft, live: KubeObject): string {
  const desired = (object: KubeObject) =>
    JSON.stringify({ ...object, status: null, metadata: { ...object.metadata, resourceVersion: null } });
  const line = (object: KubeObject) => `\n  resourceVersion: "${object.metadata.resourceVersion}"`;
  return desired(base) === desired(live) ? text.replace(line(base), line(live)) : text;
}

/** JavaScript rounds integers beyond 2^53, and saving would store the rounded values. */
export function hasRoundedIntegers(value: unknown): boolean {
  if (typeof value === "number") return Math.abs(value) > Number.MAX_SAFE_INTEGER;
  return typeof value === "object" && value !== null && Object.values(value).some(hasRoundedIntegers);
}
