import { collectionPath, targetId, targetOf, write, type Resource } from "../api/resources";
import { parseManifest, toYaml } from "../api/yaml";
import { useDraft } from "../state/drafts";
import { navigate } from "../state/route";
import { useNamespace, useSession } from "../state/session";
import { CodeEditor } from "../ui/CodeEditor";
import { Confirm } from "../ui/Dialog";

export default function Create({ resource, onClose }: { resource: Resource; onClose: () => void }) {
  const { apiVersion, kind, namespaced } = resource;
  const session = useSession();
  const namespace = useNamespace() || session.namespace;
  const base = { apiVersion, kind, metadata: { name: "", namespace: namespaced ? namespace : undefined } };
  const [draft, setDraft] = useDraft(resource.id);
  const text = draft?.text ?? toYaml(base);
  const create = async () => {
    const path = collectionPath(
      resource,
      String(parseManifest(text).getIn(["metadata", "namespace"]) ?? namespace),
    );
    const { metadata } = await write(path, { method: "POST", body: text });
    setDraft();
    navigate({ object: targetId(targetOf(resource, metadata)), tab: undefined });
  };
  return (
    <Confirm wide title={`Create ${kind}`} verb="Create" action={create} onClose={onClose}>
      <CodeEditor text={text} onChange={(text) => setDraft({ base, text })} />
    </Confirm>
  );
}
