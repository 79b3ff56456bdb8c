import { describe, expect, it } from "vitest";
import type { Event } from "../api/types";
import { highlights } from "./highlights";

const event = (minute: number, reason: string, name = "x", id = `${minute}`): Event =>
  ({
    metadata: { name: `${name}.${id}`, uid: `${name} ${id}` },
    involvedObject: { kind: "TCPRoute", namespace: "shop", name },
    reason,
    lastTimestamp: new Date(minute * 60_000).toISOString(),
  }) as unknown as Event;

const reasons = (events: Event[]) => events.map((one) => one.reason);

describe("what the first page tells", () => {
  it("has room for what became of nodes, however much else happens", () => {
    const noise = Array.from({ length: 100 }, (_, minute) => event(100 + minute, "SessionsClosed"));
    const told = highlights([event(1, "LeaderElected"), event(2, "NodeLost"), ...noise], 10);
    expect(told).toHaveLength(10);
    expect(reasons(told).filter((reason) => reason !== "SessionsClosed")).toEqual(["NodeLost", "LeaderElected"]);
    expect(told.some((one) => one.lastTimestamp === noise[99]?.lastTimestamp)).toBe(true);
  });

  it("leaves no room empty, and tells nothing twice", () => {
    const nodes = Array.from({ length: 8 }, (_, minute) => event(minute, "NodeLive"));
    expect(highlights([...nodes, event(9, "DrainBegan")], 6)).toHaveLength(6);
    expect(highlights(nodes, 10)).toHaveLength(8);
  });

  it("has one line for each generation", () => {
    const active = (name: string, generation: number) => event(generation, "TablesActive", name, `active-tcproute-${generation}`);
    const told = highlights([active("web", 12), active("mail", 12), active("web", 13), ...["a", "b", "c", "d"].map((name) => active(name, 14))], 40);
    const routes = ["shop/a, shop/b, shop/c and others", "shop/web", "shop/web and shop/mail"];
    expect(told.map((one) => one.message)).toEqual(routes.map((names) => `all nodes now balance ${names} over the new endpoints or weights`));
  });
});
