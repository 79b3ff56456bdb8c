import { afterEach, describe, expect, it, vi } from "vitest";
import { collection, discover, path, resourceOf, resources } from "./resources";

describe("paths", () => {
  it("have group, version and namespace", () => {
    expect(collection(resources.session)).toBe("/apis/guideway.dev/v1alpha1/sessions");
    expect(collection(resources.session, "shop")).toBe("/apis/guideway.dev/v1alpha1/namespaces/shop/sessions");
    expect(collection(resources.namespace, "shop")).toBe("/api/v1/namespaces");
    expect(path(resources.tcpRoute, "a b", "shop")).toBe("/apis/gateway.networking.k8s.io/v1/namespaces/shop/tcproutes/a%20b");
  });

  it("lead from a manifest to its resource", () => {
    expect(resourceOf({ apiVersion: "gateway.networking.k8s.io/v1alpha2", kind: "TCPRoute" })).toBe(resources.tcpRoute);
    expect(resourceOf({ apiVersion: "v1", kind: "Service" })).toBe(resources.service);
    expect(resourceOf({ apiVersion: "apps/v1", kind: "Deployment" })).toBeUndefined();
  });

  afterEach(() => vi.unstubAllGlobals());

  it("are those that the API lets one patch", async () => {
    const served = (kind: string, verbs: string[]) => ({ resource: `${kind.toLowerCase()}s`, responseKind: { kind }, scope: "Cluster", verbs });
    const versions = [{ version: "v1alpha1", resources: [served("Session", ["list", "delete"]), served("OIDCProvider", ["patch"])] }];
    vi.stubGlobal("fetch", () => Promise.resolve(Response.json({ items: [{ metadata: { name: "guideway.dev" }, versions }] })));
    await discover();
    const found = ["Session", "OIDCProvider"].map((kind) => resourceOf({ apiVersion: "guideway.dev/v1alpha1", kind })?.plural);
    expect(found).toEqual([undefined, "oidcproviders"]);
  });
});
