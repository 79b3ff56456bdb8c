import { expect, it } from "vitest";
import { rebase } from "./rebase";

const ofList = (opened: string, typed: string, current: string) =>
  rebase({ items: opened }, { items: typed }, { items: current }, { items: " " }).items;

it("keeps the fields that the user has changed, and takes the others from the new version", () => {
  const opened = { mine: "1", theirs: "1", both: "1" };
  const typed = { ...opened, mine: "2", both: "2" };
  const current = { ...opened, theirs: "3", both: "3" };
  expect(rebase(opened, typed, current, {})).toEqual({ mine: "2", theirs: "3", both: "2" });
});

it("gives a list the additions and removals of both", () => {
  expect(ofList("a b c", "b c mine same", "a b theirs same")).toBe("b theirs same mine");
});

it("empties a list only if the user has", () => {
  expect(ofList("a b", "b", "a")).toBe("a");
  expect(ofList("a b", "", "a")).toBe("");
});
