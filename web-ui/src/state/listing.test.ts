import { expect, it } from "vitest";
import { pageOf, searched } from "./listing";

it("matches every word, in any order and case", () => {
  expect(searched(["shop/web TCP", "shop/dns UDP", "mail/web TCP"], " tcp  SHOP", String)).toEqual(["shop/web TCP"]);
});

it("clamps a page number from the URL", () => {
  const pages = [2, 99, -1, Number.NaN].map((page) => pageOf([1, 2, 3, 4, 5], page, 2).items);
  expect(pages).toEqual([[3, 4], [5], [1, 2], [1, 2]]);
  expect(pageOf([], 3, 2)).toEqual({ items: [], page: 1, pages: 1, matches: 0 });
});
