import { describe, expect, it } from "vitest";
import { CHECKS, type ExposeForm, emptyForm, exposeCommand, formOf, hasAclRules, specOf } from "./expose-form";

const form = (fields: Partial<ExposeForm>): ExposeForm => ({ ...emptyForm("shop"), name: "db", ...fields });

describe("the Expose form", () => {
  it("sends only the fields that are filled in, so that an update keeps the others", () => {
    expect(specOf(form({ endpoints: "10.0.0.1:80, [::1]:81\ndb.lan\n" }))).toEqual({
      endpoints: ["10.0.0.1:80", "[::1]:81", "db.lan"],
    });
    expect(specOf(form({ ports: "500, x", check: "HTTP", argument: "/Up" }))).toEqual({
      ports: [500, "x"],
      check: "http:/Up",
    });
  });

  it("does not send the fields that it hides", () => {
    const udp = form({
      protocol: "UDP",
      ports: "53,54",
      hostnames: "a.example",
      check: "NTP",
      argument: "x",
      affinityGroup: "example!",
    });
    expect(exposeCommand(udp)).toBe("guideway expose db -n shop --port 53,54 --udp --check ntp");
  });

  it("resets a loaded setting that is cleared", () => {
    const loaded = formOf({
      metadata: { name: "db", namespace: "shop" },
      spec: {
        ports: [80],
        protocol: "TCP",
        endpoints: ["a:80"],
        check: "dns:a.example",
        affinity: true,
        idleTimeout: "5m",
      },
      status: { addresses: [], affinity: true },
    });
    expect(specOf(loaded, loaded)).toEqual({});
    const edited: ExposeForm = { ...loaded, ports: "", standby: "b:80", affinity: "", idleTimeout: " " };
    expect(specOf(edited, loaded)).toEqual({ standby: ["b:80"], reset: ["affinity"], idleTimeout: null });
    expect(exposeCommand(edited, loaded)).toBe(
      "guideway expose db -n shop --standby b:80 --reset affinity,idle-timeout",
    );
  });

  it("knows whether the service would have ACL rules", () => {
    const kept = { metadata: {}, spec: { clientPolicy: { authorization: {} } } };
    expect(hasAclRules(form({ clientPolicy: "authorization: {}" }))).toBe(true);
    expect(hasAclRules(form({ clientPolicy: "udp: {}" }))).toBe(false);
    expect(hasAclRules(form({ clientPolicy: "udp: {}" }), kept)).toBe(true);
    expect(hasAclRules(form({ clientPolicy: "authorization: null" }), kept)).toBe(false);
  });

  it("offers every check of the table of fields", () => {
    expect(CHECKS).toEqual(expect.arrayContaining(["Galera", "NTP", "GRPC"]));
  });
});
