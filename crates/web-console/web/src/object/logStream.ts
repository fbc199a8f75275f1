import { useEffect, useState } from "react";
import { isTransient, withQuery } from "../api/http";
import { streamLines } from "../api/socket";

const TAIL_LINES = 2000;
const MAX_LINES = 20_000;
const FLUSH_MS = 150;
const RETRY_MS = 3000;

export interface LogRequest {
  namespace: string;
  container: string;
  previous: boolean;
  /** A new container ID reopens the streams, which end when a container exits. */
  pods: { name: string; containerId?: string }[];
}

export interface LogLine {
  pod: string;
  time: number;
  text: string;
}

/** Follows a container in several Pods, merged by time. */
export function useLogs(request: LogRequest): { lines: LogLine[]; error?: Error } {
  const [lines, setLines] = useState<LogLine[]>([]);
  const [error, setError] = useState<Error>();
  const [attempt, setAttempt] = useState(0);
  const key = JSON.stringify(request);
  useEffect(() => {
    const { namespace, container, previous, pods } = JSON.parse(key) as LogRequest;
    const abort = new AbortController();
    let received: LogLine[] = [];
    let [count, flushed] = [0, -1];
    setError(undefined);
    for (const { name } of pods) {
      const path = withQuery(`/api/v1/namespaces/${namespace}/pods/${name}/log`, {
        container,
        previous,
        follow: !previous,
        timestamps: true,
        tailLines: TAIL_LINES,
      });
      streamLines(path, abort.signal, (batch) => {
        count += batch.length;
        for (const line of batch) received.push({ pod: name, ...splitTimestamp(line) });
      }).catch(setError);
    }
    const timer = setInterval(() => {
      if (flushed === count) return;
      flushed = count;
      received = received.sort((a, b) => a.time - b.time).slice(-MAX_LINES);
      setLines([...received]);
    }, FLUSH_MS);
    return () => {
      abort.abort();
      clearInterval(timer);
    };
  }, [key, attempt]);
  useEffect(() => {
    if (!isTransient(error)) return;
    const timer = setTimeout(() => setAttempt(attempt + 1), RETRY_MS * 2 ** Math.min(attempt, 4));
    return () => clearTimeout(timer);
  }, [error, attempt]);
  return { lines, error };
}

function splitTimestamp(line: string): Pick<LogLine, "time" | "text"> {
  const [prefix = "", time = ""] = /^(\d{4}-\S+) /.exec(line) ?? [];
  return { time: Date.parse(time) || Date.now(), text: line.slice(prefix.length) };
}
