// The rows of the session table that are in sight. The nodes rank the sessions, so this only keeps those that have just closed.
import type { Session } from "../api/types";

export interface Row {
  name: string;
  /** Its ID, which stays when it changes nodes; otherwise its name. */
  id: string;
  namespace: string;
  node: string;
  protocol: string;
  client: string;
  route: string;
  endpoint: string;
  server?: string | undefined;
  state: string;
  why: string;
  received: number;
  /** Unknown with DirectReturn. */
  sent: number | undefined;
  /** Absent for a proxied session. */
  forwarding?: string | undefined;
  /** Whether it would survive the loss of its node; absent once it is closed. */
  survival?: NonNullable<Session["status"]>["survival"];
  /** Bytes per second in both directions; absent once it is closed. */
  rate: number | undefined;
  age: number;
  idle: number;
  /** When it was read. */
  at: number;
  /** The close reason. Such a row stays for a moment. */
  closed?: string;
}

const CLOSED_FOR_MS = 4_000;

export function toRow({ metadata, spec, status }: Session, at: number): Row {
  const rates = status?.rates;
  return {
    name: metadata?.name ?? "",
    id: status?.id ?? metadata?.name ?? "",
    namespace: metadata?.namespace ?? "",
    node: spec?.node ?? "",
    protocol: spec?.protocol ?? "",
    client: spec?.client ?? "",
    route: spec?.route ?? "",
    endpoint: spec?.endpoint ?? "",
    server: spec?.server,
    state: status?.state ?? "",
    why: status?.choice?.reason ?? "",
    received: status?.bytesFromClient ?? 0,
    sent: status?.bytesFromEndpoint,
    forwarding: spec?.forwarding,
    survival: status?.survival,
    rate: rates && (rates.bytesFromClient ?? 0) + (rates.bytesFromEndpoint ?? 0),
    age: status?.ageSeconds ?? 0,
    idle: status?.idleSeconds ?? 0,
    at,
  };
}

/**
 * The listed rows, with those of `earlier` that have closed a moment ago in their places. `ended` has the last state of sessions by their
 * names. Many come and go within a second, and would hide the others, so those are left out.
 */
export function withClosed(listed: Row[], earlier: Row[], ended: Map<string, Row>, now: number): Row[] {
  const rows = listed.filter(({ name }) => !ended.has(name));
  earlier.forEach(({ name }, index) => {
    const last = ended.get(name);
    if (last && last.age > 0 && now - last.at < CLOSED_FOR_MS) rows.splice(Math.min(index, rows.length), 0, last);
  });
  return rows;
}

/** Forgets the ends that no row shows any more. */
export function forgetOldEnds(ended: Map<string, Row>, now: number): void {
  for (const [name, { at }] of ended) if (now - at >= CLOSED_FOR_MS) ended.delete(name);
}
