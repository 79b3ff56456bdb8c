import { expect, it } from "vitest";
import type { Gateway } from "../api/types";
import { listenerLabels } from "./listeners";
import { topology } from "./topology";

const gateway = (name: string, addresses: string[], listener: object) =>
  ({
    metadata: { namespace: "default", name },
    spec: { listeners: [{ name: "main", ...listener }] },
    status: { addresses: addresses.map((value) => ({ value })) },
  }) as Gateway;

const gateways = [
  gateway("web", ["192.0.2.1"], { protocol: "TLS", port: 443, hostname: "a.example" }),
  gateway("dns", ["2001:db8::1", "192.0.2.2"], { protocol: "UDP", port: 53 }),
];

it.each([
  ["default/web/main", "192.0.2.1:443 TLS a.example"],
  ["default/dns/main", "[2001:db8::1]:53 +1 UDP"],
  ["default/*/*:443", "192.0.2.1:443, unmatched SNI"],
  ["default/*/*:8443", "port 8443, unmatched SNI"],
  ["other/hidden/main", "other/hidden/main"],
])("labels %s", (key, label) => {
  expect(listenerLabels(topology({ gateways, listenerSets: [], routes: [], pools: [] }).gateways)(key)).toBe(label);
});
