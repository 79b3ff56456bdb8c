// The table of sessions: pages that the server filters and sorts, kept live by a watch of what opens and closes.
//
// A watch of sessions tells no figures, since every byte changes them: those of the rows in sight are listed again every few
// seconds. Who looks further down than the first page keeps the order as it is.
import { ask } from "../api/http";
import { collection, resources } from "../api/resources";
import type { List, Session } from "../api/types";
import { seen } from "../api/sight";
import { Expired, type WatchEvent, watch } from "../api/watch";
import type { SessionFilter } from "./session-filter";
import { Store } from "./store";

/** A session as the table shows it. Nothing else of the object is kept: there may be hundreds of thousands. */
export interface Row {
  name: string;
  namespace: string;
  node: string;
  protocol: string;
  client: string;
  listener: string;
  route: string;
  endpoint: string;
  server?: string | undefined;
  state: string;
  why: string;
  sni: string;
  received: number;
  /** Unknown with DirectReturn. */
  sent: number | undefined;
  /** Absent for a proxied session. */
  forwarding?: string | undefined;
  /** Whether it would survive the loss of its node; absent once it is closed. */
  survival?: NonNullable<Session["status"]>["survival"];
  /** Bytes a second between the last two looks; undefined until that is known. */
  rate: number | undefined;
  /** The `continue` token with which its page is read. */
  page?: string | undefined;
  age: number;
  idle: number;
  /** Only a watch has told of it, at its very start, so its figures say nothing yet. */
  isNew?: boolean;
  /** When this was so. */
  at: number;
  /** Why it was closed; such rows stay for a moment. */
  closed?: string;
}

export interface Feed {
  rows: Row[];
  /** Sessions that are selected, also those that are not loaded. */
  total: number;
  /** `polled` where no watch can follow what is selected, and `kept` while somebody looks too far down for that. */
  state: "loading" | "live" | "polled" | "kept" | "behind";
  /** Whether more can be loaded. */
  more: boolean;
  error?: Error;
  warnings: string[];
  /** When the figures were read. */
  at: number;
  /** What opened and closed since the feed began. */
  opened: number;
  ended: number;
}

export interface Wanted {
  namespace: string | undefined;
  filter: SessionFilter;
  sort: string;
}

export const FIRST_PAGE = 200;
const NEXT_PAGE = 1000;
/** Rows before the end of what is loaded at which more is loaded. */
export const AHEAD = 60;
/** Also the time that a rate covers, in the list and on a session’s page. */
export const REFRESH_EVERY = 3_000;
const CLOSED_FOR = 4_000;
const AFTER_FAILURE = 1_500;
/** A watch also tells of sessions that were there before it; the next look at the page has them in their place. */
const YOUNG_SECONDS = 2;

export const EMPTY: Feed = { rows: [], total: 0, state: "loading", more: false, warnings: [], at: 0, opened: 0, ended: 0 };

export function toRow(session: Session, at: number): Row {
  const { metadata, spec, status } = session;
  return {
    name: metadata?.name ?? "",
    namespace: metadata?.namespace ?? "",
    node: spec?.node ?? "",
    protocol: spec?.protocol ?? "",
    client: spec?.client ?? "",
    listener: `${spec?.listener?.gateway ?? ""}/${spec?.listener?.name ?? ""}`,
    route: spec?.route ?? "",
    endpoint: spec?.endpoint ?? "",
    server: spec?.server,
    state: status?.state ?? "",
    why: status?.choice?.reason ?? "",
    sni: spec?.sni ?? "",
    received: status?.bytesFromClient ?? 0,
    sent: status?.bytesFromEndpoint,
    forwarding: spec?.forwarding,
    survival: status?.survival,
    // The API has only the mean of its life.
    rate: (status?.idleSeconds ?? 0) * 1000 >= REFRESH_EVERY ? 0 : (status?.ageSeconds ?? 0) * 1000 <= REFRESH_EVERY ? status?.bytesPerSecond : undefined,
    age: status?.ageSeconds ?? 0,
    idle: status?.idleSeconds ?? 0,
    at,
  };
}

