// Polls one session by its ID, so that it is followed to another node, and finds out how it ended.
import { useQuery } from "@tanstack/react-query";
import { useRef } from "react";
import { ApiError, ask } from "../api/http";
import { collection, path, resources } from "../api/resources";
import type { ClosedSession, List, Session } from "../api/types";

const EVERY = 1_000;
/** Polls for the closed session, which its node reports a moment after the end, or never if the node is lost. */
const TRIES = 30;
/** The time that a rate of packets covers. The nodes measure only bytes. */
const PACKET_WINDOW_MS = 3_000;

const COUNTERS = ["packetsFromClient", "packetsFromEndpoint"] as const;

export type PacketRates = Record<(typeof COUNTERS)[number], number>;

export interface Sample {
  session: Session;
  at: number;
}

/** Packets per second since the newest sample that is old enough; undefined until there is one. */
export function packetRatesOf(earlier: Sample[], now: Sample): PacketRates | undefined {
  const before = earlier.findLast(({ at }) => now.at - at >= PACKET_WINDOW_MS);
  if (!before) return undefined;
  const rate = (counter: keyof PacketRates) =>
    Math.round(
      (Math.max(0, (now.session.status?.[counter] ?? 0) - (before.session.status?.[counter] ?? 0)) * 1000) /
        (now.at - before.at),
    );
  return Object.fromEntries(COUNTERS.map((counter) => [counter, rate(counter)])) as PacketRates;
}

const isNotFound = (error: unknown): boolean => error instanceof ApiError && error.code === 404;

/** `key` is the session's ID or one of its names. */
export function useFollowedSession(namespace: string, key: string) {
  const samples = useRef<Sample[]>([]);
  const isClosed = useRef(false);
  const found = useQuery({
    queryKey: ["session", namespace, key],
    queryFn: async ({ signal }) => {
      // Its last name leads straight to its node. Only a miss makes all nodes search.
      const name = samples.current.at(-1)?.session.metadata?.name ?? key;
      const { body } = await ask<Session>(path(resources.session, name, namespace), {
        query: { rates: false },
        signal,
      });
      const sample = { session: body, at: Date.now() };
      const earlier = samples.current.filter(({ session }) => session.metadata?.name === body.metadata?.name);
      samples.current = [...earlier.slice(-5), sample];
      return { ...sample, packetRates: packetRatesOf(earlier, sample) };
    },
    // A node that has only stalled comes back with its sessions.
    refetchInterval: () => (isClosed.current ? false : EVERY),
    retry: false,
  });
  const ended = isNotFound(found.error);
  const closed = useQuery<ClosedSession[]>({
    queryKey: ["session-end", namespace, key],
    enabled: ended,
    refetchInterval: ({ state }) => (state.data?.length || state.dataUpdateCount >= TRIES ? false : EVERY),
    queryFn: async ({ signal }) => {
      const query = { fieldSelector: `${key.includes("-") ? "spec.session" : "status.id"}=${key}` };
      const { body } = await ask<List<ClosedSession>>(collection(resources.closedSession, namespace), {
        query,
        signal,
      });
      isClosed.current = body.items.length > 0;
      return body.items;
    },
  });
  return { found, ended, closed: closed.data?.[0] };
}
