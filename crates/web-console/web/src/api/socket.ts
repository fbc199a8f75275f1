/** WebSockets with the channel framing of Kubernetes' exec protocol. */
import type { Status } from "kubernetes-types/meta/v1";
import { ApiError, token } from "./http";

export const CHANNEL = { stdin: 0, status: 3, resize: 4 };

export interface Socket {
  send: (channel: number, text: string) => void;
  /** Rejects if the server reports a failure or the connection breaks. */
  closed: Promise<void>;
}

interface Handlers {
  onOpen?: () => void;
  onOutput: (text: string) => void;
}

export function openSocket(url: string, signal: AbortSignal, { onOpen, onOutput }: Handlers): Socket {
  const socket = new WebSocket(`ws://${location.host}${url}`, ["v4.channel.k8s.io", `token.${token()}`]);
  const decoder = new TextDecoder();
  const close = () => socket.close();
  let status = "";
  signal.addEventListener("abort", close);
  socket.binaryType = "arraybuffer";
  socket.onopen = () => onOpen?.();
  socket.onmessage = ({ data }: MessageEvent<ArrayBuffer>) => {
    const bytes = new Uint8Array(data);
    if (bytes[0] === CHANNEL.status) status += new TextDecoder().decode(bytes.subarray(1));
    else onOutput(decoder.decode(bytes.subarray(1), { stream: true }));
  };
  return {
    send(channel, text) {
      if (socket.readyState === WebSocket.OPEN)
        socket.send(new TextEncoder().encode(String.fromCharCode(channel) + text));
    },
    closed: new Promise((resolve, reject) => {
      socket.onclose = ({ wasClean }) => {
        signal.removeEventListener("abort", close);
        if (signal.aborted || (status ? isSuccess(status) : wasClean)) resolve();
        else reject(status ? ApiError.parse(status) : ApiError.unreachable());
      };
    }),
  };
}

/** Follows a long-running GET, and reports its complete lines in batches. */
export async function streamLines(
  path: string,
  signal: AbortSignal,
  onLines: (lines: string[]) => void,
): Promise<void> {
  let partial = "";
  const onOutput = (text: string) => {
    const lines = (partial + text).split("\n");
    partial = lines.pop() ?? "";
    onLines(lines);
  };
  await openSocket(`/stream${path}`, signal, { onOutput }).closed;
  if (partial && !signal.aborted) onLines([partial]);
}

function isSuccess(status: string): boolean {
  try {
    return (JSON.parse(status) as Status).status === "Success";
  } catch {
    return false;
  }
}
