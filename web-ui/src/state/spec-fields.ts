// Form fields that read and write parts of a spec. Only changed fields are written, so settings that a form lacks are kept.
import { type SettingsKind, settingOf } from "./field-table";

export type Spec = Record<string, unknown>;

/** The text of each field, by its label. */
export type Values = Record<string, string>;

export interface Field {
  label: string;
  hint: string;
  options?: [value: string, text: string][];
  multiline?: boolean;
  /** A field that does not apply is hidden and not written. */
  when?: (values: Values) => boolean;
  read: (spec: Spec) => string;
  /** Changes `spec`. Throws if the text is invalid. */
  write: (spec: Spec, text: string, original: Spec) => void;
}

/** The items of a field that are separated by white space or commas. */
export const list = (text: string): string[] => text.split(/[\s,]+/).filter(Boolean);

export const get = (spec: Spec | undefined, path: string): unknown =>
  path.split(".").reduce<unknown>((value, name) => (value as Spec | undefined)?.[name], spec);

/** Undefined removes the value, and the parents that this leaves empty. */
export function set(spec: Spec, path: string, value: unknown): void {
  const [name = "", ...rest] = path.split(".");
  if (rest.length > 0) {
    const child = (spec[name] ?? {}) as Spec;
    set(child, rest.join("."), value);
    set(spec, name, Object.keys(child).length > 0 ? child : undefined);
  } else if (value === undefined) delete spec[name];
  else spec[name] = value;
}

/** The same field, for a spec that has its settings below `name`. */
export function below(name: string, field: Field): Field {
  const inner = (spec: Spec) => (spec[name] ?? {}) as Spec;
  return {
    ...field,
    read: (spec) => field.read(inner(spec)),
    write(spec, text, original) {
      const settings = inner(spec);
      field.write(settings, text, inner(original));
      set(spec, name, Object.keys(settings).length > 0 ? settings : undefined);
    },
  };
}

/** The fields of one kind. Their defaults and choices come from the table of fields. */
export function fieldsOf(kind: SettingsKind) {
  const text = (path: string, label: string, lead = ""): Field => {
    const usual = settingOf(kind, path).default;
    const hint = usual === "required" ? lead : `${lead} Default: ${usual}.`.trim();
    return {
      label,
      hint,
      read: (spec) => String(get(spec, path) ?? ""),
      write: (spec, typed) => set(spec, path, typed || undefined),
    };
  };
  /** An empty field removes `section`. */
  const number = (path: string, label: string, lead = "", section = path): Field => {
    const write = (spec: Spec, typed: string) => {
      if (typed === "") return set(spec, section, undefined);
      if (!/^\d{1,15}$/.test(typed)) throw new Error("Must be a whole number.");
      set(spec, path, Number(typed));
    };
    return { ...text(path, label, lead), write };
  };
  const choice = (path: string, label: string, hint = ""): Field => {
    const { default: usual, values } = settingOf(kind, path);
    return {
      ...text(path, label),
      hint,
      options: values.map((value) => [value, value]),
      read: (spec) => String(get(spec, path) ?? usual),
    };
  };
  return { text, number, choice };
}

export const readFields = (fields: Field[], spec: Spec): Values =>
  Object.fromEntries(fields.map((field) => [field.label, field.read(spec)]));

export const shownFields = (fields: Field[], values: Values): Field[] =>
  fields.filter((field) => field.when?.(values) ?? true);

export function writeFields(fields: Field[], original: Spec, values: Values): { spec: Spec; errors: Values } {
  const spec = structuredClone(original);
  const errors: Values = {};
  for (const field of shownFields(fields, values)) {
    const text = values[field.label]?.trim() ?? "";
    try {
      if (text !== field.read(spec).trim()) field.write(spec, text, original);
    } catch (error) {
      errors[field.label] = error instanceof Error ? error.message : String(error);
    }
  }
  return { spec, errors };
}
