// Expresses an edit as a server-side apply, because only a ChangeSet has a rollout and a confirmation deadline.
//
// Applying the whole object would make the dashboard a co-owner of every field, so that other managers could no longer change or remove
// theirs. The configuration therefore has only the changed fields, and those that the manager already owns, which would otherwise be pruned.
import type { Thing } from "../api/types";

/** Kubernetes' FieldsV1: `f:NAME` is a field, `k:KEYS` an item of a keyed list, and `v:VALUE` an item of a set. */
interface FieldSet {
  [element: string]: FieldSet;
}

export interface ManagedFields {
  manager?: string;
  operation?: string;
  fieldsV1?: FieldSet;
}

interface Owners {
  own: FieldSet | undefined;
  others: FieldSet[];
}

type Fields = Record<string, unknown>;

const NOT_APPLICABLE = Symbol();

const isFields = (value: unknown): value is Fields =>
  typeof value === "object" && value !== null && !Array.isArray(value);
const isSame = (one: unknown, other: unknown): boolean => JSON.stringify(one) === JSON.stringify(other);

/** Undefined if an apply cannot make the edit: above all, it cannot remove a field that another manager owns. */
export function applyConfiguration(
  before: Thing,
  after: Thing,
  managers: ManagedFields[],
  manager: string,
): Thing | undefined {
  if (managers.length === 0) return undefined;
  const own = managers.find((entry) => entry.manager === manager && entry.operation === "Apply");
  const others = managers.filter((entry) => entry !== own).flatMap((entry) => entry.fieldsV1 ?? []);
  const fields = ofFields({ ...before }, { ...after }, { own: own?.fieldsV1, others });
  if (fields === NOT_APPLICABLE) return undefined;
  const metadata = {
    ...(fields.metadata as Fields | undefined),
    name: before.metadata?.name,
    namespace: before.metadata?.namespace,
  };
  return { ...fields, apiVersion: after.apiVersion, kind: after.kind, metadata } as Thing;
}

const below = ({ own, others }: Owners, element: string): Owners => ({
  own: own?.[element],
  others: others.flatMap((set) => set[element] ?? []),
});

/** What to send for a value; undefined for nothing. */
function ofValue(before: unknown, after: unknown, owners: Owners): unknown {
  const { own, others } = owners;
  if (before === undefined) return after;
  if (after === undefined || after === null) return own && others.length === 0 ? undefined : NOT_APPLICABLE;
  if (isSame(before, after) && !own) return undefined;
  const sets = own ? [own, ...others] : others;
  const elements = sets.flatMap((set) => Object.keys(set));
  // A value that is owned without its parts is atomic.
  if (sets.length > 0 && elements.length === 0) return after;
  // Sending an empty container would claim it, and keep it after its other owners are gone.
  const unlessEmpty = (value: unknown) =>
    others.length > 0 && (isSame(value, {}) || isSame(value, [])) ? undefined : value;
  if (isFields(before) && isFields(after)) return unlessEmpty(ofFields(before, after, owners));
  if (Array.isArray(before) && Array.isArray(after) && elements.length > 0)
    return unlessEmpty(ofItems(before, after, owners, elements));
  return after;
}

function ofFields(before: Fields, after: Fields, owners: Owners): Fields | typeof NOT_APPLICABLE {
  const entries = Object.keys({ ...before, ...after }).map(
    (name) => [name, ofValue(before[name], after[name], below(owners, `f:${name}`))] as const,
  );
  if (entries.some(([, value]) => value === NOT_APPLICABLE)) return NOT_APPLICABLE;
  return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
}

function ofItems(before: unknown[], after: unknown[], owners: Owners, elements: string[]): unknown {
  const sample = elements.find((element) => element.startsWith("k:"));
  if (!sample || !before.every(isFields) || !after.every(isFields)) return NOT_APPLICABLE;
  const names = Object.keys(JSON.parse(sample.slice(2)) as Fields);
  const keysOf = (item: Fields) => Object.fromEntries(names.map((name) => [name, item[name]]));
  const index = (items: Fields[]) => new Map(items.map((item) => [`k:${JSON.stringify(keysOf(item))}`, item]));
  const [old, wanted] = [index(before), index(after)];
  const kept = [...old.keys()].filter((element) => wanted.has(element));
  // Duplicate keys and a new order would be lost.
  if (
    wanted.size < after.length ||
    !isSame(
      kept,
      [...wanted.keys()].filter((element) => old.has(element)),
    )
  )
    return NOT_APPLICABLE;
  const items: Fields[] = [];
  for (const [element, item] of new Map([...old, ...wanted])) {
    const value = ofValue(old.get(element), wanted.get(element), below(owners, element));
    if (value === NOT_APPLICABLE) return value;
    if (isFields(value)) items.push({ ...keysOf(item), ...value });
  }
  return items;
}
