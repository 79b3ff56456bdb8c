import { afterEach, beforeEach, expect, it, vi } from "vitest";
import type { Session } from "../api/types";
import { SessionFeed } from "./session-feed";
import { parseFilter } from "./session-filter";

const session = (number: number, status: object = {}): Session => ({
  metadata: { name: `s-${number}`, namespace: "shop" },
  status: {
    ageSeconds: 9,
    bytesFromClient: bytes,
    rates: { bytesFromClient: number, bytesFromEndpoint: 1 },
    ...status,
  },
});

/** The bytes of each session, which show when a list was made. */
let bytes: number;
let sessions: number[];
let send: (event: object) => void;
let feed: SessionFeed;

function serve(url: string) {
  const query = new URL(url, "http://node").searchParams;
  if (query.has("watch")) {
    const body = new ReadableStream<Uint8Array>({
      start: (events) => {
        send = (event) => events.enqueue(new TextEncoder().encode(`${JSON.stringify(event)}\n`));
      },
    });
    return { ok: true, status: 200, headers: new Headers(), body };
  }
  const begin = Number(query.get("skip") ?? 0);
  const end = begin + Number(query.get("limit"));
  const items = sessions.slice(begin, end).map((number) => session(number));
  const metadata = {
    resourceVersion: "1",
    ...(end < sessions.length && { remainingItemCount: sessions.length - end }),
  };
  return { ok: true, status: 200, headers: new Headers(), json: () => Promise.resolve({ metadata, items }) };
}

const pass = (milliseconds: number) => vi.advanceTimersByTimeAsync(milliseconds);
const rowAt = (place: number) => feed.store.get().rows[place - feed.store.get().first];
const close = (number: number, status: object = {}) =>
  send({ type: "DELETED", object: session(number, { closeReason: "killed", ...status }) });

beforeEach(async () => {
  vi.useFakeTimers();
  vi.stubGlobal("document", { hidden: false, addEventListener: () => undefined, removeEventListener: () => undefined });
  vi.stubGlobal("fetch", (url: string) => Promise.resolve(serve(url)));
  bytes = 0;
  sessions = Array.from({ length: 3_000 }, (_, index) => index);
  feed = new SessionFeed({ namespace: undefined, filter: parseFilter(""), sort: "-rate" });
  feed.start();
  await pass(100);
});

afterEach(() => {
  feed.stop();
  vi.useRealTimers();
  vi.unstubAllGlobals();
});

it("keeps the rows in sight and the total current, however far down they are", async () => {
  feed.see(2_970, 2_999);
  await pass(1);
  expect([rowAt(2_999)?.name, rowAt(2_999)?.rate, feed.store.get().total]).toEqual(["s-2999", 3_000, 3_000]);
  bytes = 7;
  sessions = [...sessions.toReversed(), 3_000];
  await pass(1_000);
  expect([rowAt(2_999)?.name, rowAt(2_999)?.received, feed.store.get().total]).toEqual(["s-0", 7, 3_001]);
});

it("has the right total after the list has shrunk to above the rows in sight", async () => {
  feed.see(2_000, 2_030);
  await pass(1);
  sessions = sessions.slice(0, 400);
  await pass(1_000);
  expect(feed.store.get().total).toBe(400);
});

it("shows a close reason for a moment, whether the watch or the list is first", async () => {
  close(1);
  await pass(1);
  sessions = sessions.filter((number) => number !== 1 && number !== 3);
  await pass(1_000);
  close(3);
  close(5, { ageSeconds: 0 });
  await pass(1);
  const top = () => feed.store.get().rows.slice(0, 6);
  expect(top().map(({ name, closed }) => closed ?? name)).toEqual(["s-0", "killed", "s-2", "killed", "s-4", "s-6"]);
  sessions = sessions.filter((number) => number !== 5);
  await pass(5_000);
  expect(top().map(({ name }) => name)).toEqual(["s-0", "s-2", "s-4", "s-6", "s-7", "s-8"]);
  expect(feed.store.get().ended).toBe(3);
});

it("holds still during a pause, also when a node is lost", async () => {
  feed.pause(true);
  send({ type: "ERROR", object: { code: 410 } });
  bytes = 1;
  await pass(5_000);
  expect(rowAt(0)?.received).toBe(0);
  feed.pause(false);
  await pass(1);
  expect(rowAt(0)?.received).toBe(1);
});
