import { expect, it } from "vitest";
import type { Pool, TrafficStats } from "../api/types";
import { MAX_PER_ROUTE, flowGroups, layoutFlow, searchText } from "./flow";

const status = (sessions: number, errors = 0) => ({ state: "Up" as const, total: { rates: { sessions, errors } } });
const ref = (name: string) => ({ namespace: "shop", gateway: "edge", name });
const listener = (name: string, rate: number): TrafficStats => ({
  spec: { scope: "Listener", listener: ref(name) },
  status: status(rate),
});
const route = (route: string, rate: number, errors = 0): TrafficStats => ({
  spec: { scope: "Route", route, protocol: "TCP" },
  status: status(rate, errors),
});
const endpoint = (route: string, endpoint: string, rate: number): TrafficStats => ({
  spec: { scope: "Endpoint", route, protocol: "TCP", endpoint },
  status: status(rate),
});
const pool = (route: string, ...listeners: string[]): Pool => ({
  spec: { route, routeKind: "TCPRoute", listeners: listeners.map(ref) },
});
const metric = ({ status }: TrafficStats) => status?.total?.rates?.sessions ?? 0;

it("draws every object once, including idle ones and listeners without a route", () => {
  const items = [
    listener("a", 30),
    listener("b", 10),
    listener("unused", 0),
    route("busy", 40),
    endpoint("busy", "10.0.0.1:80", 40),
    route("idle", 0),
  ];
  const { nodes, links, rows, omitted } = layoutFlow(
    flowGroups(items, [pool("busy", "a", "b"), pool("idle", "b")], metric),
    metric,
  );
  expect(nodes.map(({ column, row }) => [column, row])).toEqual([
    [0, 0],
    [0, 1],
    [1, 0.5],
    [2, 0.5],
    [1, 2],
    [0, 3],
  ]);
  expect(links.map(({ value }) => value)).toEqual([30, 10, 40, 0]);
  expect([rows, omitted]).toEqual([4, 0]);
});

it("puts every failing route before the healthy ones, and draws a listener's routes together", () => {
  const items = [
    listener("a", 1),
    listener("b", 1),
    route("quiet", 1),
    route("busy", 100),
    route("failing-a", 0.1, 0.1),
    route("failing-b", 0.1, 0.1),
  ];
  const groups = flowGroups(
    items,
    [pool("quiet", "a"), pool("busy", "a"), pool("failing-a", "a"), pool("failing-b", "b")],
    metric,
  );
  expect(groups.map(({ head }) => head.spec?.route)).toEqual(["failing-a", "failing-b", "busy", "quiet"]);
  expect(layoutFlow(groups, metric).nodes.flatMap(({ stats }) => stats.spec?.route ?? [])).toEqual([
    "failing-a",
    "busy",
    "quiet",
    "failing-b",
  ]);
});

it("finds a route by its listener's address or by an endpoint", () => {
  const groups = flowGroups(
    [listener("a", 1), route("web", 1), endpoint("web", "10.0.0.1:80", 1)],
    [pool("web", "a")],
    metric,
  );
  const texts = groups.map((group) => searchText(group, (key) => (key === "shop/edge/a" ? "192.0.2.1:443" : key)));
  expect(texts).toEqual([expect.stringMatching(/web.*192\.0\.2\.1:443.*10\.0\.0\.1:80/)]);
});

it("counts the endpoints that it omits", () => {
  const endpoints = Array.from({ length: MAX_PER_ROUTE + 3 }, (_, index) =>
    endpoint("web", `10.0.0.${index}:80`, index),
  );
  expect(layoutFlow(flowGroups([route("web", 1), ...endpoints], [], metric), metric)).toMatchObject({
    rows: MAX_PER_ROUTE,
    omitted: 3,
  });
});
