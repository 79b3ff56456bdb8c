import { describe, expect, it } from "vitest";
import type { Condition, Pool } from "../api/types";
import { SURVIVES_NODE_LOSS, routeSurvival } from "./survival";

const pool = (spec: object): Pool => ({ spec, status: { endpoints: [{ endpoint: "10.0.0.1:80" }] } }) as Pool;
const condition = (status: string, reason: string): Condition[] => [
  { type: SURVIVES_NODE_LOSS, status, reason, message: "why" } as Condition,
];

describe("routeSurvival", () => {
  it("follows the condition", () => {
    const auto = pool({ forwarding: { mode: "Auto" } });
    expect(routeSurvival(condition("True", "NAT"), auto)).toMatchObject({ survives: true, reason: "NAT" });
    expect(routeSurvival(condition("False", "Proxy"), auto)).toEqual({
      survives: false,
      reason: "Proxy",
      message: "why",
      isIntended: false,
    });
    expect(routeSurvival(condition("Unknown", "Pending"), auto)).toMatchObject({
      survives: undefined,
      reason: "Pending",
    });
  });

  it("finds the sessions that are an exception by reason and type", () => {
    const proxied = { type: "guideway.dev/ProxiedConnections", status: "True", message: "2 open" } as Condition;
    const cases = [condition("True", "NAT"), condition("True", "Partial"), [...condition("True", "NAT"), proxied]];
    expect(cases.map((conditions) => routeSurvival(conditions, undefined)?.exception)).toEqual([
      undefined,
      "why",
      "2 open",
    ]);
  });

  it("takes a route without the condition for proxied only if its pool is", () => {
    expect(routeSurvival([], pool({}))).toMatchObject({ survives: false, reason: "Proxy", isIntended: true });
    expect(routeSurvival([], pool({ forwarding: { mode: "NAT" } }))).toBeUndefined();
    expect(routeSurvival([], undefined)).toBeUndefined();
  });
});
