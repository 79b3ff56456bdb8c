import { expect, it } from "vitest";
import { settings } from "./settings";

it("flattens a spec into one line per setting", () => {
  const spec = {
    timeout: { tcp: { idleTimeout: "5m" } },
    rules: [{ cidrs: ["10.0.0.0/8", "::1/128"] }],
    keepalive: {},
  };
  expect(settings(spec)).toEqual([
    "timeout.tcp.idleTimeout: 5m",
    "rules[0].cidrs: [10.0.0.0/8, ::1/128]",
    "keepalive: {}",
  ]);
  expect(settings({})).toEqual([]);
});
