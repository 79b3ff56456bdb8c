// Flattens a policy's spec for display.

/** One `path: value` for each setting. A list of scalars stays on one line. */
export function settings(value: unknown, path = ""): string[] {
  if (typeof value !== "object" || value === null) return [`${path}: ${String(value)}`];
  if (Array.isArray(value)) {
    return value.some((item) => typeof item === "object")
      ? value.flatMap((item, index) => settings(item, `${path}[${index}]`))
      : [`${path}: [${value.join(", ")}]`];
  }
  const fields = Object.entries(value);
  // An empty object enables a feature with its defaults.
  if (fields.length === 0 && path) return [`${path}: {}`];
  return fields.flatMap(([name, field]) => settings(field, path ? `${path}.${name}` : name));
}