/** The rate between two looks at a session, unless they are too close. */
export function measured(before: Row | undefined, after: Row): Row {
  const elapsed = before ? (after.at - before.at) / 1000 : 0;
  if (!before || before.isNew || elapsed < 2) return { ...after, rate: after.rate ?? (before?.isNew ? undefined : before?.rate) };
  const passed = after.received + (after.sent ?? 0) - before.received - (before.sent ?? 0);
  return { ...after, rate: Math.max(0, Math.round(passed / elapsed)) };
}

/** Rows of which only the first have been read anew: the others come after them, as they were. */
export function joined(before: Row[], page: Row[]): Row[] {
  const listed = new Set(page.map((row) => row.name));
  return [...page, ...before.filter((row) => row.closed === undefined && !listed.has(row.name))];
}

/** The first page read anew: rows that closed a moment ago stay where they were. */
export function refreshed(before: Row[], page: Row[], sort: string, now: number): Row[] {
  const known = new Map(before.map((row) => [row.name, row]));
  const rows = page.map((row) => measured(known.get(row.name), row));
  if (sort.endsWith("rate")) rows.sort((one, other) => ((one.rate ?? 1) - (other.rate ?? 1)) * (sort === "rate" ? 1 : -1));
  const listed = new Set(page.map((row) => row.name));
  before.forEach((row, index) => {
    if (row.closed !== undefined && now - row.at < CLOSED_FOR && !listed.has(row.name)) rows.splice(Math.min(index, rows.length), 0, row);
  });
  return rows;
}

export class SessionFeed {
  readonly store = new Store<Feed>(EMPTY);
  #abort = new AbortController();
  #next: string | undefined;
  #loading = false;
  /** Somebody has asked for more than the first page. */
  #extended = false;
  #paused = false;
  /** Begins the list anew that was due while somebody had paused. */
  #resume: (() => void) | undefined;
  /** The last row that somebody sees. */
  #sight = FIRST_PAGE;
  #waiting: WatchEvent<Session>[] = [];
  #timers: ReturnType<typeof setInterval>[] = [];

  constructor(readonly wanted: Wanted) {}

  start(): void {
    void this.#run();
    this.#timers.push(setInterval(() => void this.#refresh(), REFRESH_EVERY));
    this.#timers.push(setInterval(() => this.#drain(), 150));
  }

  stop(): void {
    this.#abort.abort();
    this.#resume?.();
    this.#timers.forEach(clearInterval);
  }

  pause(paused: boolean): void {
    const goesOn = this.#paused && !paused;
    this.#paused = paused;
    if (!goesOn) return;
    // What has closed meanwhile is on no page but a new one.
    if (this.#resume) this.#resume();
    else void this.#refresh(true).catch(() => undefined);
    this.#resume = undefined;
  }

  /** Says how far down somebody looks: the figures of those rows are kept up to date. */
  see(last: number): void {
    this.#sight = last;
    this.#tell();
  }

  /** Whether the rows in sight are beyond the first page: then the order stays as it is. */
  get #isFar(): boolean {
    return this.#extended && this.#sight >= FIRST_PAGE - AHEAD;
  }

