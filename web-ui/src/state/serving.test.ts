import { expect, it } from "vitest";
import { combined, serving } from "./serving";

const up = (sessions: number, errors: number) =>
  serving({ status: { state: "Up", total: { rates: { sessions, errors } } } });
const down = serving({ status: { state: "Down" } });
const inactive = serving({ status: { state: "Inactive" } });
const unknown = serving(undefined);

it("is green only if the statistics say Up and few sessions fail", () => {
  expect([up(0, 0), up(100, 1), up(100, 5), up(1, 1), down, inactive, unknown].map(({ tone }) => tone)).toEqual([
    "good",
    "good",
    "warn",
    "bad",
    "bad",
    "warn",
    "plain",
  ]);
});

it("derives a Gateway's state from the listeners that have routes", () => {
  const gateways = [[up(1, 0), inactive], [up(1, 0), down], [down, inactive], [inactive], [up(1, 0), unknown]];
  expect(gateways.map((listeners) => combined(listeners).text)).toEqual([
    "serving",
    "degraded",
    "down",
    "inactive",
    "state unknown",
  ]);
});
