import { expect, it } from "vitest";
import type { Backend, ExposedService } from "../api/types";
import { endpointsOf, serversEdit } from "./servers";

const metadata = { namespace: "shop", name: "db", resourceVersion: "7" };
const service = { kind: "ExposedService", metadata, spec: {} } as ExposedService;
const first = { ip: "::1", port: 80, weight: 2, zone: "a" };
const second = { hostname: "db", port: 80, server: "b", backup: true };
const backend = { kind: "Backend", metadata, spec: { endpoints: [first, second] } } as Backend;

it("leaves the text of a service's endpoints to the API, and names only what changes", () => {
  const weights = new Map([
    ["10.0.0.1", 9],
    ["v2=new", 1],
  ]);
  expect(serversEdit(service, { added: ["v2=new"], weights })).toEqual({
    namespace: "shop",
    name: "db",
    opened: service,
    patch: { addEndpoints: ["v2=new"], weights: { "10.0.0.1": 9, "v2=new": null } },
  });
});

it("changes the endpoints of a plain Backend, and keeps their other settings", () => {
  expect(endpointsOf(backend)).toEqual([
    { address: "[::1]:80", weight: 2 },
    { address: "db:80", server: "b", weight: 1, standby: true },
  ]);
  const change = { added: ["c=[::2]:81", "web.lan:82"], removed: ["db:80"], weights: new Map([["[::1]:80", 5]]) };
  expect(serversEdit(backend, change)).toHaveProperty("spec.endpoints", [
    { ...first, weight: 5 },
    { ip: "::2", port: 81, weight: 1, server: "c" },
    { hostname: "web.lan", port: 82, weight: 1 },
  ]);
  for (const text of ["10.0.0.2", "fe::1:80"]) expect(serversEdit(backend, { added: [text] })).toBeUndefined();
});
