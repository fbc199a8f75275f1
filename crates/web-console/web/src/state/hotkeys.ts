import { useEffect, useEffectEvent } from "react";

const TEXT_ENTRY = "input:not([type=range], [type=checkbox]), textarea, select, [contenteditable=true]";

/** Binds keys such as `j` or `Ctrl+k`, except while the user types or a dialog is open. */
export function useHotkeys(bindings: Record<string, (() => void) | undefined>): void {
  const onKeyDown = useEffectEvent((event: KeyboardEvent) => {
    const hasModifier = event.ctrlKey || event.metaKey;
    const isTyping = !hasModifier && event.target instanceof Element && event.target.closest(TEXT_ENTRY);
    const action = bindings[(hasModifier ? "Ctrl+" : "") + event.key];
    if (
      !action ||
      isTyping ||
      event.altKey ||
      event.defaultPrevented ||
      document.querySelector("dialog[open]")
    )
      return;
    event.preventDefault();
    action();
  });
  useEffect(() => {
    const listener = (event: KeyboardEvent) => onKeyDown(event);
    addEventListener("keydown", listener);
    return () => removeEventListener("keydown", listener);
  }, []);
}

/** The keys that open the tabs of the object panel. */
export const TAB_KEYS = {
  Overview: "o",
  History: "h",
  YAML: "y",
  Describe: "d",
  Logs: "l",
  Terminal: "s",
  Connectivity: "c",
};
