// Carries what a user has typed into a form over to a newer version of the object: a three-way merge, field by field.
import { list } from "./spec-fields";

/**
 * A field that the user has not changed gets its current value. A list that both have changed gets the additions and removals of both,
 * and any other field stays as typed. `separators` has the fields that are lists, with the text between their items.
 */
export function rebase<Form extends Record<keyof Form, string>>(
  opened: Form,
  typed: Form,
  current: Form,
  separators: Partial<Record<keyof Form, string>>,
): Form {
  const result = { ...typed };
  for (const field of Object.keys(typed) as (keyof Form)[]) {
    const separator = separators[field];
    if (typed[field] === opened[field]) {
      result[field] = current[field];
    } else if (separator !== undefined && current[field] !== opened[field]) {
      const items = mergedItems(list(opened[field]), list(typed[field]), list(current[field]));
      result[field] = items.join(separator) as Form[keyof Form];
    }
  }
  return result;
}

function mergedItems(opened: string[], typed: string[], current: string[]): string[] {
  const removed = opened.filter((item) => !typed.includes(item));
  const added = typed.filter((item) => !opened.includes(item) && !current.includes(item));
  const merged = [...current.filter((item) => !removed.includes(item)), ...added];
  // An empty list of allowed clients would admit everyone, which neither has asked for.
  if (merged.length === 0 && typed.length > 0) return current;
  return merged;
}
