import { afterEach, beforeEach, describe, expect, it, vi } from "vitest";
import type { Session } from "../api/types";
import { EMPTY, type Row, SessionFeed, applied, joined, measured, refreshed, toRow } from "./session-feed";
import { parseFilter } from "./session-filter";

const session = (name: string, bytes = 0): Session => ({
  metadata: { name, namespace: "shop" },
  spec: { node: "node-1", client: "10.0.0.7:1", listener: { gateway: "edge", name: "web" } },
  status: { bytesFromClient: bytes, bytesFromEndpoint: 0, bytesPerSecond: 7 },
});
const row = (name: string, at: number, bytes = 0): Row => toRow(session(name, bytes), at);
const names = (rows: Row[]): string[] => rows.map((one) => one.name);

describe("rates", () => {
  it("are those between two looks", () => {
    expect(measured(row("a", 1_000, 100), row("a", 3_000, 2_100)).rate).toBe(1_000);
  });
  it("are the mean only of a session that has just begun", () => {
    const rateAt = (status: object) => toRow({ ...session("a"), status: { bytesPerSecond: 7, ...status } }, 0).rate;
    expect([{ ageSeconds: 1 }, { ageSeconds: 600 }, { ageSeconds: 600, idleSeconds: 60 }].map(rateAt)).toEqual([7, undefined, 0]);
    expect(measured(row("a", 1_000, 100), row("a", 1_100, 200)).rate).toBe(7);
  });
  it("put the session that is busiest now on top", () => {
    const rows = refreshed([row("a", 1_000, 9_000), row("b", 1_000, 100)], [row("a", 3_000, 9_000), row("b", 3_000, 2_100)], "-rate", 3_000);
    expect(rows.map(({ name, rate }) => [name, rate])).toEqual([["b", 1_000], ["a", 0]]);
  });
});

describe("a feed", () => {
  const feed = { ...EMPTY, rows: [row("a", 0), row("b", 0)], total: 2 };

  it("puts what is new on top in the order of age", () => {
    const next = applied(feed, [{ type: "ADDED", object: session("c") }, { type: "ADDED", object: session("d") }], "age", 10);
    expect(names(next.rows)).toEqual(["d", "c", "a", "b"]);
    expect([next.total, next.opened]).toEqual([4, 2]);
  });

  it("leaves what is not new to the next look", () => {
    const old = { ...session("c"), status: { ageSeconds: 60 } };
    const next = applied(feed, [{ type: "ADDED", object: old }], "age", 10);
    expect([names(next.rows), next.total, next.opened]).toEqual([["a", "b"], 2, 0]);
  });

  it("does not guess a place in another order", () => {
    const next = applied(feed, [{ type: "ADDED", object: session("c") }], "-bytes", 10);
    expect(names(next.rows)).toEqual(["a", "b"]);
    expect(next.total).toBe(3);
  });

  it("shows for a moment why a session closed", () => {
    const closed = { ...session("a"), status: { closeReason: "killed" } };
    const next = applied(feed, [{ type: "DELETED", object: closed }], "age", 10);
    expect(next.rows[0]?.closed).toBe("killed");
    expect(next.total).toBe(1);
    expect(names(applied(next, [], "age", 10_000).rows)).toEqual(["b"]);
  });

  it("shows what a closed session came to, unless it lived for less than a second", () => {
    const closed = (name: string, ageSeconds: number) => ({ ...session(name, 500), status: { ageSeconds, bytesFromClient: 500, closeReason: "client_fin" } });
    const next = applied(feed, [{ type: "DELETED", object: closed("a", 3) }, { type: "DELETED", object: closed("b", 0) }], "age", 10);
    expect(next.rows.map((one) => [one.name, one.received, one.closed])).toEqual([["a", 500, "client_fin"]]);
    expect([next.total, next.ended]).toEqual([0, 2]);
  });

  it("never counts fewer sessions than it shows as active", () => {
    const next = applied(feed, [{ type: "DELETED", object: session("x") }, { type: "DELETED", object: session("y") }], "age", 10);
    expect([names(next.rows), next.total]).toEqual([["a", "b"], 2]);
  });

  it("tells nothing twice", () => {
    const next = applied(feed, [{ type: "ADDED", object: session("a") }], "age", 10);
    expect([names(next.rows), next.total]).toEqual([["a", "b"], 2]);
  });

  it("leaves rows out of sight as they were when the others are read anew", () => {
    const before = [row("a", 0), { ...row("b", 1_000), closed: "drained" }, row("c", 0, 5), row("d", 0)];
    const rows = joined(before, [row("d", 2_000, 7), row("a", 2_000)]);
    expect(rows.map((one) => [one.name, one.received, one.at])).toEqual([["d", 7, 2_000], ["a", 0, 2_000], ["c", 5, 0]]);
  });

  it("keeps what closed in its place when the page is read anew", () => {
    const before = [row("a", 0), { ...row("b", 1_000), closed: "drained" }, row("c", 0)];
    expect(names(refreshed(before, [row("a", 2_000), row("c", 2_000)], "age", 2_000))).toEqual(["a", "b", "c"]);
    expect(names(refreshed(before, [row("a", 9_000), row("c", 9_000)], "age", 9_000))).toEqual(["a", "c"]);
  });
});

