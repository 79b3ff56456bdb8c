import { expect, it } from "vitest";
import { type Endpoint, endpointsOf, withCanary } from "./canary";

const server = (weight: number | undefined) => ({ ip: "10.0.0.1", port: 80, weight }) as Endpoint;

it.each([
  [[undefined], [9, 1]],
  [
    [2, 1, 0],
    [6, 3, 0, 1],
  ],
  [
    [1_000_000, 1],
    [1_000_000, 1, 111_111],
  ],
])("gives a canary 10 percent beside the weights %j", (weights, expected) => {
  expect(withCanary(weights.map(server), [server(undefined)], 10).map(({ weight }) => weight)).toEqual(expected);
});

it("gives a server every port that the others share", () => {
  expect(endpointsOf("v2=10.0.0.2", [80, 81])).toEqual([
    { ip: "10.0.0.2", port: 80, server: "v2" },
    { ip: "10.0.0.2", port: 81, server: "v2" },
  ]);
  expect(endpointsOf("10.0.0.2:80", [80, 81])).toBeUndefined();
  expect(endpointsOf("10.0.0.2", [])).toBeUndefined();
});
