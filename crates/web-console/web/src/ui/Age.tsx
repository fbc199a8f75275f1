import { useSyncExternalStore } from "react";
import { formatAge } from "../format";
import { useRoute } from "../state/route";

const ticks = new EventTarget();
setInterval(() => ticks.dispatchEvent(new Event("tick")), 1000);

function subscribe(listener: () => void): () => void {
  ticks.addEventListener("tick", listener);
  return () => ticks.removeEventListener("tick", listener);
}

/** The time from `time` to the moment on the timeline. */
export function Age({ time, suffix = "" }: { time?: string; suffix?: string }) {
  const { at } = useRoute();
  const age = useSyncExternalStore(
    subscribe,
    () => time && formatAge((at ? Date.parse(at) : Date.now()) - Date.parse(time)),
  );
  return (
    Date.parse(time ?? "") > 0 && (
      <time dateTime={time} title={time}>
        {age}
        {suffix}
      </time>
    )
  );
}
