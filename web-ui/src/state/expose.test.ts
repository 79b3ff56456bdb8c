import { describe, expect, it } from "vitest";
import { rejection } from "./expose";
import { type ExposeForm, emptyForm, exposeCommand, manifests, validate } from "./expose-form";

const form = (fields: Partial<ExposeForm>): ExposeForm => ({ ...emptyForm("shop"), name: "db", port: "5432", endpoints: "10.0.0.1:5432", ...fields });

describe("the Expose form", () => {
  it("takes addresses and hostnames as endpoints", () => {
    const valid = form({ endpoints: "10.0.0.1:80, [::1]:81\ndb.lan:82\n" });
    expect(validate(valid)).toEqual({});
    expect(manifests(valid)[0]).toMatchObject({ spec: { endpoints: [{ ip: "10.0.0.1", port: 80 }, { ip: "::1", port: 81 }, { hostname: "db.lan", port: 82 }] } });
  });

  it.each(["", "db", ":80", "db:0", "db:65536", "10.0.0.256:80", "10.0.0.1.:80", "10.0.0:80", "fe::1:80", "[db]:80"])("rejects the endpoint %j", (endpoints) => {
    expect(Object.keys(validate(form({ endpoints })))).toEqual(["endpoints"]);
  });

  it("names each invalid field", () => {
    expect(Object.keys(validate(form({ name: "Db", port: "1e3", protocol: "TLS", check: "HTTP", path: "x" })))).toEqual(["name", "port", "hostnames", "path"]);
  });

  it("does not use the fields that it hides", () => {
    const udp = form({ protocol: "UDP", hostnames: "a.example", path: "x", zone: "example" });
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
