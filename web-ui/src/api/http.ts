// One request to the node that serves the page.
import { accessOf, isAllowed } from "./access";
import type { Status } from "./types";

/** The API answered, and not with success. */
export class ApiError extends Error {
  constructor(
    readonly code: number,
    readonly status: Status | undefined,
    path: string,
  ) {
    super(status?.message ?? `${path} returned HTTP ${code}`);
    this.name = "ApiError";
  }

  /** One line for each fault the server names, with the field. */
  get causes(): string[] {
    const causes = this.status?.details?.causes ?? [];
    return causes.map((cause) => (cause.field ? `${cause.field}: ${cause.message ?? ""}` : (cause.message ?? "")));
  }
}

/** No answer: the node is gone, or the network between. */
export class LinkError extends Error {
  constructor(path: string, cause: unknown) {
    super(`${location.host} is unreachable (${path})`, { cause });
    this.name = "LinkError";
  }
}

export interface Answer<T> {
  body: T;
  warnings: string[];
}

export interface Options {
  method?: string;
  query?: Record<string, string | number | boolean | undefined>;
  body?: unknown;
  /** Text that is sent as it is, with its media type. */
  text?: { type: string; content: string };
  headers?: Record<string, string>;
  signal?: AbortSignal;
  /** After so many milliseconds without an answer the node counts as gone. */
  timeout?: number;
}

/** What the node itself has: it costs no question to the leader, and is there without a majority too, when one needs it most. */
export const OWN_STATE = { resourceVersion: 0 } as const;

/** Who wants to know how requests fare: the state of the link, and of the sign-in. */
export interface Listener {
  answered(): void;
  unanswered(): void;
  unauthorized(): void;
  /** Gets the warning of a node without a leader, or nothing, with each response about a resource. */
  stale(warning: string | undefined): void;
}

const DEFAULT_TIMEOUT = 8_000;
let listener: Listener | undefined;

export function listen(to: Listener): void {
  listener = to;
}

/** Says that the node gives no answer, or has stopped in the middle of one; gives the error to throw. */
export function unanswered(path: string, cause: unknown): LinkError {
  listener?.unanswered();
  return new LinkError(path, cause);
}

/** The last refusal of each path. A poll is not sent again until the user may make it, because the audit log records every refusal. */
const refusals = new Map<string, Response>();

export async function send(path: string, options: Options = {}): Promise<Response> {
  const access = options.method ? undefined : accessOf(path, Boolean(options.query?.watch));
  const refusal = access && refusals.get(path);
  if (refusal && !(await isAllowed(access))) return refusal.clone();
  const response = await transmit(path, options);
  if (access && response.status === 403) refusals.set(path, new Response(await response.clone().text(), { status: 403 }));
  else if (access) refusals.delete(path);
  return response;
}

async function transmit(path: string, options: Options): Promise<Response> {
  const { method = "GET", query, body, text, headers = {}, signal, timeout = DEFAULT_TIMEOUT } = options;
  const parameters = new URLSearchParams();
  for (const [name, value] of Object.entries(query ?? {})) if (value !== undefined) parameters.set(name, String(value));
  const url = parameters.size > 0 ? `${path}?${parameters}` : path;
  const sent: Record<string, string> = { Accept: "application/json", ...headers };
  // A cookie alone changes nothing: this says that the dashboard itself asks.
  if (method !== "GET") sent["X-Guideway-Page"] = "dashboard";
  if (text) sent["Content-Type"] = text.type;
  else if (body !== undefined) sent["Content-Type"] = "application/json";
  const gone = AbortSignal.timeout(timeout);
  const init: RequestInit = {
    method,
    headers: sent,
    credentials: "same-origin",
    cache: "no-store",
    signal: signal ? AbortSignal.any([signal, gone]) : gone,
  };
  if (text) init.body = text.content;
  else if (body !== undefined) init.body = JSON.stringify(body);
  let response: Response;
  try {
    response = await fetch(url, init);
  } catch (cause) {
    throw signal?.aborted ? cause : unanswered(path, cause);
  }
  listener?.answered();
  if (path.startsWith("/api")) listener?.stale(response.headers.get("guideway-staleness") ?? undefined);
  if (response.status === 401 && !path.startsWith("/sign-in")) listener?.unauthorized();
  return response;
}

export async function ask<T>(path: string, options: Options = {}): Promise<Answer<T>> {
  const response = await send(path, options);
  const body: unknown = await response.json().catch(() => undefined);
  if (!response.ok) throw new ApiError(response.status, isStatus(body) ? body : undefined, path);
  return { body: body as T, warnings: parseWarnings(response.headers.get("Warning")) };
}

function isStatus(body: unknown): body is Status {
  return typeof body === "object" && body !== null && (body as Status).kind === "Status";
}

/** The texts of `Warning: 299 - "..."`; browsers give several headers as one, parted by commas. */
export function parseWarnings(header: string | null): string[] {
  if (!header) return [];
  const found = header.matchAll(/\d{3} \S+ "((?:[^"\\]|\\.)*)"/g);
  return [...found].map((match) => (match[1] ?? "").replace(/\\(.)/g, "$1"));
}
