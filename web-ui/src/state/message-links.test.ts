import { expect, it } from "vitest";
import { pieces } from "./message-links";

it("links a command to the page of the same route", () => {
  expect(pieces("down; `guideway get endpointhealths` has the errors", "shop/web")).toEqual([{ text: "down; " }, { text: "the Health page", href: "#/health?search=shop%2Fweb" }, { text: " has the errors" }]);
});

it("keeps other commands as code, and a lone backtick as text", () => {
  expect(pieces("`ss -ltn` and `more")).toEqual([{ text: "" }, { code: "ss -ltn" }, { text: " and `more" }]);
});
