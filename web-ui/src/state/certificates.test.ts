import { expect, it } from "vitest";
import type { Certificate, Gateway } from "../api/types";
import { usersBySecret, validity } from "./certificates";

it("classifies a certificate by its expiry", () => {
  const state = (status: object) => validity({ status } as Certificate, Date.parse("2030-01-02T00:00:00Z")).state;
  expect(["2030-01-01", "2030-01-31", "2030-02-02"].map((day) => state({ notAfter: `${day}T00:00:00Z` }))).toEqual([
    "expired",
    "expiring",
    "valid",
  ]);
  expect([state({ error: "no key" }), state({})]).toEqual(["invalid", "unknown"]);
});

it("finds the users of a Secret, also across namespaces", () => {
  const spec = {
    listeners: [{ name: "tls", tls: { certificateRefs: [{ name: "web", namespace: "certs" }] } }],
    tls: { backend: { clientCertificateRef: { name: "client" } } },
  };
  const gateway = { metadata: { namespace: "shop", name: "edge" }, spec } as Gateway;
  expect(Object.fromEntries(usersBySecret([gateway], []))).toEqual({
    "certs/web": ["shop/edge, listener tls"],
    "shop/client": ["shop/edge, client certificate"],
  });
});
