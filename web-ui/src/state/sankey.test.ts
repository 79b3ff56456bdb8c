import { describe, expect, it } from "vitest";
import { type Link, completed, folded, heightFor, layout, truncated } from "./sankey";

const left: Link[] = [
  { from: "a", to: "web", value: 30 },
  { from: "b", to: "web", value: 10 },
  { from: "b", to: "dns", value: 20 },
];
const right: Link[] = [
  { from: "web", to: "10.0.0.1:80", value: 25 },
  { from: "web", to: "10.0.0.2:80", value: 15 },
  { from: "dns", to: "10.0.0.3:53", value: 20 },
];

describe("the flow picture", () => {
  it("has bands as wide as what passes, and nothing outside", () => {
    const { blocks, bands } = layout(left, right, 400);
    expect(blocks.map((block) => block.name).sort()).toEqual(["10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:53", "a", "b", "dns", "web"]);
    for (const block of blocks) {
      expect(block.y).toBeGreaterThanOrEqual(0);
      expect(block.y + block.height).toBeLessThanOrEqual(400.001);
    }
    const width = (value: number) => bands.find((band) => band.value === value)?.width ?? 0;
    expect(width(30) / width(10)).toBeCloseTo(3);
  });

  it("leaves a line of text between the blocks of a column, however many there are", () => {
    const many: Link[] = Array.from({ length: 80 }, (_, index) => ({ from: "a", to: `listener-${index}`, value: index === 0 ? 1e9 : 1 }));
    const height = heightFor(many, []);
    const column = layout(many, [], height).blocks.filter((block) => block.column === 1);
    column.forEach((block, index) => expect((column[index + 1]?.y ?? height + 18) - block.y - block.height).toBeGreaterThan(17.9));
  });

  it("shortens only the labels that do not fit", () => {
    const measure = (text: string) => text.length;
    expect([truncated("shop/web", 8, "start", measure), truncated("shop/web", 5, "start", measure), truncated("10.0.0.1:80", 6, "end", measure)]).toEqual(["shop/web", "shop…", "….1:80"]);
  });

  it("is empty where nothing passes", () => {
    expect(layout([], [], 400)).toEqual({ blocks: [], bands: [] });
    const still = layout([{ from: "a", to: "b", value: 0 }], [{ from: "b", to: "c", value: 0 }], 400);
    expect(still.blocks.every((block) => Number.isFinite(block.y) && block.height > 0)).toBe(true);
  });

  it("makes one of what is small", () => {
    const many: Link[] = Array.from({ length: 20 }, (_, index) => ({ from: `client-${index}`, to: "web", value: index + 1 }));
    const few = folded(many, "from", 5, (count) => `${count} others`);
    expect(few).toHaveLength(5);
    expect(few.find((link) => link.from === "16 others")?.value).toBe(136);
    expect(few.reduce((sum, link) => sum + link.value, 0)).toBe(210);
  });

  it("has as much on the left as on the right, also where some clients are not known", () => {
    const few = [{ from: "a", to: "web", value: 25 }, { from: "further", to: "web", value: 1 }, { from: "b", to: "dns", value: 20 }];
    const whole = completed(few, right, "further");
    expect(whole).toEqual([few[0], few[2], { from: "further", to: "web", value: 15 }]);
    expect(completed([], right, "further").map((link) => [link.to, link.value])).toEqual([["web", 40], ["dns", 20]]);
  });
});
