import { describe, expect, it } from "vitest";
import { asNetwork, parseFilter } from "./session-filter";

describe("filters", () => {
  it.each([
    ["", "", true],
    ["10.0.0.7", "spec.client=10.0.0.7", true],
    ["10.0.0.7:4711", "address=10.0.0.7:4711", true],
    ["10.0.", "spec.client=10.0.0.0/16", true],
    ["client=10.0.0.0/8 node!=node-1", "spec.client=10.0.0.0/8,spec.node!=node-1", true],
    ["route=shop/web, age>5m", "spec.route=shop/web,age>5m", false],
    ["state=Established", "status.state=Established", false],
    ["why=pin", "status.choice.reason=pin", true],
  ])("%s", (text, fieldSelector, watchable) => expect(parseFilter(text)).toEqual({ fieldSelector, watchable }));

  it.each([
    ["shop", "route=shop"],
    ["colour=red", "use one of client"],
    ["age=5m", "compared with > or <"],
    ["node>1", "takes = or !="],
  ])("says what is wrong with %s", (text, fault) => expect(parseFilter(text).fault).toContain(fault));
});

describe("networks", () => {
  it.each([
    ["fd00::1", "fd00::1"],
    ["[fd00::1]:80", "[fd00::1]:80"],
    ["127.20", "127.20.0.0/16"],
    ["127.20.3.", "127.20.3.0/24"],
    ["300.1", undefined],
    ["7", undefined],
  ])("%s", (text, expected) => expect(asNetwork(text)).toBe(expected));
});

it("takes the table's label for how an endpoint was chosen, and the API's name", () => {
  expect(["why=hash", "why=table"].map((text) => parseFilter(text).fieldSelector)).toEqual(["status.choice.reason=table", "status.choice.reason=table"]);
});

describe("what a server has logged", () => {
  it("is compared with the client and the source", () => {
    const selectors = ["192.0.2.100:45349", ":45349", "[fd00::1]:45349", "fd00::1", "::1"].map((text) => parseFilter(text).fieldSelector);
    expect(selectors).toEqual(["address=192.0.2.100:45349", "address=:45349", "address=[fd00::1]:45349", "spec.client=fd00::1", "spec.client=::1"]);
    expect(parseFilter("survives=no port=5432")).toEqual({ fieldSelector: "status.survival.survives=false,spec.port=5432", watchable: false });
  });
});

it("takes values as the table shows them", () => {
  expect(parseFilter("bytes>1.5 KiB").fieldSelector).toBe(parseFilter("bytes>1536").fieldSelector);
  expect(parseFilter("bytes>1KiB").fieldSelector).toContain("1024");
});

it.each([
  ["web-1=10.0.0.11:80", "spec.endpoint=10.0.0.11:80"],
  ["db=[fd00::1]:5432", "spec.endpoint=[fd00::1]:5432"],
  ["endpoint=web-1=10.0.0.11:80", "spec.endpoint=10.0.0.11:80"],
  ["client=10.0.0.7:4711", "spec.client=10.0.0.7:4711"],
  ["shop/web TCP box-1", "spec.route=shop/web,spec.protocol=TCP,spec.node=box-1"],
  ["established round robin", "status.state=Established,status.choice.reason=roundrobin"],
  ["10.0.0.0/8", "spec.client=10.0.0.0/8"],
])("takes the pasted cells %s", (text, fieldSelector) => expect(parseFilter(text, ["box-1"]).fieldSelector).toBe(fieldSelector));
