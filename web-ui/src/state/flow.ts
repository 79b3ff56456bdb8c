// Lays out the flow diagram. Each route has a group of rows, with its listeners on the left and its endpoints on the right.
import type { Pool, TrafficStats } from "../api/types";
import { indexStats, routeKey, statsKey } from "./serving";
import { type Order, groupByRoute, nameOf, severity } from "./stats-table";

/** Beyond this limit, a route's healthy listeners and endpoints with the least traffic are counted but not drawn. */
export const MAX_PER_ROUTE = 8;

export interface FlowNode {
  key: string;
  stats: TrafficStats;
  column: number;
  /** Can be halfway between two rows. */
  row: number;
}

export interface FlowLink {
  from: FlowNode;
  to: FlowNode;
  value: number;
}

export interface Flow {
  /** In reading order. */
  nodes: FlowNode[];
  links: FlowLink[];
  rows: number;
  omitted: number;
}

export type Metric = (stats: TrafficStats) => number;

/** `head` is a route, or a listener without one. */
export interface Group {
  head: TrafficStats;
  listeners: TrafficStats[];
  endpoints: TrafficStats[];
}

const byKey: Order = (one, other) => statsKey(one).localeCompare(statsKey(other), "en", { numeric: true });
const membersOf = ({ head, listeners, endpoints }: Group): TrafficStats[] => [head, ...listeners, ...endpoints];

export const isIdle = ({ status }: TrafficStats): boolean =>
  !status?.total?.activeSessions && !status?.total?.rates?.sessions;

/** An unused listener or route must not displace a busy one. */
const urgency = (stats: TrafficStats): number => Math.max(1, severity(stats));

/** All groups, problems first and then by traffic. */
export function flowGroups(items: TrafficStats[], pools: Pool[], metric: Metric): Group[] {
  // Sorted by exact traffic, the groups would move at every poll.
  const magnitude = ({ head }: Group) => (isIdle(head) ? -1 : Math.round(Math.log10(1 + metric(head))));
  return groupsOf(items, pools).sort(
    (one, other) =>
      urgency(other.head) - urgency(one.head) || magnitude(other) - magnitude(one) || byKey(one.head, other.head),
  );
}

/** `labelOf` names a listener by its address. */
export function searchText(group: Group, labelOf: (key: string) => string): string {
  return membersOf(group)
    .flatMap((stats) => [statsKey(stats), labelOf(statsKey(stats)), nameOf(stats)])
    .join(" ");
}

/** Lays out one page of groups. */
export function layoutFlow(groups: Group[], metric: Metric): Flow {
  const byImportance: Order = (one, other) => urgency(other) - urgency(one) || metric(other) - metric(one);
  const limited = (all: TrafficStats[]) => all.toSorted(byImportance).slice(0, MAX_PER_ROUTE).sort(byKey);
  // The routes of a listener stay together, at the position of the first.
  const rootOf = ({ head, listeners }: Group) => listeners[0] ?? head;
  const roots = groups.map(rootOf);
  const shown = groups.toSorted((one, other) => roots.indexOf(rootOf(one)) - roots.indexOf(rootOf(other)));

  const nodes = new Map<TrafficStats, FlowNode>();
  const links: FlowLink[] = [];
  const link = (source: TrafficStats, target: TrafficStats, value: number) => {
    const [from, to] = [nodes.get(source), nodes.get(target)];
    if (from && to) links.push({ from, to, value });
  };
  let rows = 0;
  for (const { head, listeners, endpoints } of shown) {
    const columns = head.spec?.listener
      ? [[head]]
      : [limited(listeners).filter((stats) => !nodes.has(stats)), [head], limited(endpoints)];
    const height = Math.max(...columns.map((members) => members.length));
    for (const [column, members] of columns.entries()) {
      members.forEach((stats, index) =>
        nodes.set(stats, { key: statsKey(stats), stats, column, row: rows + (height - members.length) / 2 + index }),
      );
    }
    rows += height;
    // Nodes do not count per pair of listener and route, so a route's traffic is split in proportion to its listeners'.
    const total = listeners.reduce((sum, stats) => sum + metric(stats), 0);
    for (const stats of listeners) link(stats, head, total > 0 ? (metric(head) * metric(stats)) / total : 0);
    for (const stats of endpoints) link(head, stats, metric(stats));
  }
  return { nodes: [...nodes.values()], links, rows, omitted: new Set(groups.flatMap(membersOf)).size - nodes.size };
}

function groupsOf(items: TrafficStats[], pools: Pool[]): Group[] {
  const index = indexStats(items);
  const parents = new Map<string, Set<TrafficStats>>();
  for (const { spec } of pools) {
    const key = routeKey(spec?.route, spec?.routeKind === "UDPRoute" ? "UDP" : "TCP");
    const listeners = (spec?.listeners ?? []).flatMap((listener) => index.get(statsKey({ spec: { listener } })) ?? []);
    parents.set(key, new Set([...(parents.get(key) ?? []), ...listeners]));
  }
  const routes = groupByRoute(items, () => 0).map(({ route, endpoints }) => ({
    head: route,
    endpoints,
    listeners: [...(parents.get(statsKey(route)) ?? [])],
  }));
  const attached = new Set(routes.flatMap(({ listeners }) => listeners));
  const others = items.filter((stats) => stats.spec?.listener && !attached.has(stats));
  return [...routes, ...others.map((head) => ({ head, listeners: [], endpoints: [] }))];
}
