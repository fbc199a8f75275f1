import { Check, Copy } from "lucide-react";
import { useRef, useState, type ReactNode } from "react";
import { useHotkeys } from "../state/hotkeys";

interface Input<T> {
  label: string;
  value: T;
  onChange: (value: T) => void;
}

export function Toggle({ label, value, onChange }: Input<boolean>) {
  return (
    <label className="toggle">
      <input type="checkbox" checked={value} onChange={(event) => onChange(event.target.checked)} />
      {label}
    </label>
  );
}

export function Select({ label, value, onChange, options }: Input<string> & { options: string[] }) {
  return (
    <select aria-label={label} title={label} value={value} onChange={(event) => onChange(event.target.value)}>
      {options.map((option) => (
        <option key={option}>{option}</option>
      ))}
    </select>
  );
}

export function Filter({ label, value, onChange, hotkey = "/" }: Input<string> & { hotkey?: string }) {
  const input = useRef<HTMLInputElement>(null);
  useHotkeys({ [hotkey]: () => input.current?.select() });
  return (
    <span className="filter">
      <input
        ref={input}
        aria-label={label}
        placeholder={label}
        title="All words must match; !word excludes"
        spellCheck={false}
        value={value}
        onChange={(event) => onChange(event.target.value)}
        onKeyDown={({ key }) => ["Escape", "Enter", "ArrowDown"].includes(key) && input.current?.blur()}
      />
      <kbd>{hotkey}</kbd>
    </span>
  );
}

export function CopyButton({ text }: { text: string }) {
  const [isCopied, setCopied] = useState(false);
  return (
    <button
      className="quiet small"
      aria-label="Copy"
      title="Copy"
      onBlur={() => setCopied(false)}
      onClick={() => void navigator.clipboard.writeText(text).then(() => setCopied(true))}
    >
      {isCopied ? <Check /> : <Copy />}
    </button>
  );
}

export function ViewHeader({
  title,
  note,
  children,
}: {
  title: string;
  note?: ReactNode;
  children?: ReactNode;
}) {
  return (
    <header className="view-header">
      <h1>{title}</h1>
      <span className="muted grow clip">{note}</span>
      {children}
    </header>
  );
}

export function Section({ title, children }: { title: string; children: ReactNode }) {
  return (
    <section aria-label={title}>
      <h3 className="caption">{title}</h3>
      {children}
    </section>
  );
}
