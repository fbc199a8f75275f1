/** Authenticated requests to kubectl, which proxies them to the API server. */
import type { Status } from "kubernetes-types/meta/v1";

/** The code of an ApiError when kubectl itself does not answer. */
export const UNREACHABLE = 0;

export class ApiError extends Error {
  constructor(
    readonly code: number,
    message: string,
  ) {
    super(message);
  }

  /** Load balancers in front of the API server answer with plain text instead of a Status. */
  static parse(body: string, code = 500): ApiError {
    try {
      const status = JSON.parse(body) as Status;
      return new ApiError(status.code ?? code, status.message ?? body);
    } catch {
      return new ApiError(code, body || `HTTP ${code}`);
    }
  }

  static unreachable(): ApiError {
    return new ApiError(UNREACHABLE, "kubectl console is not running. Start it again and open the new URL.");
  }
}

export function hasCode(error: unknown, ...codes: number[]): boolean {
  return error instanceof ApiError && codes.includes(error.code);
}

export function isTransient(error: unknown): boolean {
  return hasCode(error, UNREACHABLE, 429, 500, 502, 503, 504);
}

// Read once: a later run on the same port may serve another cluster, which this page must not act on.
let currentToken = localStorage.getItem("token") ?? "";

/** Moves the token from the address bar to this origin's storage, where other tabs find it. */
export function adoptToken(): boolean {
  const offered = /^#token=([\w-]+)$/.exec(location.hash)?.[1];
  if (!offered) return false;
  currentToken = offered;
  localStorage.setItem("token", offered);
  history.replaceState(null, "", location.pathname + location.search);
  return true;
}

export function token(): string {
  return currentToken;
}

export type Parameters = Record<string, string | number | boolean | undefined>;

/** Appends the parameters that are not empty, zero or false. */
export function withQuery(path: string, parameters: Parameters): string {
  const present = Object.entries(parameters).filter(([, value]) => value);
  const query = new URLSearchParams(present.map(([name, value]) => [name, String(value)])).toString();
  return query ? `${path}${path.includes("?") ? "&" : "?"}${query}` : path;
}

export interface RequestOptions {
  method?: "POST" | "PUT" | "PATCH" | "DELETE";
  /** A string is sent as YAML. */
  body?: object | string;
  accept?: string;
  signal?: AbortSignal;
}

export function request<T>(path: string, options: RequestOptions = {}): Promise<T> {
  return send(`/cluster${path}`, options);
}

/** Runs an `Operation` of kubectl's console command. */
export function call<T>(operation: string, input: object = {}, signal?: AbortSignal): Promise<T> {
  return send("/call", { method: "POST", body: { [operation]: input }, signal });
}

async function send<T>(url: string, { method, body, accept, signal }: RequestOptions): Promise<T> {
  const isYaml = typeof body === "string";
  const jsonType = method === "PATCH" ? "application/merge-patch+json" : "application/json";
  const headers = {
    Authorization: `Bearer ${token()}`,
    Accept: accept ?? "application/json",
    "Content-Type": isYaml ? "application/yaml" : jsonType,
  };
  const response = await fetch(url, {
    method,
    headers,
    signal,
    body: isYaml ? body : JSON.stringify(body),
  }).catch(() => {
    throw ApiError.unreachable();
  });
  if (!response.ok) throw ApiError.parse(await response.text(), response.status);
  return (await response.json()) as T;
}
