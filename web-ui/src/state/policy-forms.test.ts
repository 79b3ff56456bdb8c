import { expect, it } from "vitest";
import { FORMS, type FormName } from "./policy-forms";
import { type Spec, type Values, readFields, writeFields } from "./spec-fields";

const edit = (form: FormName, spec: Spec, typed: Values) =>
  writeFields(FORMS[form].fields, spec, { ...readFields(FORMS[form].fields, spec), ...typed });

it.each(Object.keys(FORMS) as FormName[])("an untouched form changes nothing: %s", (form) => {
  expect(edit(form, { other: {} }, {})).toEqual({ spec: { other: {} }, errors: {} });
});

it("drops only the settings of the previous probe type", () => {
  const spec = { healthCheck: { panicThreshold: 0, active: { type: "HTTP", interval: "1s", http: { path: "/up" } } } };
  expect(edit("health", spec, { "Active check": "Redis" }).spec).toEqual({
    healthCheck: { panicThreshold: 0, active: { type: "Redis", interval: "1s" } },
  });
});

it("removes a rate limit with its unit, and refuses what is not a number", () => {
  const spec = { connection: { rateLimit: { client: { connections: 5, unit: "Minute" } } } };
  expect(edit("limits", spec, { "Rate per client": "" }).spec).toEqual({});
  expect(edit("limits", spec, { "Rate per client": "1e3" }).errors).toHaveProperty("Rate per client");
});

it("sets the scope of connection limits", () => {
  const values = { "Connections per listener": "100", "Scope of the connection limits": "Cluster" };
  expect(edit("limits", {}, values).spec).toEqual({
    connection: { connectionLimit: { value: 100, scope: "Cluster" } },
  });
});

it("keeps CIDRs in their named rules", () => {
  const rule = (name: string | undefined, ...clientCIDRs: string[]) => ({
    name,
    action: "Allow",
    principal: { clientCIDRs },
  });
  const spec = { authorization: { rules: [rule("office", "10.0.0.1", "10.0.0.2"), rule("old", "10.0.0.3")] } };
  expect(edit("acl", spec, { "Allowed clients": "10.0.0.4, 10.0.0.1" }).spec).toEqual({
    authorization: { rules: [rule("office", "10.0.0.1"), rule(undefined, "10.0.0.4")] },
  });
});

it("keeps the weights of endpoints that swap roles", () => {
  const [one, other] = [
    { ip: "::1", port: 80, weight: 5 },
    { hostname: "db", port: 80, weight: 2 },
  ];
  const { spec } = edit(
    "standby",
    { endpoints: [one, { ...other, backup: true }] },
    { "Primary endpoints": "db:80", "Standby endpoints": "[::1]:80" },
  );
  expect(spec).toEqual({ endpoints: [other, { ...one, backup: true }] });
});
