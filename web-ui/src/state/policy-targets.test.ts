import { expect, it } from "vitest";
import { type Configured, describe, editOf, targetsOf } from "./policy-targets";

const object = (kind: string, name: string, spec: Configured["spec"], creationTimestamp = "2"): Configured => ({
  kind,
  metadata: { name, namespace: "shop", creationTimestamp },
  spec,
});
const ref = (kind: string, name: string, sectionName?: string) => ({ kind, namespace: "shop", name, sectionName });
const gateway = object("Gateway", "edge", { listeners: [{ name: "sql" }] });
const route = object("TCPRoute", "db", { rules: [{ backendRefs: [ref("Backend", "db")] }] });
const backend = object("Backend", "db", {});
const acl = object(
  "ClientTrafficPolicy",
  "edge-sql",
  { targetRefs: [ref("Gateway", "edge")], authorization: { defaultAction: "Deny" } },
  "1",
);

it("edits the policy that has the form's settings, and otherwise the oldest", () => {
  const limit = object("ClientTrafficPolicy", "limit", { targetRefs: [ref("Gateway", "edge")], connection: {} });
  const plain = object("ClientTrafficPolicy", "plain", { targetRefs: [ref("Gateway", "edge")] });
  const edited = (all: Configured[]) => editOf("limits", ref("Gateway", "edge"), [gateway, ...all])?.object;
  expect([edited([limit, acl]), edited([plain, acl])]).toEqual([limit, acl]);
});

it("leaves a Gateway's ACL out of a listener's new policy, which gets an unused name", () => {
  const created = editOf("limits", ref("Gateway", "edge", "sql"), [gateway, acl])?.object;
  expect(created).toMatchObject({ metadata: { name: "edge-sql-2" }, spec: { targetRefs: [{ sectionName: "sql" }] } });
  expect(created?.spec.authorization).toBeUndefined();
});

it("edits the health check that is in force", () => {
  const policy = (kind: string) =>
    object("BackendTrafficPolicy", "db", { targetRefs: [ref(kind, "db")], healthCheck: {} });
  expect(targetsOf("health", [route, backend, object("Backend", "other", {})], route).map(describe)).toEqual([
    "Backend shop/db",
    "TCPRoute shop/db",
  ]);
  expect(targetsOf("health", [route, backend, policy("TCPRoute")], route).map(describe)).toEqual(["TCPRoute shop/db"]);
  expect(editOf("health", ref("Backend", "db"), [route, backend])?.object).toBe(backend);
  expect(editOf("health", ref("Backend", "db"), [route, backend, policy("Backend")])?.object).toEqual(
    policy("Backend"),
  );
});
