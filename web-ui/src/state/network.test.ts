import { expect, it } from "vitest";
import { holds } from "./network";

it.each([
  ["10.1.0.0/16", "10.1.255.3", true],
  ["10.1.0.0/16", "10.2.0.1", false],
  ["10.1.0.7", "10.1.0.7", true],
  ["2001:db8::/32", "2001:DB8:0:1::5", true],
  ["2001:db8::/32", "2001:db9::", false],
  ["0.0.0.0/0", "::1", false],
  ["10.0.0.0/8", "office", false],
])("%s holds %s: %s", (cidr, address, expected) => {
  expect(holds(cidr, address)).toBe(expected);
});
