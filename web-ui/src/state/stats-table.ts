// Groups, orders and charts TrafficStats.
import type { TrafficStats } from "../api/types";
import type { ClosedFilter } from "./closed-filter";
import { withServer } from "./format";

type Status = NonNullable<TrafficStats["status"]>;
export type Counters = NonNullable<Status["total"]>;
type History = NonNullable<Status["history"]>;

export interface RouteStats {
  route: TrafficStats;
  endpoints: TrafficStats[];
}

/** Negative if `one` comes first. */
export type Order = (one: TrafficStats, other: TrafficStats) => number;

export const nameOf = ({ spec }: TrafficStats): string => withServer(spec) ?? spec?.route ?? "";

/** Bytes per second in both directions. */
export const throughput = ({ status }: TrafficStats): number =>
  (status?.total?.rates?.bytesFromClient ?? 0) + (status?.total?.rates?.bytesFromEndpoint ?? 0);

/** Errors in the requested history. The rate covers the step that is not complete yet. */
function recentErrors({ status }: TrafficStats): number {
  return (status?.history?.errors ?? []).reduce((sum, errors) => sum + errors, 0) + (status?.total?.rates?.errors ?? 0);
}

/** Zero for an object without a problem. */
export function severity(stats: TrafficStats): number {
  const state = stats.status?.state;
  if (state === "Down") return 4;
  if (state === "Degraded") return 3;
  if (recentErrors(stats) > 0) return 2;
  return (state === "Inactive" && !stats.spec?.endpoint) || stats.status?.problems?.length ? 1 : 0;
}

const NAMES = new Intl.Collator("en", { numeric: true });

export const byName: Order = (one, other) => NAMES.compare(nameOf(one), nameOf(other));

export const problemsFirst: Order = (one, other) =>
  severity(other) - severity(one) || recentErrors(other) - recentErrors(one);

export const connectionRate = ({ status }: TrafficStats): number => status?.total?.rates?.sessions ?? 0;
export const activeSessions = ({ status }: TrafficStats): number => status?.total?.activeSessions ?? 0;

/** Problems first, then the most sessions, new and open, and then the most bytes. */
export const busiestAfterProblems: Order = (one, other) =>
  problemsFirst(one, other) ||
  connectionRate(other) - connectionRate(one) ||
  activeSessions(other) - activeSessions(one) ||
  throughput(other) - throughput(one);

/** Whether an endpoint takes at least three times as long as the median of the others, and 10 ms more. Times are in microseconds. */
export function isSlow(own: number | undefined, others: (number | undefined)[]): boolean {
  const times = others.filter((time) => time !== undefined).sort((one, other) => one - other);
  const median = times[Math.floor((times.length - 1) / 2)];
  return own !== undefined && median !== undefined && own >= 3 * median && own - median >= 10_000;
}

/** Largest first; an absent value is the smallest. */
export function byValue(value: (total: Counters) => number | undefined): Order {
  const of = ({ status }: TrafficStats) => (status?.total && value(status.total)) ?? -1;
  return (one, other) => of(other) - of(one);
}

/** Routes with their endpoints, both in `order`. A route stays if `search` is part of its name or of an endpoint's. */
export function groupByRoute(items: TrafficStats[], order: Order, search = ""): RouteStats[] {
  const keyOf = ({ spec }: TrafficStats) => `${spec?.route} ${spec?.protocol}`;
  const sorted = items.toSorted((one, other) => order(one, other) || byName(one, other));
  const routes = new Map<string, RouteStats>();
  for (const route of sorted) if (route.spec?.scope === "Route") routes.set(keyOf(route), { route, endpoints: [] });
  for (const endpoint of sorted)
    if (endpoint.spec?.scope === "Endpoint") routes.get(keyOf(endpoint))?.endpoints.push(endpoint);
  const wanted = search.trim().toLowerCase();
  return [...routes.values()].filter(({ route, endpoints }) =>
    [route, ...endpoints].some((one) => nameOf(one).toLowerCase().includes(wanted)),
  );
}

/** Selects the closed sessions behind a counter. */
export function sessionsBehind({ spec }: TrafficStats, show: string): ClosedFilter {
  if (spec?.listener)
    return { gateway: `${spec.listener.namespace}/${spec.listener.gateway}`, listener: spec.listener.name, show };
  // A TLSRoute also has QUIC sessions, which are UDP flows.
  const route = { route: spec?.route, protocol: spec?.routeKind === "TLSRoute" ? undefined : spec?.protocol };
  if (!spec?.endpoint) return { ...route, show };
  // A session that failed at this endpoint may have succeeded at another, so it need not be an error.
  if (show === "errors") return { ...route, failed: spec.endpoint };
  return show === "connectFailed"
    ? { ...route, failed: spec.endpoint, show }
    : { ...route, endpoint: spec.endpoint, show };
}

/** Chart data: the end of each step in Unix seconds, then each series. Counters become rates per second, and a zero that lacks a node's share a gap. */
export function chartData(
  history: History | undefined,
  series: Exclude<keyof History, "end" | "stepSeconds" | "incompleteSteps">[],
): (number | null)[][] {
  const step = history?.stepSeconds ?? 1;
  const end = Date.parse(history?.end ?? "") / 1000;
  const times = (history?.sessions ?? []).map((_, index, all) => end - (all.length - 1 - index) * step);
  const isGap = (value: number, index: number): boolean => value === 0 && index < (history?.incompleteSteps ?? 0);
  return [
    times,
    ...series.map((name) =>
      (history?.[name] ?? []).map((value, index) =>
        isGap(value, index) ? null : name === "activeSessions" ? value : value / step,
      ),
    ),
  ];
}
