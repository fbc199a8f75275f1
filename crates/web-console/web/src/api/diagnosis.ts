/** The output of `kubectl why -o json`. The `diagnosis` crate defines these types. */
import type { Change } from "./history";
import type { ObjectRef } from "./resources";

export interface Cause {
  about: string[];
  objects?: ObjectRef[];
  health: "Healthy" | "Progressing" | "Unknown" | "Failing";
  reason?: string;
  says: string;
  details?: string[];
  remedy?: string;
  commands?: { line: string; effect: "Fix" | "Choice" | "Inspect" }[];
  change?: PrecedingChange;
  because?: Cause[];
}

export interface PrecedingChange extends Pick<Change, "time" | "user" | "operation" | "revision"> {
  object: ObjectRef;
  fields?: string[];
}

export interface Report {
  problems: { cause: Cause; affected?: ObjectRef[]; symptom?: string }[];
  unreadable?: string[];
}
