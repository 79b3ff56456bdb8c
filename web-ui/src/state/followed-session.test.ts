import { describe, expect, it } from "vitest";
import { packetRatesOf } from "./followed-session";

describe("a session's rates", () => {
  it("are steady for 100 packets every half second, whenever they are sampled", () => {
    const samples = Array.from({ length: 30 }, (_, index) => index * 1_040).map((at) => ({
      at,
      session: { status: { packetsFromClient: 100 * Math.floor(at / 500) } },
    }));
    const rates = samples.map(
      (sample, index) => packetRatesOf(samples.slice(0, index) as never, sample as never)?.packetsFromClient,
    );
    expect(rates.slice(0, 3)).toEqual([undefined, undefined, undefined]);
    expect(rates.slice(3).filter((rate = 0) => Math.abs(rate - 200) > 30)).toEqual([]);
  });
});
