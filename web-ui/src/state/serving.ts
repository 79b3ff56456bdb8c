// Whether a Gateway, listener, route or endpoint serves. Conditions say that it is configured; only TrafficStats say that it works.
import type { TrafficStats } from "../api/types";

export interface Serving {
  tone: "good" | "warn" | "bad" | "info" | "plain";
  text: string;
}

const UNKNOWN: Serving = { tone: "plain", text: "state unknown" };
const NO_WEIGHT: Serving = { tone: "plain", text: "weight 0" };

const STATES = {
  Up: { tone: "good", text: "serving" },
  Degraded: { tone: "warn", text: "degraded" },
  Down: { tone: "bad", text: "down" },
  Draining: { tone: "info", text: "draining" },
  Standby: { tone: "plain", text: "standby" },
  Inactive: { tone: "warn", text: "inactive" },
} as const;

/** The share of failed sessions from which something that is Up counts as failing: the nodes' own threshold for a diagnosis. */
const FAILING_SHARE = 0.05;

export function serving(stats: TrafficStats | undefined): Serving {
  const { state, total, problems = [] } = stats?.status ?? {};
  if (state === "Inactive" && stats?.spec?.endpoint) return NO_WEIGHT;
  if (state !== "Up") return state ? STATES[state] : UNKNOWN;
  const { errors = 0, sessions = 0 } = total?.rates ?? {};
  if (errors > 0 && errors >= sessions * FAILING_SHARE)
    return { tone: errors >= sessions / 2 ? "bad" : "warn", text: "failing" };
  return problems.length > 0 ? { tone: "warn", text: "serving with problems" } : STATES.Up;
}

/** The state of a Gateway, from those of its listeners. */
export function combined(listeners: Serving[]): Serving {
  const active = listeners.filter((state) => state !== STATES.Inactive);
  const [first = STATES.Inactive] = active;
  if (active.every(({ text }) => text === first.text)) return first;
  return active.some(({ tone }) => tone === "warn" || tone === "bad") ? STATES.Degraded : UNKNOWN;
}

/** `owner` is the namespace and name of the Gateway or ListenerSet. */
export const listenerKey = (owner: string, name: string | undefined): string => `${owner}/${name}`;

export const routeKey = (route: string | undefined, protocol: string | undefined, endpoint = ""): string =>
  `${route} ${protocol} ${endpoint}`;

export function statsKey({ spec }: TrafficStats): string {
  const { listener, route, protocol, endpoint } = spec ?? {};
  return listener
    ? listenerKey(`${listener.namespace}/${listener.gateway}`, listener.name)
    : routeKey(route, protocol, endpoint);
}

export const indexStats = (items: TrafficStats[]): Map<string, TrafficStats> =>
  new Map(items.map((stats) => [statsKey(stats), stats]));
