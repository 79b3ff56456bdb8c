// Whether the node that serves this page answers, and where to go on when it does not.
import { send } from "../api/http";
import type { Node } from "../api/types";
import { currentPass } from "./account";
import { draft, isUnsent } from "./draft";
import { namespaceStore } from "./objects";
import { formatPlace, parsePlace } from "./route";
import { Store } from "./store";

export interface Peer {
  name: string;
  url: string;
}

export type Link =
  | { state: "up" }
  /** Others are being looked for, then moved to; `tried` says that none was found so far. */
  | { state: "lost"; since: number; tried: boolean };

export const link = new Store<Link>({ state: "up" });
/** How old the data is, if the latest API response came from a node without a leader. */
export const quorumWarning = new Store<string | undefined>(undefined);
export const peers = new Store<Peer[]>([]);

const PING_EVERY = 1_000;
const PING_TIMEOUT = 2_000;
/** Pings in a row that fail before the node counts as gone. */
const FAILURES = 2;

let failures = 0;
let pinging = false;

/** Remembers where the other nodes are, for when it cannot be asked any more. */
export function remember(nodes: Node[]): void {
  const found = nodes.flatMap((node) => {
    const { name } = node.metadata ?? {};
    const url = node.status?.apiURL;
    return name && url ? [{ name, url }] : [];
  });
  if (found.length > 0) peers.set(found);
}

/** Learns it from the policy of the page, which names all nodes that the page may ask: for who may not list nodes. */
export async function rememberPolicy(): Promise<void> {
  const { headers } = await send("/ui/");
  const found = peersIn(headers.get("Content-Security-Policy") ?? "");
  if (found.length > 0) peers.set(found);
}

export function peersIn(policy: string): Peer[] {
  const sources = /connect-src ([^;]*)/.exec(policy)?.[1]?.split(" ") ?? [];
  return sources.flatMap((url) => {
    const name = hostOf(url);
    return name ? [{ name, url }] : [];
  });
}

/** The node whose address the page was loaded from. */
export function servedBy(all: Peer[], host: string): Peer | undefined {
  return all.find((peer) => hostOf(peer.url) === host);
}

function hostOf(url: string): string | undefined {
  try {
    return new URL(url).host;
  } catch {
    return undefined;
  }
}

export function answered(): void {
  failures = 0;
  if (link.get().state !== "up") link.set({ state: "up" });
}

export function stale(warning: string | undefined): void {
  quorumWarning.set(warning);
}

export function unanswered(): void {
  if (!pinging) void ping();
}

/** Asks until the node answers, or this page has gone to another. */
async function ping(): Promise<void> {
  pinging = true;
  try {
    for (;;) {
      if (await answers("/livez", "same-origin")) {
        answered();
        return;
      }
      failures += 1;
      const now = link.get();
      if (failures >= FAILURES) {
        const since = now.state === "lost" ? now.since : Date.now();
        if (now.state === "up") link.set({ state: "lost", since, tried: false });
        if (await move()) return;
        link.set({ state: "lost", since, tried: true });
      }
      await new Promise((resume) => setTimeout(resume, PING_EVERY));
    }
  } finally {
    pinging = false;
  }
}

/** Whether anything answers at a URL. Of another node a page learns no more than that. */
async function answers(url: string, mode: RequestMode): Promise<boolean> {
  try {
    const response = await fetch(url, { mode, cache: "no-store", credentials: "omit", signal: AbortSignal.timeout(PING_TIMEOUT) });
    return mode === "no-cors" || response.ok;
  } catch {
    return false;
  }
}

async function move(): Promise<boolean> {
  if (isUnsent(draft.get())) return false;
  const others = peers.get().filter((peer) => hostOf(peer.url) !== location.host);
  const found = await Promise.all(others.map(async (peer) => ((await answers(`${peer.url}/livez`, "no-cors")) ? peer : undefined)));
  const target = found.find((peer) => peer !== undefined);
  if (!target) return false;
  location.assign(addressAt(target));
  return true;
}

/** This very page at another node, with the namespace that is looked at; and with the pass, so that nobody has to sign in again. */
export function addressAt(peer: Peer): string {
  const { parts, query } = parsePlace(location.hash);
  const from = servedBy(peers.get(), location.host)?.name ?? location.host;
  return `${peer.url.replace(/\/$/, "")}/ui/${formatPlace(parts, { ...Object.fromEntries(query), from, in: namespaceStore.get(), pass: currentPass() })}`;
}
