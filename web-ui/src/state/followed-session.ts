// Polls one session: its rates, the name that it gets when another node takes it over, and how it ended.
import { useQuery } from "@tanstack/react-query";
import { useEffect, useRef } from "react";
import { ApiError, ask } from "../api/http";
import { collection, path, resources } from "../api/resources";
import type { ClosedSession, List, Session } from "../api/types";
import { formatPlace } from "./route";
import { REFRESH_EVERY } from "./session-feed";

const EVERY = 1_000;
/** Polls for the closed session, which its node reports a moment after the end, or never if the node is lost. */
const TRIES = 30;

const COUNTERS = ["bytesFromClient", "bytesFromEndpoint", "packetsFromClient", "packetsFromEndpoint"] as const;

export type Rates = Record<(typeof COUNTERS)[number], number>;

export interface Sample {
  session: Session;
  at: number;
}

/** The rates since the newest earlier sample that is as old as the list's window; undefined until there is one. */
export function ratesOf(earlier: Sample[], now: Sample): Rates | undefined {
  const before = earlier.findLast(({ at }) => now.at - at >= REFRESH_EVERY);
  if (!before) return undefined;
  const rate = (counter: keyof Rates) =>
    Math.round(
      (Math.max(0, (now.session.status?.[counter] ?? 0) - (before.session.status?.[counter] ?? 0)) * 1000) /
        (now.at - before.at),
    );
  return Object.fromEntries(COUNTERS.map((counter) => [counter, rate(counter)])) as Rates;
}

const isNotFound = (error: unknown): boolean => error instanceof ApiError && error.code === 404;

export function useFollowedSession(namespace: string, name: string) {
  const samples = useRef<Sample[]>([]);
  const isClosed = useRef<string>(undefined);
  const found = useQuery({
    queryKey: ["session", namespace, name],
    queryFn: async ({ signal }) => {
      const sample = {
        session: (await ask<Session>(path(resources.session, name, namespace), { query: { rates: false }, signal }))
          .body,
        at: Date.now(),
      };
      const earlier = samples.current.filter(({ session }) => session.metadata?.name === name);
      samples.current = [...earlier.slice(-5), sample];
      return { ...sample, rates: ratesOf(earlier, sample) };
    },
    // A node that has only stalled comes back with its sessions.
    refetchInterval: () => (isClosed.current === name ? false : EVERY),
    retry: false,
  });
  const ended = isNotFound(found.error);
  const { spec } = found.data?.session ?? {};
  const after = useQuery<{ closed: ClosedSession | undefined; successor: Session | undefined }>({
    queryKey: ["session-end", namespace, name],
    enabled: ended,
    refetchInterval: ({ state }) => (state.data?.closed || state.dataUpdateCount >= TRIES ? false : EVERY),
    queryFn: async ({ signal }) => {
      const first = async <T>(at: string, fieldSelector: string) =>
        (await ask<List<T>>(at, { query: { fieldSelector }, signal })).body.items[0];
      const closed = await first<ClosedSession>(collection(resources.closedSession, namespace), `spec.session=${name}`);
      if (closed) isClosed.current = name;
      const same = spec && `spec.client=${spec.client},spec.protocol=${spec.protocol},spec.route=${spec.route ?? ""}`;
      return {
        closed,
        successor:
          !closed && same && spec.route
            ? await first<Session>(collection(resources.session, namespace), same)
            : undefined,
      };
    },
  });
  const successor = (ended ? after.data : undefined)?.successor?.metadata?.name;
  useEffect(() => {
    if (successor && successor !== name) location.replace(formatPlace(["sessions", namespace, successor]));
  }, [name, namespace, successor]);
  return { found, ended, closed: after.data?.closed };
}
