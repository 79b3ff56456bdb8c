// JSON merge patches (RFC 7386), in which null removes a field.
import type { Spec } from "./spec-fields";

export const isObject = (value: unknown): value is Spec =>
  typeof value === "object" && value !== null && !Array.isArray(value);

/** The smallest patch that turns `before` into `after`. */
export function mergePatch(before: Spec, after: Spec): Spec {
  const patch: Spec = {};
  for (const field of Object.keys({ ...before, ...after })) {
    const old = before[field];
    const value = after[field];
    if (isObject(old) && isObject(value)) {
      const inner = mergePatch(old, value);
      if (Object.keys(inner).length > 0) patch[field] = inner;
    } else if (JSON.stringify(old) !== JSON.stringify(value)) {
      patch[field] = value ?? null;
    }
  }
  return patch;
}

/** A patch that turns `before` into `after`, and repeats the fields that stay. */
export function withRemovals(after: Spec, before: unknown): Spec {
  const old = isObject(before) ? before : {};
  const kept = Object.entries(after).map(([field, value]): [string, unknown] => [
    field,
    isObject(value) ? withRemovals(value, old[field]) : value,
  ]);
  return Object.fromEntries([...Object.keys(old).map((field): [string, unknown] => [field, null]), ...kept]);
}
