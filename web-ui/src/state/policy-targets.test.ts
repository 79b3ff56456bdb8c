import { expect, it } from "vitest";
import { type Configured, describe, editOf, targetsOf } from "./policy-targets";

const object = (kind: string, name: string, spec: Configured["spec"], creationTimestamp = "2"): Configured => ({ kind, metadata: { name, namespace: "shop", creationTimestamp }, spec });
const ref = (kind: string, name: string, sectionName?: string) => ({ kind, namespace: "shop", name, sectionName });
const gateway = object("Gateway", "edge", { listeners: [{ name: "sql" }] });
const route = object("TCPRoute", "db", { rules: [{ backendRefs: [ref("Backend", "db")] }] });
const backend = object("Backend", "db", {});
const acl = object("ClientTrafficPolicy", "edge-sql", { targetRefs: [ref("Gateway", "edge")], authorization: { defaultAction: "Deny" } }, "1");

it("edits the oldest policy of a target, and names the more specific ones", () => {
  const newer = object("ClientTrafficPolicy", "newer", { targetRefs: [ref("Gateway", "edge"), ref("Gateway", "edge", "sql")] });
  expect(editOf("limits", ref("Gateway", "edge"), [gateway, newer, acl])).toMatchObject({ object: acl, notes: [expect.stringContaining("no effect on Gateway shop/edge/sql")] });
});

it("keeps a Gateway's ACL in a listener's new policy, under an unused name", () => {
  const created = editOf("limits", ref("Gateway", "edge", "sql"), [gateway, acl])?.object;
  expect(created).toMatchObject({ metadata: { name: "edge-sql-2" }, spec: { authorization: { defaultAction: "Deny" }, targetRefs: [{ sectionName: "sql" }] } });
});

it("edits the health check that is in force", () => {
  const policy = (kind: string) => object("BackendTrafficPolicy", "db", { targetRefs: [ref(kind, "db")], healthCheck: {} });
  expect(targetsOf("health", [route, backend, object("Backend", "other", {})], route).map(describe)).toEqual(["Backend shop/db", "TCPRoute shop/db"]);
  expect(targetsOf("health", [route, backend, policy("TCPRoute")], route).map(describe)).toEqual(["TCPRoute shop/db"]);
  expect(editOf("health", ref("Backend", "db"), [route, backend])?.object).toBe(backend);
  expect(editOf("health", ref("Backend", "db"), [route, backend, policy("Backend")])?.object).toEqual(policy("Backend"));
});
