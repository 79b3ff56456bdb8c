import { expect, it } from "vitest";
import { canaryWeights } from "./canary";

it.each([
  [[1], [9, 1]],
  [
    [2, 1, 0],
    [6, 3, 0, 1],
  ],
  [
    [1_000_000, 1],
    [1_000_000, 1, 111_111],
  ],
])("gives a canary 10 percent beside the weights %j", (weights, expected) => {
  const endpoints = weights.map((weight, index) => ({ address: `old-${index}`, weight }));
  expect([...canaryWeights(endpoints, ["new"], 10).values()]).toEqual(expected);
});

it("leaves the weights of standby endpoints alone", () => {
  const endpoints = [
    { address: "old", weight: 1 },
    { address: "spare", weight: 5, standby: true },
  ];
  expect(Object.fromEntries(canaryWeights(endpoints, ["new"], 25))).toEqual({ old: 3, new: 1 });
});
