import { beforeEach, describe, expect, it, vi } from "vitest";
import type { Thing } from "../api/types";
import { PartlyApplied, apply, attempt, openToEdit, parse } from "./manifests";
import { resources } from "../api/resources";

interface Asked {
  method: string;
  path: string;
  body: { metadata: { resourceVersion?: string; annotations?: Record<string, string> }; spec: { objects: Thing[]; listeners: object[] } };
}

const GATEWAYS = "/apis/gateway.networking.k8s.io/v1/namespaces/shop/gateways/edge";
const SETS = "/apis/guideway.dev/v1alpha1/namespaces/default/changesets";

/** What is stored, by its path. */
const stored = new Map<string, Thing>();
const asked: Asked[] = [];
/** What the server says to a write instead of doing it, by the path. */
const refusals = new Map<string, { code: number; message: string }>();

/** Happens once somebody has read an object. */
let afterwards: () => void = () => undefined;

const answer = (status: number, body: object) => ({ ok: status < 300, status, headers: new Headers(), json: () => Promise.resolve(body) });

function serve(url: string, { method = "GET", body }: { method?: string; body?: string } = {}) {
  const path = url.split("?")[0] ?? "";
  const found = stored.get(path);
  if (method === "GET") {
    afterwards();
    return found ? answer(200, found) : answer(404, { kind: "Status", message: "not found" });
  }
  const sent = JSON.parse(body ?? "{}") as Asked["body"];
  asked.push({ method: url.includes("dryRun=All") ? `try ${method}` : method, path, body: sent });
  const refusal = refusals.get(path);
  if (refusal) return answer(refusal.code, { kind: "Status", ...refusal });
  if (method === "PUT" && sent.metadata.resourceVersion !== found?.metadata?.resourceVersion) return answer(409, { kind: "Status", message: "it has changed" });
  return method === "PUT" ? answer(200, sent) : answer(201, { status: { objects: sent.spec.objects.map((object) => ({ object })) } });
}

const gateway = (version: string, ...ports: number[]): Thing => ({
  apiVersion: "gateway.networking.k8s.io/v1",
  kind: "Gateway",
  metadata: { name: "edge", namespace: "shop", resourceVersion: version },
  ...{ spec: { listeners: ports.map((port) => ({ name: `port-${port}`, port })) } },
});
const edit = () => openToEdit(resources.gateway, "edge", "shop");
const { signal } = new AbortController();

beforeEach(() => {
  stored.clear();
  refusals.clear();
  asked.length = 0;
  afterwards = () => undefined;
  vi.stubGlobal("location", { host: "node" });
  vi.stubGlobal("fetch", (url: string, init: { method?: string; body?: string }) => Promise.resolve(serve(url, init)));
});

describe("manifests", () => {
  const text = `apiVersion: v1
kind: Namespace
metadata: {name: new}
---
apiVersion: guideway.dev/v1alpha1
kind: Backend
metadata: {name: web, namespace: new}
`;

  it("are tried together, so that one may need another", async () => {
    const { all } = await attempt(parse(text, "default").parts, "default", undefined, signal);
    expect(all.map((one) => [one.part.key, one.is])).toEqual([["Namespace new", "new"], ["Backend new/web", "new"]]);
    expect(asked.map((one) => [one.method, one.path, one.body.spec.objects.length])).toEqual([["try POST", SETS, 2]]);
  });

  it("have their names in the request, for the server's errors", async () => {
    await attempt(parse(text, "default").parts, "default", undefined, signal);
    expect(JSON.parse(asked[0]?.body.metadata.annotations?.["guideway.dev/object-names"] ?? "")).toEqual(["Namespace new", "Backend new/web"]);
  });
});

describe("an object that was opened", () => {
  it("loses what was taken out of it", async () => {
    stored.set(GATEWAYS, gateway("7", 80, 81));
    const opened = await edit();
    const { parts } = parse(opened.text.replace(/ +- name: port-81\n +port: 81/, ""), "default");
    const { all } = await attempt(parts, "default", opened, signal);
    expect(all.map((one) => one.is)).toEqual(["changed"]);
    const after = await apply(parts, "default", opened);
    expect(asked.map((one) => [one.method, one.path, one.body.metadata.resourceVersion])).toEqual([["try PUT", GATEWAYS, "7"], ["PUT", GATEWAYS, "7"]]);
    expect(asked[1]?.body.spec.listeners).toEqual([{ name: "port-80", port: 80 }]);
    expect(after.opened?.text).not.toContain("port-81");
  });

  it("is written over a newer status, and never over what somebody else wrote", async () => {
    stored.set(GATEWAYS, gateway("7", 80));
    const opened = await edit();
    const { parts } = parse(opened.text.replaceAll("80", "82"), "default");
    afterwards = () => stored.set(GATEWAYS, { ...gateway("8", 80), ...{ status: {} } });
    await apply(parts, "default", opened);
    afterwards = () => undefined;
    stored.set(GATEWAYS, gateway("9", 80, 443));
    await expect(apply(parts, "default", opened)).rejects.toThrow("it has changed");
    expect(asked.map((one) => one.body.metadata.resourceVersion)).toEqual(["7", "8", "7"]);
  });

  it("says what was applied without it", async () => {
    stored.set(GATEWAYS, gateway("7", 80));
    const opened = await edit();
    refusals.set(GATEWAYS, { code: 422, message: "no such port" });
    const { parts } = parse(`${opened.text.replaceAll("80", "82")}\n---\napiVersion: v1\nkind: Namespace\nmetadata: {name: new}\n`, "default");
    const applied = apply(parts, "default", opened);
    await expect(applied).rejects.toThrow(PartlyApplied);
    await expect(applied).rejects.toThrow("Namespace new applied; Gateway shop/edge failed: no such port");
  });
});
