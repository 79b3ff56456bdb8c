import { describe, expect, it } from "vitest";
import { rejection } from "./expose";
import { type ExposeForm, emptyForm, exposeCommand, validate } from "./expose-form";
import { manifests } from "./expose-objects";

const form = (fields: Partial<ExposeForm>): ExposeForm => ({ ...emptyForm("shop"), name: "db", ports: "5432", endpoints: "10.0.0.1:5432", ...fields });

describe("the Expose form", () => {
  it("takes addresses and hostnames as endpoints", () => {
    const valid = form({ endpoints: "10.0.0.1:80, [::1]:81\ndb.lan:82\n" });
    expect(validate(valid)).toEqual({});
    expect(manifests(valid)[0]).toMatchObject({ spec: { endpoints: [{ ip: "10.0.0.1", port: 80 }, { ip: "::1", port: 81 }, { hostname: "db.lan", port: 82 }] } });
  });

  it.each(["", "10.0.0", ":80", "db:0", "db:65536", "10.0.0.256:80", "10.0.0.1.:80", "10.0.0:80", "[db]:80"])("rejects the endpoint %j", (endpoints) => {
    expect(Object.keys(validate(form({ endpoints })))).toEqual(["endpoints"]);
  });

  it("gives a host without a port each of the service's ports, through one route for each", () => {
    const valid = form({ ports: "500, 4500", endpoints: "10.0.0.1 fe::1:80", standby: "[::1]", affinity: "ClientIP" });
    expect(validate(valid)).toEqual({});
    const endpoints = [{ ip: "10.0.0.1" }, { ip: "fe::1:80" }, { ip: "::1", backup: true }].flatMap((host) => [500, 4500].map((port) => ({ ...host, port })));
    const route = (name: string, port: number) => ({ metadata: { name }, spec: { parentRefs: [{ name: "db", port }], rules: [{ backendRefs: [{ name: "db", port }] }] } });
    const policy = { targetRefs: [{ name: "db" }, { name: "db-4500" }], affinity: { clientIP: { group: "db" } } };
    expect(manifests(valid)).toMatchObject([{ spec: { endpoints } }, { spec: { listeners: [{ name: "tcp" }, { name: "tcp-4500" }] } }, route("db", 500), route("db-4500", 4500), { spec: policy }]);
  });

  it("has one route for several ports if the endpoints have their own", () => {
    expect(manifests(form({ ports: "80,8080" })).map(({ kind }) => kind)).toEqual(["Backend", "Gateway", "TCPRoute"]);
  });

  it.each<[string, Partial<ExposeForm>]>([
    ["ports", { ports: "" }],
    ["ports", { ports: "80,080" }],
    ["ports", { ports: Array.from({ length: 17 }, (_, index) => index + 1).join() }],
    ["ports", { ports: "443,8443", protocol: "TLS", hostnames: "a.example" }],
    ["endpoints", { ports: "80,81", endpoints: "a b:80" }],
    ["standby", { ports: "80,81", endpoints: "a", standby: "b:80" }],
    ["affinityGroup", { affinity: "ClientIP", affinityGroup: "VPN" }],
    ["idleTimeout", { idleTimeout: "30" }],
    ["idleTimeout", { idleTimeout: "0s" }],
  ])("rejects %s in %j", (field, fields) => {
    expect(Object.keys(validate(form(fields)))).toEqual([field]);
  });

  it("resets the settings that an update leaves empty", () => {
    expect(exposeCommand(form({ affinity: "ClientIP" }), false, true)).toMatch(/ --affinity --reset standby,address,check,forwarding,affinity-group,idle-timeout$/);
  });

  it("names each invalid field", () => {
    expect(Object.keys(validate(form({ name: "Db", ports: "1e3", protocol: "TLS", check: "HTTP", path: "x" })))).toEqual(["name", "ports", "hostnames", "path"]);
  });

  it("does not use the fields that it hides", () => {
    const udp = form({ protocol: "UDP", hostnames: "a.example", path: "x", zone: "example", affinityGroup: "example!" });
    expect(validate(udp)).toEqual({});
    expect(JSON.stringify(manifests(udp))).not.toContain("example");
    expect(exposeCommand(udp, false)).toBe("guideway expose db -n shop --port 5432 --to 10.0.0.1:5432 --udp");
  });

  it("reports a listener's rejection before its Gateway's", () => {
    const refused = (message: string) => ({ conditions: [{ type: "Accepted", status: "False", message }] });
    expect(rejection({ status: { ...refused("invalid listeners"), listeners: [refused("port taken")] } })).toBe("port taken");
    expect(rejection({ status: { conditions: [{ type: "Programmed", status: "False", reason: "Pending" }] } })).toBeUndefined();
  });
});
