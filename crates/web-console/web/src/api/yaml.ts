import { isCollection, parseAllDocuments, stringify, type Document } from "yaml";
import type { KubeObject } from "./resources";

/** Kubernetes reads YAML 1.1, in which strings such as `no` and `010` need quotes. */
export function toYaml(object: KubeObject): string {
  const shown = { ...object, metadata: { ...object.metadata, managedFields: undefined } };
  return stringify(shown, { compat: "yaml-1.1", lineWidth: 0, indentSeq: false, sortMapEntries: true });
}

/** Refuses several documents, of which an API server reads only the first. */
export function parseManifest(text: string): Document {
  const [document, ...others] = parseAllDocuments(text).filter((document) => isCollection(document.contents));
  if (!document || others.length > 0)
    throw new Error("Enter exactly one object. For several, use kubectl apply.");
  return document;
}
