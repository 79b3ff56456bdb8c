import { expect, it } from "vitest";
import { type BackendRef, withCanary } from "./canary";

it.each([
  [[undefined], [90, 10]],
  [
    [2, 1, 0],
    [60, 30, 0, 10],
  ],
  [
    [1000, 1],
    [90, 1, 10],
  ],
])("gives a canary 10 percent beside the weights %j", (weights, expected) => {
  const refs = weights.map((weight) => ({ name: "old", weight }) as BackendRef);
  expect(withCanary(refs, "new", 10).map(({ weight }) => weight)).toEqual(expected);
});
