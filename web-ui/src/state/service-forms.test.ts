import { describe, expect, it } from "vitest";
import type { ExposedService } from "../api/types";
import type { FormName } from "./policy-forms";
import { SERVICE_FORMS } from "./service-forms";
import { type Spec, type Values, readFields, writeFields } from "./spec-fields";

function patch(form: FormName, spec: Spec, typed: Values): Spec {
  const service = { spec, status: { check: "tcp" } } as ExposedService;
  const { fields, settingsOf, patchOf } = SERVICE_FORMS[form];
  const values = { ...readFields(fields, settingsOf(service)), ...typed };
  return patchOf(service, writeFields(fields, settingsOf(service), values).spec);
}

const rule = (action: string, cidr: string, name?: string) => ({ name, action, principal: { clientCIDRs: [cidr] } });
const rules = [rule("Deny", "10.0.0.9"), rule("Allow", "10.0.0.0/24")];
const refined = (active: object) => ({ healthCheck: { active } });

it.each(Object.keys(SERVICE_FORMS) as FormName[])("an untouched form changes nothing: %s", (form) => {
  for (const spec of [
    { endpoints: ["a", "b=c:1"] },
    { allow: ["any"], deny: ["10.0.0.9"], check: "https:/up", checkInterval: "3s" },
    { clientPolicy: { authorization: { rules } }, backend: refined({ type: "HTTP", tls: {} }) },
  ])
    expect(patch(form, spec, {})).toEqual({});
});

describe("the ACL form", () => {
  it("writes allow and deny where they can say it", () => {
    expect(patch("acl", {}, { "Default action": "Allow", "Denied clients": "::1" })).toEqual({ deny: ["::1"] });
    expect(patch("acl", { allow: ["any"] }, { "Denied clients": "::1" })).toEqual({ deny: ["::1"] });
    expect(patch("acl", { deny: ["::1"] }, { "Default action": "Deny", "Allowed clients": "::/8" })).toEqual({
      allow: ["::/8"],
    });
  });

  it("keeps a Deny rule when an address is added", () => {
    const spec = { clientPolicy: { authorization: { rules }, udp: { maxFlows: 5 } } };
    expect(patch("acl", spec, { "Allowed clients": "10.0.0.0/24 10.1.0.1" })).toEqual({
      allow: ["10.0.0.0/24", "10.1.0.1"],
      deny: ["10.0.0.9"],
      clientPolicy: { authorization: null },
    });
  });

  it("writes rules for names, for exceptions to Deny rules, and for long lists", () => {
    const named = { clientPolicy: { authorization: { rules: [rule("Allow", "::1", "office")] } } };
    expect(patch("acl", named, { "Allowed clients": "::1 ::2" })).toEqual({
      clientPolicy: { authorization: { rules: [rule("Allow", "::1", "office"), rule("Allow", "::2")] } },
    });
    expect(patch("acl", { allow: ["::1"], deny: ["::/8"] }, { "Default action": "Allow" })).toEqual({
      allow: null,
      deny: null,
      clientPolicy: { authorization: { defaultAction: "Allow", rules: [rule("Allow", "::1"), rule("Deny", "::/8")] } },
    });
    const many = Array.from({ length: 1001 }, (_, index) => `::${index}`).join(" ");
    expect(Object.keys(patch("acl", {}, { "Default action": "Deny", "Allowed clients": many }))).toEqual([
      "clientPolicy",
    ]);
  });

  it("removes an ACL with null", () => {
    expect(patch("acl", { allow: ["::1"], deny: ["::2"] }, { "Default action": "" })).toEqual({
      allow: null,
      deny: null,
    });
  });
});

describe("the Health check form", () => {
  it("writes a setting where it is stored, or else in the field that it has", () => {
    expect(patch("health", {}, { Interval: "3s", Timeout: "1s" })).toEqual({
      checkInterval: "3s",
      backend: refined({ timeout: "1s" }),
    });
    expect(patch("health", { backendPolicy: refined({ timeout: "1s" }) }, { Timeout: "2s" })).toEqual({
      backendPolicy: refined({ timeout: "2s" }),
    });
    expect(patch("health", { check: "http:/a" }, { Path: "/b" })).toEqual({ check: "http:/b" });
    expect(patch("health", { backend: refined({ type: "HTTP" }) }, { Path: "/b" })).toEqual({
      backend: refined({ http: { path: "/b" } }),
    });
  });

  it("repeats the settings that stay with another probe, and removes the others", () => {
    const overTls = { backend: refined({ tls: { hostname: "db" }, tcp: { send: { text: "x" } } }) };
    expect(patch("health", overTls, { "Active check": "Redis" })).toEqual({
      check: "redis",
      backend: refined({ tls: { hostname: "db" }, tcp: null }),
    });
    expect(patch("health", { check: "http:/up" }, { "Active check": "HTTPS" })).toEqual({ check: "https:/up" });
  });

  it("names a UDP probe in backend", () => {
    expect(patch("health", { check: "dns", checkInterval: "3s" }, { "Active check": "UDP", Request: "hi" })).toEqual({
      check: null,
      checkInterval: "3s",
      backend: refined({ type: "UDP", udp: { send: { type: "Text", text: "hi" } } }),
    });
  });

  it("turns the active and the passive check on and off independently", () => {
    const both = { backend: { healthCheck: { passive: {} } } };
    expect(patch("health", { check: "passive" }, { "Active check": "TCP" })).toEqual({ check: "tcp", ...both });
    expect(patch("health", both, { "Active check": "" })).toEqual({ check: "passive" });
    expect(patch("health", both, { "Active check": "", "Passive check": "" })).toEqual({
      check: "none",
      backend: null,
    });
  });
});

it("the other forms name only their own fields", () => {
  const spec = { endpoints: ["a", "b"], allow: ["any"], clientPolicy: { udp: { maxFlows: 5 } } };
  expect(patch("limits", spec, { "UDP flows per client": "2" })).toEqual({
    clientPolicy: { udp: { maxFlowsPerClient: 2 } },
  });
  expect(patch("forwarding", spec, { Mode: "NAT" })).toEqual({ forwarding: "NAT" });
  expect(
    patch("standby", spec, { "Primary endpoints": "a", "Standby endpoints": "b", "Standby mode": "First" }),
  ).toEqual({ endpoints: ["a"], standby: ["b"], backend: { standby: { mode: "First" } } });
});
