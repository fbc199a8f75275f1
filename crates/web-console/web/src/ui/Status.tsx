import { statusTone, type Tone } from "./tone";

export function Status({ text, tone = statusTone(text) }: { text: string; tone?: Tone }) {
  return <span className={`status ${tone}`}>{text}</span>;
}
