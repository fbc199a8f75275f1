import { FitAddon } from "@xterm/addon-fit";
import { Terminal as Xterm } from "@xterm/xterm";
import "@xterm/xterm/css/xterm.css";
import type { Pod } from "kubernetes-types/core/v1";
import { SquareTerminal } from "lucide-react";
import { useEffect, useRef, useState } from "react";
import { hasCode, UNREACHABLE, withQuery } from "../api/http";
import { objectPath } from "../api/resources";
import { CHANNEL, openSocket } from "../api/socket";
import { Select } from "../ui/controls";
import { Empty } from "../ui/States";
import { containersOf, containerStatus, defaultContainer, type ObjectProps } from "./pods";

const SHELL = ["sh", "-c", "export TERM=xterm-256color; command -v bash >/dev/null && exec bash; exec sh"];

export default function Terminal({ target, object }: ObjectProps) {
  const pod = object as Pod;
  const [container, setContainer] = useState(defaultContainer(pod));
  const [session, setSession] = useState(0);
  const isRunning = containerStatus(pod, container)?.state?.running;
  const command = new URLSearchParams(SHELL.map((word) => ["command", word]));
  const url = withQuery(`/cluster${objectPath(target)}/exec?${command}`, {
    container,
    stdin: true,
    stdout: true,
    tty: true,
  });
  return (
    <>
      <div className="toolbar">
        <Select
          label="Container"
          options={containersOf(pod.spec).map(({ name }) => name)}
          value={container}
          onChange={setContainer}
        />
        <span className="muted grow">{session > 0 && "Shift+Tab leaves the terminal"}</span>
        <button
          className={session ? undefined : "primary"}
          autoFocus
          disabled={!isRunning}
          onClick={() => setSession(session + 1)}
        >
          {session ? "New shell" : "Start shell"}
        </button>
      </div>
      {session ? (
        <Screen key={`${session} ${container}`} url={url} />
      ) : (
        <Empty
          icon={SquareTerminal}
          title={isRunning ? "Runs bash or sh in the container" : "The container is not running"}
        >
          For an image without a shell, add a container with kubectl debug.
        </Empty>
      )}
    </>
  );
}

function Screen({ url }: { url: string }) {
  const parent = useRef<HTMLDivElement>(null);
  const [ending, setEnding] = useState<string>();
  useEffect(() => {
    if (!parent.current) return;
    const { fontFamily, backgroundColor } = getComputedStyle(parent.current);
    // Hyperlinks that a container prints stay inert.
    const terminal = new Xterm({
      fontFamily,
      fontSize: 13,
      scrollback: 10_000,
      theme: { background: backgroundColor },
      linkHandler: { activate: () => undefined },
    });
    const [fit, abort] = [new FitAddon(), new AbortController()];
    const sendSize = () =>
      socket.send(CHANNEL.resize, JSON.stringify({ Width: terminal.cols, Height: terminal.rows }));
    const socket = openSocket(url, abort.signal, {
      onOpen: sendSize,
      onOutput: (text) => terminal.write(text),
    });
    socket.closed.then(
      () => setEnding("The shell has exited."),
      (error: Error) =>
        setEnding(hasCode(error, UNREACHABLE) ? "The connection was refused or lost." : error.message),
    );
    terminal.loadAddon(fit);
    terminal.attachCustomKeyEventHandler(({ key, shiftKey }) => !(key === "Tab" && shiftKey));
    terminal.onData((text) => socket.send(CHANNEL.stdin, text));
    terminal.onResize(sendSize);
    terminal.open(parent.current);
    terminal.focus();
    const observer = new ResizeObserver(([entry]) => entry?.contentRect.width && fit.fit());
    observer.observe(parent.current);
    return () => {
      abort.abort();
      observer.disconnect();
      terminal.dispose();
    };
  }, [url]);
  return (
    <>
      {ending && (
        <p className="notice" role="status">
          {ending}
        </p>
      )}
      <div className="screen" ref={parent} />
    </>
  );
}