  /** Whether what was read is to stay until somebody goes on. */
  get #isHeld(): boolean {
    return this.#paused && this.store.get().at > 0;
  }

  get #state(): Feed["state"] {
    if (this.wanted.filter.watchable) return "live";
    return this.#isFar ? "kept" : "polled";
  }

  #tell(): void {
    const { state } = this.store.get();
    if ((state === "polled" || state === "kept") && state !== this.#state) this.#set({ state: this.#state });
  }

  /** The page after the last that was loaded. */
  async loadMore(): Promise<void> {
    if (!this.#next || this.#loading) return;
    this.#loading = true;
    this.#extended = true;
    this.#tell();
    try {
      const { rows, next } = await this.#page(NEXT_PAGE, this.#next);
      this.#next = next;
      const before = this.store.get().rows;
      const more = new Map(rows.map((row) => [row.name, row]));
      for (const row of before) more.delete(row.name);
      this.#set({ rows: [...before, ...more.values()], more: next !== undefined });
    } catch (error) {
      // A continue token may be of a version that is gone: the list begins anew.
      this.#next = undefined;
      this.#set({ error: error as Error });
      if (!this.#isHeld) void this.#refresh(true).catch(() => undefined);
    } finally {
      this.#loading = false;
    }
  }

  #set(changes: Partial<Feed>): void {
    if (!this.#abort.signal.aborted) this.store.set({ ...this.store.get(), ...changes });
  }

  get #path(): string {
    return collection(resources.session, this.wanted.namespace);
  }

  async #page(limit: number, token?: string) {
    const { filter, sort } = this.wanted;
    const query = { fieldSelector: filter.fieldSelector || undefined, sortBy: sort, limit, continue: token };
    const list = (more: object = {}) => ask<List<Session>>(this.#path, { query: { ...query, ...more }, signal: this.#abort.signal });
    // The server sorts by the mean rate, so those that are busy now may be on no early page.
    const [{ body, warnings }, active] = await Promise.all([list(), sort === "-rate" && !token ? list({ maxIdle: `${REFRESH_EVERY}ms` }) : undefined]);
    const at = Date.now();
    const sessions = new Map([...(active?.body.items ?? []), ...body.items].map((session) => [session.metadata?.name, session]));
    const rows = [...sessions.values()].map((session): Row => ({ ...toRow(session, at), page: token }));
    const next = body.metadata?.continue || undefined;
    return { rows, next, warnings, at, total: body.items.length + (body.metadata?.remainingItemCount ?? 0) };
  }

  async #run(): Promise<void> {
    const { signal } = this.#abort;
    // A watch that ends is gone on with from here, so that what somebody has scrolled to stays.
    let version: string | undefined;
    while (!signal.aborted) {
      await seen(signal);
      try {
        if (version === undefined && this.#isHeld) await new Promise<void>((resume) => (this.#resume = resume));
        // Both at once, so that the page is drawn soon: what opens between them is on the next refresh.
        if (version === undefined) [version] = await Promise.all([this.#mark(), this.#refresh(true)]);
        if (version === undefined) return;
        const query = { fieldSelector: this.wanted.filter.fieldSelector || undefined, resourceVersion: version };
        for await (const events of watch<Session>(this.#path, { query }, signal)) {
          for (const { object } of events) version = object.metadata?.resourceVersion ?? version;
          this.#waiting.push(...events);
        }
      } catch (error) {
        if (signal.aborted) return;
        version = undefined;
        if (error instanceof Expired) continue;
        if (!this.#isHeld) this.#set({ state: "behind", error: error as Error });
        await new Promise((resume) => setTimeout(resume, AFTER_FAILURE));
      }
    }
  }

  /** Where a watch is to begin; undefined if none can follow what is selected. */
  async #mark(): Promise<string | undefined> {
    if (!this.wanted.filter.watchable) return undefined;
    const query = { fieldSelector: this.wanted.filter.fieldSelector || undefined, limit: 1 };
    const { body } = await ask<List<Session>>(this.#path, { query, signal: this.#abort.signal });
    return body.metadata?.resourceVersion;
  }

  /** Whether the rows out of sight are no longer what the first page has. */
  #lacks(): boolean {
    const { rows, total } = this.store.get();
    const isShort = this.#next === undefined && rows.length < total;
    // Without a watch nothing says which of them are still there.
    return isShort || rows.length > 2 * FIRST_PAGE || !this.wanted.filter.watchable;
  }

  /** Reads the figures of the rows in sight again, and keeps their order. */
  async #refreshInPlace(): Promise<void> {
    if (!this.wanted.filter.watchable) return;
    const tokens = new Set(this.store.get().rows.slice(Math.max(0, this.#sight - AHEAD), this.#sight + 1).map(({ page }) => page));
    try {
      const pages = await Promise.all([...tokens].map((token) => this.#page(NEXT_PAGE, token)));
      const read = new Map(pages.flatMap(({ rows }) => rows).map((row) => [row.name, row]));
      const update = (row: Row, now = read.get(row.name)) => (now && row.closed === undefined ? { ...measured(row, now), page: row.page } : row);
      if (!this.#paused) this.#set({ rows: this.store.get().rows.map((row) => update(row)), at: Date.now(), state: this.#state });
    } catch (error) {
      this.#set({ state: "behind", error: error as Error });
    }
  }

  async #refresh(first = false): Promise<void> {
    if (!first && (this.#paused || this.#loading || document.hidden)) return;
    if (!first && this.#isFar) return this.#refreshInPlace();
    this.#loading = true;
    try {
      const page = await this.#page(first || this.#lacks() || this.wanted.sort.endsWith("rate") ? FIRST_PAGE : Math.min(FIRST_PAGE, this.#sight + 1));
      const isPart = page.next !== undefined && page.rows.length < FIRST_PAGE;
      if (!isPart) {
        this.#next = page.next;
        this.#extended = false;
      }
      const before = this.store.get().rows;
      this.#set({
        rows: refreshed(before, isPart ? joined(before, page.rows) : page.rows, this.wanted.sort, page.at),
        total: page.total,
        more: this.#next !== undefined,
        state: this.#state,
        warnings: page.warnings,
        at: page.at,
      });
      const { error: _gone, ...rest } = this.store.get();
      if (_gone) this.store.set(rest);
    } catch (error) {
      if (!this.#abort.signal.aborted) this.#set({ state: "behind", error: error as Error });
      if (first) throw error;
    } finally {
      this.#loading = false;
    }
  }

  /** Draws what the watch has told, several times a second and not for each session. */
  #drain(): void {
    if (this.#paused) {
      // Who pauses wants to look; what was missed is read anew on going on.
      this.#waiting = [];
      return;
    }
    const now = Date.now();
    const feed = this.store.get();
    const stale = feed.rows.some((row) => row.closed !== undefined && now - row.at >= CLOSED_FOR);
    if (this.#waiting.length === 0 && !stale) return;
    const events = this.#waiting;
    this.#waiting = [];
    const next = applied(feed, events, this.wanted.sort, now);
    this.#set(next);
  }
}

/** What a feed is after some events. There may be hundreds of thousands of rows, so they are gone through once. */
export function applied(feed: Feed, events: WatchEvent<Session>[], sort: string, now: number): Feed {
  const ended = new Map<string, Session>();
  const opened = new Map<string, Row>();
  for (const { type, object } of events) {
    const name = object.metadata?.name ?? "";
    if (type === "DELETED") ended.set(name, object);
    else if (type === "ADDED" && (object.status?.ageSeconds ?? 0) <= YOUNG_SECONDS) opened.set(name, { ...toRow(object, now), isNew: true });
  }
  const rows: Row[] = [];
  for (const row of feed.rows) {
    const connected = opened.get(row.name);
    opened.delete(row.name);
    const last = ended.get(row.name);
    if (row.closed !== undefined) {
      if (now - row.at < CLOSED_FOR) rows.push(row);
    } else if (!last) rows.push(connected && ["Greeting", "Connecting"].includes(row.state) ? connected : row);
    // Many come and go within a second: they are counted, and would hide those that somebody looks for.
    else if (last.status?.ageSeconds !== 0) rows.push({ ...toRow(last, now), closed: last.status?.closeReason ?? "closed" });
  }
  // Only in the order of age is the place of what is new known.
  const fresh = sort === "age" ? [...opened.values()].filter((row) => !ended.has(row.name)).reverse() : [];
  // A session that ended just before the last list is in its total no more, but its event can still arrive.
  const active = rows.reduce((sum, row) => sum + Number(row.closed === undefined), fresh.length);
  return {
    ...feed,
    rows: [...fresh, ...rows],
    total: Math.max(active, feed.total + opened.size - ended.size),
    opened: feed.opened + opened.size,
    ended: feed.ended + ended.size,
  };
}
