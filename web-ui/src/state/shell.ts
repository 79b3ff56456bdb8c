// Commands for a terminal. Every value that is not a constant goes through this file.

/** What a terminal acts on when it is pasted, even between quotes, and what reorders the text on the screen. */
const CONTROL = /[\p{Cc}\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]/gu;

const octal = (text: string): string => Array.from(new TextEncoder().encode(text), (byte) => `\\${byte.toString(8).padStart(3, "0")}`).join("");

/** A text as one word of a shell, whatever is in it. Control characters become `$'\033'`. */
export const quoted = (text: string): string => `'${text.replaceAll("'", "'\\''").replace(CONTROL, (found) => `'$'${octal(found)}''`)}'`;

/** The same, without quotes where none are needed. */
export const word = (text: string): string => (/^[\w./:@][\w./:@,=-]*$/.test(text) ? text : quoted(text));

/** The flag for one namespace, or for all. */
export const scope = (namespace: string | undefined): string => (namespace ? `-n ${word(namespace)}` : "-A");

/** The same for commands that take all namespaces by default, with the space before it. */
export const within = (namespace: string | undefined): string => (namespace ? ` ${scope(namespace)}` : "");

/** A command on one object. A name such as `--all` goes last, behind `--`, where it cannot be a flag. */
export function onObject(verb: "get" | "delete" | "patch", resource: string, name: string, namespace?: string, flags = ""): string {
  const start = `${verb === "patch" ? "kubectl" : "guideway"} ${verb} ${resource}`;
  const rest = `${within(namespace)}${flags ? ` ${flags}` : ""}`;
  return name.startsWith("-") ? `${start}${rest} -- ${word(name)}` : `${start} ${word(name)}${rest}`;
}

/** A YAML string on one line, for a quoted here-document. */
export const yamlString = (text: string): string => JSON.stringify(text).replace(CONTROL, (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, "0")}`);