describe("a feed that somebody looks at", () => {
  const COUNT = 3_000;
  const REFRESH = 3_000;
  /** Bytes of each session, so that a list shows when it was made. */
  let bytes = 0;
  /** Ends the watch as the loss of a node does. */
  let expire: () => void = () => undefined;
  let feed: SessionFeed;

  function serve(url: string) {
    const query = new URL(url, "http://node").searchParams;
    if (query.has("watch")) {
      const body = new ReadableStream<Uint8Array>({
        start: (events) => {
          expire = () => events.enqueue(new TextEncoder().encode(`${JSON.stringify({ type: "ERROR", object: { code: 410 } })}\n`));
        },
      });
      return { ok: true, status: 200, body };
    }
    const begin = Number(query.get("continue") ?? 0);
    const end = Math.min(COUNT, begin + Number(query.get("limit")));
    const items = Array.from({ length: end - begin }, (_, index) => session(`s-${begin + index}`, bytes));
    const metadata = { resourceVersion: "1", ...(end < COUNT ? { continue: String(end), remainingItemCount: COUNT - end } : {}) };
    return { ok: true, status: 200, headers: new Headers(), json: () => Promise.resolve({ metadata, items }) };
  }

  async function look(filter: string): Promise<void> {
    feed = new SessionFeed({ namespace: undefined, filter: parseFilter(filter), sort: "age" });
    feed.start();
    await vi.advanceTimersByTimeAsync(200);
  }
  /** What the first row shows after the next time at which figures are read. */
  async function next(): Promise<number | undefined> {
    bytes += 1;
    await vi.advanceTimersByTimeAsync(REFRESH);
    return feed.store.get().rows[0]?.received;
  }

  beforeEach(() => {
    vi.useFakeTimers();
    vi.stubGlobal("document", { hidden: false, addEventListener: () => undefined, removeEventListener: () => undefined });
    vi.stubGlobal("fetch", (url: string) => Promise.resolve(serve(url)));
    bytes = 0;
  });
  afterEach(() => {
    feed.stop();
    vi.useRealTimers();
    vi.unstubAllGlobals();
  });

  it("keeps its rows and updates their figures while they look further down", async () => {
    await look("");
    feed.see(150);
    await feed.loadMore();
    expect([feed.store.get().rows.length, await next(), feed.store.get().rows[150]?.received]).toEqual([1_200, 1, 1]);
    feed.see(30);
    expect(await next()).toBe(2);
  });

  it("says so where no watch follows it", async () => {
    await look("age>5m");
    const states = [feed.store.get().state];
    feed.see(150);
    await feed.loadMore();
    states.push(feed.store.get().state);
    feed.see(30);
    states.push(feed.store.get().state);
    expect(states).toEqual(["polled", "kept", "polled"]);
  });

  it("holds still while it is paused, also when a node is lost", async () => {
    await look("");
    feed.pause(true);
    expire();
    expect(await next()).toBe(0);
    feed.pause(false);
    await vi.advanceTimersByTimeAsync(200);
    expect(feed.store.get().rows[0]?.received).toBe(1);
  });
});
