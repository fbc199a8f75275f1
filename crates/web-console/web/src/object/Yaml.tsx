import { useMutation } from "@tanstack/react-query";
import { EyeOff } from "lucide-react";
import { useMemo, useState } from "react";
import { objectPath, targetId, write } from "../api/resources";
import { parseManifest, toYaml } from "../api/yaml";
import { hasRoundedIntegers, rebase, useDraft } from "../state/drafts";
import { useHotkeys } from "../state/hotkeys";
import { useCan } from "../state/session";
import { CodeEditor } from "../ui/CodeEditor";
import { CopyButton } from "../ui/controls";
import { Confirm } from "../ui/Dialog";
import Diff from "../ui/Diff";
import { Empty, InlineError } from "../ui/States";
import type { ObjectProps } from "./pods";

export default function Yaml(props: ObjectProps) {
  const [isShown, setShown] = useState(props.target.resource.id !== "secrets");
  if (isShown) return <Editor {...props} />;
  return (
    <Empty icon={EyeOff} title="The YAML contains this Secret's values">
      <button onClick={() => setShown(true)}>Reveal</button>
    </Empty>
  );
}

function Editor({ target, object }: ObjectProps) {
  const can = useCan(target.namespace, target.name);
  const isRounded = hasRoundedIntegers(object);
  const isEditable = can("update", target.resource) && !isRounded;
  const [stored, setDraft] = useDraft(targetId(target));
  const draft = isEditable ? stored : undefined;
  const live = useMemo(() => toYaml(object), [object]);
  const text = draft?.text ?? live;
  const save = (dryRun: boolean) => {
    parseManifest(text);
    const body = draft && target.resource.subresources.includes("status") ? rebase(draft, object) : text;
    return write(objectPath(target), { method: "PUT", body }, dryRun);
  };
  const review = useMutation({ mutationFn: async () => ({ before: object, after: await save(true) }) });
  const discard = () => {
    setDraft();
    review.reset();
  };
  useHotkeys({ "Ctrl+s": () => draft && review.mutate() });
  const readOnlyNote = isRounded
    ? "Read-only: large integers are rounded here. Use kubectl edit."
    : "Read-only";
  return (
    <>
      <div className="toolbar">
        <span className="muted grow">
          {isEditable ? (draft ? "Unsaved changes" : "Type to edit") : readOnlyNote}
        </span>
        <CopyButton text={text} />
        {isEditable && (
          <>
            <button disabled={!draft} onClick={discard}>
              Discard
            </button>
            <button
              className="primary"
              title="Ctrl+S"
              disabled={!draft || review.isPending}
              onClick={() => review.mutate()}
            >
              Review changes
            </button>
          </>
        )}
      </div>
      <InlineError error={review.error} />
      <CodeEditor
        text={text}
        onChange={
          isEditable
            ? (text) => setDraft(text === live ? undefined : { base: draft?.base ?? object, text })
            : undefined
        }
      />
      {review.data && (
        <Confirm
          wide
          title={`Save ${object.kind} ${target.name}`}
          verb="Save"
          action={() => save(false).then(discard)}
          onClose={review.reset}
        >
          <p className="muted">The result of a server-side dry run, after defaulting and admission.</p>
          <Diff {...review.data} />
        </Confirm>
      )}
    </>
  );
}
