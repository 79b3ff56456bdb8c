import { expect, it } from "vitest";
import { closedFilterOf, closedSelector, timeOf } from "./closed-filter";

it("takes durations, and times as the table shows them", () => {
  const now = new Date(2027, 0, 9, 14, 35);
  const local = (day: number, hour: number, second: number) =>
    new Date(2027, 0, day, hour, 30, second).toISOString().replace(".000", "");
  const texts = ["", "2 min", "14:30", "14:30:05 CET", "23:30", "7 Jan 2027, 09:30:01 CET", "2027-01-09T10:00:00Z"];
  expect(texts.map((text) => timeOf(text, now))).toEqual([
    undefined,
    "2m",
    local(9, 14, 0),
    local(9, 14, 5),
    local(8, 23, 0),
    local(7, 9, 1),
    "2027-01-09T10:00:00Z",
  ]);
});

it("takes an endpoint with the name of its server", () => {
  expect(closedSelector({ failed: "web-1=10.0.0.11:80" })).toBe("status.failedEndpoints=10.0.0.11:80");
  expect(closedFilterOf("web-1=10.0.0.11:80")).toEqual({ endpoint: "10.0.0.11:80" });
});
