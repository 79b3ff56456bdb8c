import { describe, expect, it } from "vitest";
import type { TrafficStats } from "../api/types";
import { closedSelector } from "./closed-filter";
import { byValue, chartData, groupByRoute, nameOf, problemsFirst, sessionsBehind, isSlow } from "./stats-table";

function stats(
  route: string,
  { endpoint = "", protocol = "TCP", state = "Up", recent = 0, errors = 0 } = {},
): TrafficStats {
  const spec = { scope: endpoint ? "Endpoint" : "Route", route, protocol, ...(endpoint ? { endpoint } : {}) };
  return { spec, status: { state, total: { errors }, history: { errors: [recent, 0] } } } as unknown as TrafficStats;
}

describe("the statistics table", () => {
  it("lists current problems before old errors", () => {
    const all = [
      stats("a/old", { errors: 900 }),
      stats("a/idle", { state: "Inactive" }),
      stats("a/few", { recent: 1 }),
      stats("a/many", { recent: 9 }),
      stats("a/half", { state: "Degraded" }),
      stats("a/off", { state: "Down" }),
    ];
    expect(groupByRoute(all, problemsFirst).map(({ route }) => nameOf(route))).toEqual([
      "a/off",
      "a/half",
      "a/many",
      "a/few",
      "a/idle",
      "a/old",
    ]);
  });

  it("keeps endpoints under the route of their protocol, and finds a route by its endpoint", () => {
    const all = [
      stats("a/dns"),
      stats("a/dns", { protocol: "UDP", errors: 5 }),
      stats("a/dns", { endpoint: "10.0.0.1:53" }),
      stats("a/dns", { endpoint: "10.0.0.2:53", errors: 2 }),
      stats("a/dns", { protocol: "UDP", endpoint: "10.0.0.3:53" }),
    ];
    const endpoints = (search: string) =>
      groupByRoute(
        all,
        byValue((total) => total.errors),
        search,
      ).map((route) => route.endpoints.map(nameOf));
    expect(endpoints("")).toEqual([["10.0.0.3:53"], ["10.0.0.2:53", "10.0.0.1:53"]]);
    expect(endpoints("0.0.3")).toEqual([["10.0.0.3:53"]]);
  });

  it("selects the sessions behind a counter", () => {
    const endpoint = stats("a/db", { endpoint: "10.0.0.1:80" });
    const route = "spec.route=a/db";
    expect(closedSelector(sessionsBehind(stats("a/db"), "errors"))).toBe(
      `${route},spec.protocol=TCP,status.error=true`,
    );
    expect(closedSelector(sessionsBehind(endpoint, "errors"))).toBe(
      `${route},status.failedEndpoints=10.0.0.1:80,spec.protocol=TCP`,
    );
    expect(closedSelector(sessionsBehind(endpoint, "resets"))).toBe(
      `${route},spec.endpoint=10.0.0.1:80,spec.protocol=TCP,status.outcome=Reset`,
    );
    expect(closedSelector({ reason: "a,b=c", client: " " })).toBe("status.closeReason=a\\,b\\=c");
  });

  it("charts counters as rates and gauges as they are", () => {
    const history = {
      end: "1970-01-01T00:01:40Z",
      stepSeconds: 10,
      sessions: [5, 20],
      activeSessions: [3, 4],
      errors: [],
      bytesFromClient: [],
      bytesFromEndpoint: [],
    };
    expect(chartData(history, ["sessions", "activeSessions"])).toEqual([
      [90, 100],
      [0.5, 2],
      [3, 4],
    ]);
    expect(chartData({ ...history, sessions: [0, 0], incompleteSteps: 1 }, ["sessions"])[1]).toEqual([null, 0]);
    expect(chartData(undefined, ["errors"])).toEqual([[], []]);
  });
});

describe("a slow endpoint", () => {
  it("is far slower than the median of the others", () => {
    expect([isSlow(90_000, [2_000]), isSlow(90_000, [2_000, 80_000, 3_000])]).toEqual([true, true]);
    expect([isSlow(900, [100]), isSlow(90_000, [40_000]), isSlow(90_000, [undefined]), isSlow(undefined, [1])]).toEqual(
      [false, false, false, false],
    );
  });
});
