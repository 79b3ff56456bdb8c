import { expect, it } from "vitest";
import type { FloatingAddress } from "../api/types";
import { announcedBy, ownAddress } from "./node-addresses";

it("lists a floating address only under its owner", () => {
  const addresses = [["a"], ["b"], ["a"], ["a"], ["a", "b"], []].map(
    (nodes, index) => ({ metadata: { name: `192.0.2.${index}` }, status: { nodes } }) as FloatingAddress,
  );
  expect(announcedBy("a", addresses)).toEqual(["192.0.2.0", "192.0.2.2", "and 1 more", "1 shared (ECMP)"]);
  expect(announcedBy("b", addresses)).toEqual(["192.0.2.1", "1 shared (ECMP)"]);
  expect(announcedBy("c", addresses)).toEqual([]);
});

it("identifies a node that listens on all addresses by its peer address", () => {
  expect(ownAddress({ status: { peerAddress: "[2001:db8::1]:7444" } })).toBe("2001:db8::1");
});
