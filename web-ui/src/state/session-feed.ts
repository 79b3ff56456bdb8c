// Keeps the session table live. It lists the part of the ranking that is in sight, and a watch adds the close reasons.
import { ask } from "../api/http";
import { collection, resources } from "../api/resources";
import { seen } from "../api/sight";
import type { List, Session } from "../api/types";
import { watch } from "../api/watch";
import type { SessionFilter } from "./session-filter";
import { type Row, forgetOldEnds, toRow, withClosed } from "./session-rows";
import { Store } from "./store";

export interface Feed {
  /** The rows around those in sight. */
  rows: Row[];
  /** The place of the first of them in the whole order. */
  first: number;
  /** The active sessions that the filter selects. */
  total: number;
  state: "loading" | "live" | "behind";
  error?: Error | undefined;
  warnings: string[];
  /** When the rows were read. */
  at: number;
  /** The sessions that have opened and closed since the feed began. */
  opened: number;
  ended: number;
}

export interface Wanted {
  namespace: string | undefined;
  filter: SessionFilter;
  sort: string;
}

export const EMPTY: Feed = { rows: [], first: 0, total: 0, state: "loading", warnings: [], at: 0, opened: 0, ended: 0 };

/** The rows that are read before and after those in sight. */
const MARGIN = 40;
const INTERVAL_MS = 1_000;
/** Each list makes the nodes scan all their sessions, so the pause is at least so many times as long as a list takes. */
const PAUSE_FACTOR = 4;
/** A list far down the order takes the nodes several scans. */
const TIMEOUT_MS = 30_000;
/** A watch also reports the sessions of a node that has returned, which are not new. */
const YOUNG_SECONDS = 2;

export class SessionFeed {
  readonly store = new Store<Feed>(EMPTY);
  readonly #abort = new AbortController();
  #isPaused = false;
  #sight = { first: 0, last: MARGIN };
  /** The range of the order that was last asked for. */
  #asked = { first: 0, last: -1 };
  /** Ends the pause before the next list. */
  #wake: () => void = () => undefined;
  /** The rows before the last list, which may have dropped a session before the watch has its close reason. */
  #earlier: Row[] = [];
  readonly #ended = new Map<string, Row>();
  readonly #counts = { opened: 0, ended: 0 };

  constructor(readonly wanted: Wanted) {}

  start(): void {
    void this.#poll();
    if (this.wanted.filter.watchable) void this.#watch();
  }

  stop(): void {
    this.#abort.abort();
    this.#wake();
  }

  pause(isPaused: boolean): void {
    const resumes = this.#isPaused && !isPaused;
    this.#isPaused = isPaused;
    if (resumes) this.#wake();
  }

  /** Says which rows are in sight. Those that are missing are read at once, also during a pause. */
  see(first: number, last: number): void {
    this.#sight = { first, last };
    if (this.#lacksRows) this.#wake();
  }

  get #lacksRows(): boolean {
    return this.#sight.first < this.#asked.first || this.#sight.last > this.#asked.last;
  }

  get #path(): string {
    return collection(resources.session, this.wanted.namespace);
  }

  get #fieldSelector(): string | undefined {
    return this.wanted.filter.fieldSelector || undefined;
  }

  #set(changes: Partial<Feed>): void {
    if (!this.#abort.signal.aborted) this.store.set({ ...this.store.get(), ...changes });
  }

  async #poll(): Promise<void> {
    const { signal } = this.#abort;
    let tookBefore = 0;
    while (!signal.aborted) {
      await seen(signal);
      const began = Date.now();
      if (!this.#isPaused || this.#lacksRows) {
        await this.#list().catch((error: unknown) => this.#set({ state: "behind", error: error as Error }));
      }
      const took = Date.now() - began;
      // One slow list, as at the loss of a node, does not delay the next.
      const pause = Math.max(INTERVAL_MS - took, PAUSE_FACTOR * Math.min(took, tookBefore));
      tookBefore = took;
      if (this.#lacksRows) continue;
      await new Promise<void>((resume) => {
        this.#wake = resume;
        setTimeout(resume, pause);
      });
    }
  }

  async #list(): Promise<void> {
    this.#asked = { first: Math.max(0, this.#sight.first - MARGIN), last: this.#sight.last + MARGIN };
    const limit = this.#asked.last - this.#asked.first + 1;
    const list = (skip: number) =>
      ask<List<Session>>(this.#path, {
        query: { fieldSelector: this.#fieldSelector, sortBy: this.wanted.sort, limit, skip: skip || undefined },
        signal: this.#abort.signal,
        timeout: TIMEOUT_MS,
      });
    let first = this.#asked.first;
    let { body, warnings } = await list(first);
    // The list has become shorter than the place in sight.
    if (body.items.length === 0 && first > 0) ({ body, warnings } = await list((first = 0)));
    const at = Date.now();
    const before = this.store.get();
    this.#earlier = before.first === first ? before.rows : [];
    const listed = body.items.map((session) => toRow(session, at));
    this.#set({
      ...this.#counts,
      rows: withClosed(listed, this.#earlier, this.#ended, at),
      first,
      total: first + listed.length + (body.metadata?.remainingItemCount ?? 0),
      state: "live",
      error: undefined,
      warnings,
      at,
    });
  }

  async #watch(): Promise<void> {
    const { signal } = this.#abort;
    const query = { fieldSelector: this.#fieldSelector };
    while (!signal.aborted) {
      await seen(signal);
      try {
        const { body } = await ask<List<Session>>(this.#path, { query: { ...query, limit: 1 }, signal });
        const resourceVersion = body.metadata?.resourceVersion;
        for await (const events of watch<Session>(this.#path, { query: { ...query, resourceVersion } }, signal)) {
          for (const { type, object } of events) this.#note(type, object);
          this.#showClosed();
        }
      } catch {
        // The list reports a failure, and stays right without the watch.
      }
      await new Promise((resume) => setTimeout(resume, INTERVAL_MS));
    }
  }

  #note(type: string, session: Session): void {
    if (type === "ADDED" && (session.status?.ageSeconds ?? 0) <= YOUNG_SECONDS) this.#counts.opened += 1;
    if (type !== "DELETED") return;
    this.#counts.ended += 1;
    const row = { ...toRow(session, Date.now()), closed: session.status?.closeReason ?? "closed" };
    this.#ended.set(row.name, row);
  }

  #showClosed(): void {
    const now = Date.now();
    forgetOldEnds(this.#ended, now);
    if (this.#isPaused) return;
    const { rows } = this.store.get();
    const shown = new Set(rows.map(({ name }) => name));
    const open = rows.filter(({ closed }) => closed === undefined);
    const places = [...rows];
    this.#earlier.forEach((row, index) => {
      if (!shown.has(row.name) && this.#ended.has(row.name)) places.splice(index, 0, row);
    });
    this.#set({ rows: withClosed(open, places, this.#ended, now) });
  }
}
