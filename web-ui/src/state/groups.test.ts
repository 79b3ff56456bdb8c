import { describe, expect, it } from "vitest";
import type { SessionGroup } from "../api/types";
import { count } from "./format";
import { byThroughput, groupsCommand, merged, told } from "./groups";

const group = (namespace: string, node: string | undefined, sessions: number, rate: number): SessionGroup => ({
  metadata: { namespace, uid: `sessiongroup-${namespace}/${node ?? ""}` } as SessionGroup["metadata"] & object,
  spec: node ? { node } : {},
  status: { sessions, bytesFromClient: 10 * rate, bytesFromEndpoint: rate, rates: { bytesFromClient: rate, bytesFromEndpoint: 1 } },
});

describe("groups of sessions", () => {
  it("are one for each value, and the busiest come first", () => {
    const all = byThroughput(merged([group("a", "node-1", 1, 50), group("a", "node-2", 2, 40), group("b", "node-2", 3, 30), group("b", undefined, 4, 1)], "node"));
    expect(all.map(({ spec, status }) => [spec?.node, status?.sessions])).toEqual([["node-2", 5], ["node-1", 1], [undefined, 4]]);
    expect(all[0]?.status).toEqual({ sessions: 5, bytesFromClient: 700, bytesFromEndpoint: 70, rates: { bytesFromClient: 70, bytesFromEndpoint: 2 } });
  });

  it("say nothing of what is not known", () => {
    const whole = { warnings: [] };
    const partial = { warnings: ["no answer from node-2"] };
    expect([told(0, undefined, count), told(0, whole, count), told(0, partial, count), told(7, partial, count)]).toEqual(["–", "0", "–", "≥ 7"]);
  });

  it("are what the command asks for", () => {
    expect(groupsCommand("client", "sessions", undefined)).toBe("kubectl get --raw '/apis/guideway.dev/v1alpha1/sessiongroups?groupBy=client&rankBy=sessions&acrossNamespaces=true'");
    const selected = groupsCommand("node", "throughput", "shop", "spec.client=10.0.0.0/8,spec.sni=it's");
    expect(selected).toContain("/namespaces/shop/sessiongroups?groupBy=node&rankBy=throughput&acrossNamespaces=true&fieldSelector=spec.client%3D10.0.0.0%2F8%2Cspec.sni%3Dit%27s'");
  });
});
