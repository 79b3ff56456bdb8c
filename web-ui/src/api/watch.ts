// Watches: lines of JSON that come for as long as the connection lives.
import { ApiError, LinkError, type Options, send, unanswered } from "./http";
import { seen, whenUnseen } from "./sight";
import type { Status, Thing } from "./types";

export interface WatchEvent<T> {
  type: "ADDED" | "MODIFIED" | "DELETED" | "BOOKMARK";
  object: T;
}

/** The watch cannot go on from where it was: list again. */
export class Expired extends Error {
  constructor(message: string) {
    super(message);
    this.name = "Expired";
  }
}

/** Whole lines of a text that comes in pieces. */
export class Lines {
  #rest = "";

  push(piece: string): string[] {
    const parts = (this.#rest + piece).split("\n");
    this.#rest = parts.pop() ?? "";
    return parts.filter((line) => line !== "");
  }
}

/** Milliseconds for the head of an answer. */
const HEAD = 10_000;
/** Longer than the server lets a watch live. */
const LONGEST = 60 * 60_000;

export interface WatchOptions extends Options {
  /** After so many milliseconds without a byte the node counts as gone. Without it a watch may be silent for as long as it likes. */
  silence?: number;
}

/** The events of one connection, as they come in batches. It ends when the server ends it, and while nobody sees the page. */
export async function* watch<T extends Thing>(path: string, options: WatchOptions, signal: AbortSignal): AsyncGenerator<WatchEvent<T>[]> {
  await seen(signal);
  const head = new AbortController();
  const stop = () => head.abort();
  signal.addEventListener("abort", stop);
  let rests = false;
  const forget = whenUnseen(() => {
    rests = true;
    stop();
  });
  const come = async <V>(what: Promise<V>, milliseconds: number | undefined): Promise<V> => {
    try {
      return await within(what, milliseconds);
    } catch (cause) {
      throw head.signal.aborted || cause instanceof LinkError ? cause : unanswered(path, cause);
    }
  };
  try {
    const query = { ...options.query, watch: true, allowWatchBookmarks: true };
    // A watch is answered at once, whatever there is to tell.
    const response = await come(send(path, { ...options, query, signal: head.signal, timeout: LONGEST }), HEAD);
    if (!response.ok || !response.body) {
      const status = (await response.json().catch(() => undefined)) as Status | undefined;
      if (response.status === 410) throw new Expired(status?.message ?? "expired");
      throw new ApiError(response.status, status, path);
    }
    const lines = new Lines();
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    try {
      for (;;) {
        const { value, done } = await come(reader.read(), options.silence);
        if (done) return;
        const events = lines.push(value).map((line) => JSON.parse(line) as WatchEvent<T> | { type: "ERROR"; object: Status });
        const fault = events.find((event) => event.type === "ERROR");
        const good = events.filter((event): event is WatchEvent<T> => event.type !== "ERROR");
        if (good.length > 0) yield good;
        if (fault) {
          const status = fault.object as Status;
          if (status.code === 410) throw new Expired(status.message ?? "expired");
          throw new ApiError(status.code ?? 0, status, path);
        }
      }
    } finally {
      reader.cancel().catch(() => undefined);
    }
  } catch (error) {
    if (!rests) throw error;
  } finally {
    forget();
    signal.removeEventListener("abort", stop);
    head.abort();
  }
}

async function within<V>(what: Promise<V>, milliseconds: number | undefined): Promise<V> {
  if (milliseconds === undefined) return what;
  let timer: ReturnType<typeof setTimeout> | undefined;
  const late = new Promise<never>((_, fail) => {
    timer = setTimeout(() => fail(new Error(`watch timeout: no data for ${milliseconds} ms`)), milliseconds);
  });
  try {
    return await Promise.race([what, late]);
  } finally {
    clearTimeout(timer);
  }
}
