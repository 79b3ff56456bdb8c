import { expect, it } from "vitest";
import type { Pool, TrafficStats } from "../api/types";
import { MAX_GROUPS, MAX_PER_ROUTE, layoutFlow } from "./flow";

const status = (sessions: number, errors = 0) => ({ state: "Up" as const, total: { rates: { sessions, errors } } });
const ref = (name: string) => ({ namespace: "shop", gateway: "edge", name });
const listener = (name: string, rate: number): TrafficStats => ({ spec: { scope: "Listener", listener: ref(name) }, status: status(rate) });
const route = (route: string, rate: number, errors = 0): TrafficStats => ({ spec: { scope: "Route", route, protocol: "TCP" }, status: status(rate, errors) });
const endpoint = (route: string, endpoint: string, rate: number): TrafficStats => ({ spec: { scope: "Endpoint", route, protocol: "TCP", endpoint }, status: status(rate) });
const pool = (route: string, ...listeners: string[]): Pool => ({ spec: { route, routeKind: "TCPRoute", listeners: listeners.map(ref) } });
const metric = ({ status }: TrafficStats) => status?.total?.rates?.sessions ?? 0;

it("draws every object once, including idle ones and listeners without a route", () => {
  const items = [listener("a", 30), listener("b", 10), listener("unused", 0), route("busy", 40), endpoint("busy", "10.0.0.1:80", 40), route("idle", 0)];
  const { nodes, links, rows, omitted } = layoutFlow(items, [pool("busy", "a", "b"), pool("idle", "b")], metric);
  expect(nodes.map(({ column, row }) => [column, row])).toEqual([[0, 0], [0, 1], [1, 0.5], [2, 0.5], [1, 2], [0, 3]]);
  expect(links.map(({ value }) => value)).toEqual([30, 10, 40, 0]);
  expect([rows, omitted]).toEqual([4, 0]);
});

it("omits the quietest healthy routes, which a search still finds", () => {
  const items = [...Array.from({ length: MAX_GROUPS }, (_, index) => route(`route-${index}`, index + 1)), route("z-failing", 0.1, 0.1)];
  const { nodes, omitted } = layoutFlow(items, [], metric);
  const names = nodes.map(({ stats }) => stats.spec?.route);
  expect([names[0], names.at(-1), omitted]).toEqual(["z-failing", "route-1", 1]);
  expect(layoutFlow(items, [], metric, "Route-0").nodes).toHaveLength(1);
});

it("counts the endpoints that it omits", () => {
  const endpoints = Array.from({ length: MAX_PER_ROUTE + 3 }, (_, index) => endpoint("web", `10.0.0.${index}:80`, index));
  expect(layoutFlow([route("web", 1), ...endpoints], [], metric)).toMatchObject({ rows: MAX_PER_ROUTE, omitted: 3 });
});
