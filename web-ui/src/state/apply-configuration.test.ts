import { expect, it } from "vitest";
import { applyConfiguration } from "./apply-configuration";

const [a, b] = [
  { name: "a", port: 1, protocol: "TCP" },
  { name: "b", port: 2, protocol: "TCP" },
];
const spec = { theirs: 1, ours: 2, selector: { x: "1", y: "2" }, listeners: [a, b] };
const item = { ".": {}, "f:name": {}, "f:port": {}, "f:protocol": {} };
const managers = [
  {
    manager: "kubectl",
    operation: "Apply",
    fieldsV1: {
      "f:spec": { "f:theirs": {}, "f:selector": {}, "f:listeners": { 'k:{"name":"a"}': item, 'k:{"name":"b"}': item } },
    },
  },
  { manager: "dashboard", operation: "Apply", fieldsV1: { "f:spec": { "f:ours": {} } } },
];
const object = (spec: object | undefined) => ({ apiVersion: "v1", kind: "Example", metadata: { name: "one" }, spec });
const edit = (changes: object) =>
  applyConfiguration(object(spec), object({ ...spec, ...changes }), managers, "dashboard");

it.each([
  ["a changed field", { theirs: 3 }, { theirs: 3, ours: 2 }],
  ["the removal of an own field", { ours: undefined }, undefined],
  ["an atomic map", { selector: { x: "1" } }, { ours: 2, selector: { x: "1" } }],
  ["a field of a list item", { listeners: [a, { ...b, port: 3 }] }, { ours: 2, listeners: [{ name: "b", port: 3 }] }],
  ["a new list item", { listeners: [a, b, { name: "c" }] }, { ours: 2, listeners: [{ name: "c" }] }],
])("sends only changed and owned fields for %s", (_, changes, sent) => {
  expect(edit(changes)).toEqual(object(sent));
});

it.each([{ theirs: undefined }, { theirs: null }, { listeners: [a] }, { listeners: [b, a] }, { listeners: [a, b, b] }])(
  "has no apply for %o",
  (changes) => {
    expect(edit(changes)).toBeUndefined();
  },
);
