/** A server-side Table, kept current by list and watch. */
import type { ListMeta } from "kubernetes-types/meta/v1";
import { ApiError, hasCode, request, withQuery } from "./http";
import type { KubeObject } from "./resources";
import { streamLines } from "./socket";

const TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
const FIRST_PAGE = 250;
const PAGE = 2500;
const WATCH_SECONDS = 60;
const RETRY_MS = 2000;
const POLL_MS = 10_000;
const LINGER_MS = 15_000;

export interface Column {
  name: string;
  priority?: number;
  description?: string;
}
export interface Row<T = unknown> {
  cells: unknown[];
  object: T & KubeObject;
}

export interface Snapshot<T = unknown> {
  columns: Column[];
  rows: Row<T>[];
  isLoading: boolean;
  error?: Error;
}

interface Page {
  metadata: ListMeta;
  columnDefinitions?: Column[];
  rows?: Row[] | null;
  /** From aggregated APIs that do not serve Tables. */
  items?: KubeObject[];
}

export function cell(columns: Column[], row: Row, name: string): string {
  return String(row.cells[columns.findIndex((column) => column.name === name)] ?? "");
}

export function rowKey({ object: { metadata } }: Row): string {
  return `${metadata.namespace ?? ""}/${metadata.name}`;
}

const informers = new Map<string, Informer>();

/** The informer of a list URL. With a revision, it lists once at that revision. */
export function sharedInformer(url: string, revision?: number): Informer {
  const key = `${revision}:${url}`;
  const informer = informers.get(key) ?? new Informer(url, revision, () => informers.delete(key));
  informers.set(key, informer);
  return informer;
}

class Informer {
  snapshot: Snapshot = { columns: [], rows: [], isLoading: true };
  private rows = new Map<string, Row>();
  private version?: string;
  private readonly listeners = new Set<() => void>();
  private running?: AbortController;
  private stopTimer?: number;
  private publishTimer?: number;

  constructor(
    private readonly url: string,
    private readonly revision: number | undefined,
    private readonly onStop: () => void,
  ) {}

  subscribe = (listener: () => void): (() => void) => {
    this.listeners.add(listener);
    clearTimeout(this.stopTimer);
    if (!this.running) {
      this.running = new AbortController();
      void this.run(this.running.signal);
    }
    return () => {
      this.listeners.delete(listener);
      // Lingering makes the way back to a table instant.
      if (this.listeners.size === 0)
        this.stopTimer = setTimeout(() => this.stop(), this.revision ? 0 : LINGER_MS);
    };
  };

  private stop(): void {
    this.running?.abort();
    this.running = undefined;
    this.onStop();
  }

  private async run(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      let pause = 100;
      try {
        if (!this.version) await this.list(signal);
        if (this.revision || signal.aborted) return;
        if (!(await this.watch(signal))) pause = POLL_MS;
        // Cells such as "Last Schedule" age without an event, so small tables are listed again.
        if (this.rows.size <= FIRST_PAGE || pause === POLL_MS) this.version = undefined;
      } catch (error) {
        const isRefused = hasCode(error, 400, 403, 404, 410);
        if (isRefused) this.rows.clear();
        this.version = undefined;
        this.publish({ isLoading: false, error: error as Error });
        pause = isRefused ? POLL_MS : RETRY_MS;
      }
      await new Promise((resolve) => setTimeout(resolve, pause));
    }
  }

  private async list(signal: AbortSignal): Promise<void> {
    const rows = new Map<string, Row>();
    const first = {
      limit: FIRST_PAGE,
      resourceVersion: this.revision,
      resourceVersionMatch: this.revision && "Exact",
    };
    let next: string | undefined;
    do {
      const page = await request<Page>(withQuery(this.url, next ? { limit: PAGE, continue: next } : first), {
        accept: TABLE,
        signal,
      });
      for (const row of rowsOf(page)) rows.set(rowKey(row), row);
      next = page.metadata.continue;
      this.version = page.metadata.resourceVersion;
      // A second list replaces the rows only when it is complete.
      if (this.snapshot.isLoading || !next) {
        this.rows = rows;
        this.publish({
          columns: page.columnDefinitions ?? [{ name: "Name" }],
          isLoading: Boolean(next),
          error: undefined,
        });
      }
    } while (next);
  }

  /** Returns false if the resource cannot be watched, or not by this user. */
  private async watch(signal: AbortSignal): Promise<boolean> {
    if (!this.version) return false;
    const url = withQuery(this.url, {
      watch: true,
      resourceVersion: this.version,
      timeoutSeconds: WATCH_SECONDS,
    });
    try {
      await streamLines(url, signal, (lines) => lines.forEach((line) => this.apply(line)));
    } catch (error) {
      if (hasCode(error, 403, 405)) return false;
      if (!hasCode(error, 410)) throw error;
      this.version = undefined;
    }
    return true;
  }

  private apply(line: string): void {
    const { type, object } = JSON.parse(line) as { type: string; object: Page & KubeObject };
    if (type === "ERROR") {
      const error = ApiError.parse(JSON.stringify(object));
      if (error.code !== 410) this.publish({ error });
      this.version = undefined;
      return;
    }
    for (const row of rowsOf(object.kind === "Table" ? object : { items: [object] })) {
      if (type === "DELETED") this.rows.delete(rowKey(row));
      else this.rows.set(rowKey(row), row);
      this.version = row.object.metadata.resourceVersion;
    }
    // Every snapshot is sorted again, so large tables get fewer.
    this.publishTimer ??= setTimeout(() => this.publish({}), 50 + this.rows.size / 20);
  }

  private publish(change: Partial<Snapshot>): void {
    clearTimeout(this.publishTimer);
    this.publishTimer = undefined;
    this.snapshot = { ...this.snapshot, ...change, rows: [...this.rows.values()] };
    this.listeners.forEach((listener) => listener());
  }
}

function rowsOf(page: Pick<Page, "rows" | "items">): Row[] {
  const rows = page.rows ?? page.items?.map((object) => ({ cells: [object.metadata.name], object })) ?? [];
  for (const row of rows) row.object.metadata.managedFields = undefined;
  return rows;
}
