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

function objectOf(...selection: Parameters<typeof editOf>): Configured | undefined {
  const edit = editOf(...selection);
  return edit && "object" in edit ? edit.object : undefined;
}

it("edits the policy that has the form's settings, and otherwise the oldest", () => {
  const limit = object("ClientTrafficPolicy", "limit", { targetRefs: [ref("Gateway", "edge")], connection: {} });
  const plain = object("ClientTrafficPolicy", "plain", { targetRefs: [ref("Gateway", "edge")] });
  const edited = (all: Configured[]) => objectOf("limits", ref("Gateway", "edge"), [gateway, ...all]);
  expect([edited([limit, acl]), edited([plain, acl])]).toEqual([limit, acl]);
});

it("leaves a Gateway's ACL out of a listener's new policy, which gets an unused name", () => {
  const created = objectOf("limits", ref("Gateway", "edge", "sql"), [gateway, acl]);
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
  expect(objectOf("health", ref("Backend", "db"), [route, backend])).toBe(backend);
  expect(objectOf("health", ref("Backend", "db"), [route, backend, policy("Backend")])).toEqual(policy("Backend"));
});

const part = (plain: Configured): Configured => ({
  ...plain,
  metadata: {
    ...plain.metadata,
    ownerReferences: [{ apiVersion: "guideway.dev/v1alpha1", kind: "ExposedService", name: "db" }],
  },
});

it("edits the service in place of its parts", () => {
  const service = { service: { namespace: "shop", name: "db" }, notes: [] };
  const parts = [gateway, route, backend].map(part);
  expect(editOf("standby", ref("Backend", "db"), parts)).toEqual(service);
  expect(editOf("forwarding", ref("TCPRoute", "db"), parts)).toEqual(service);
  expect(editOf("acl", ref("Gateway", "edge"), [...parts, part(acl)])).toEqual(service);
  expect(editOf("limits", ref("Gateway", "edge"), [...parts, acl])).toEqual(service);
});

it("edits a plain policy of a part if that has the form's settings, or is for one listener", () => {
  expect(objectOf("acl", ref("Gateway", "edge"), [part(gateway), acl])).toBe(acl);
  expect(objectOf("acl", ref("Gateway", "edge", "sql"), [part(gateway)])?.metadata?.name).toBe("edge-sql");
});

it("takes an object with only the label of a service for a plain one", () => {
  const labelled = { ...backend, metadata: { ...backend.metadata, labels: { "guideway.dev/expose": "db" } } };
  expect(objectOf("standby", ref("Backend", "db"), [labelled])).toBe(labelled);
});
