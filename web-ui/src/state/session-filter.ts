// What people type to find sessions, made into what the API takes.
import { CHOICES, stateLabel } from "./session-words";

/** Words of the filter, and the fields of the API. */
const FIELDS: Record<string, string> = {
  client: "spec.client",
  endpoint: "spec.endpoint",
  source: "status.sourceAddress",
  address: "address",
  port: "spec.port",
  survives: "status.survival.survives",
  node: "spec.node",
  route: "spec.route",
  gateway: "spec.listener.gateway",
  listener: "spec.listener.name",
  protocol: "spec.protocol",
  sni: "spec.sni",
  state: "status.state",
  why: "status.choice.reason",
  name: "metadata.name",
};

/** Fields that change while a session lives: they can only be compared, and no watch can select by them. */
const MEASURED = ["age", "idle", "bytes"];
const CHANGING = [...MEASURED, "state", "survives"];
const ADDRESSES = ["client", "endpoint", "source", "address", "failed"];
/** The headings of the table that are no field's name. */
const HEADINGS: Record<string, string | undefined> = { proto: "protocol", chosen: "why" };
const STATES = ["Greeting", "Connecting", "Established", "HalfClosed"];
const ANSWERS: Record<string, string | undefined> = { yes: "true", no: "false" };

export const FILTER_WORDS = [...Object.keys(FIELDS), ...MEASURED];

export interface SessionFilter {
  fieldSelector: string;
  /** Whether a watch can follow what is selected. */
  watchable: boolean;
  /** What cannot be read, for the person who typed it. */
  fault?: string;
}

/** `client=10.0.0.0/8 node!=a age>5m`; an address alone, also the beginning of one, is a client's. With a port it may come from a
 * server's log, so it is also compared with the source. */
export function parseFilter(text: string, nodes: (string | undefined)[] = []): SessionFilter {
  const terms: string[] = [];
  let watchable = true;
  for (const word of wordsOf(text).map((word) => withField(word, nodes))) {
    const match = /^([a-z]+)(!=|=|>|<)(.+)$/i.exec(word);
    if (!match) {
      const client = asNetwork(word);
      if (!client) return { fieldSelector: "", watchable, fault: `“${word}” is not an IP address or CIDR; prefix it with a field, such as route=${word}` };
      terms.push(`${/^(\[.*\]|[\d.]*):\d+$/.test(client) ? "address" : "spec.client"}=${client}`);
      continue;
    }
    const typed = (match[1] ?? "").toLowerCase();
    const name = HEADINGS[typed] ?? typed;
    const operator = match[2] ?? "=";
    const value = match[3] ?? "";
    const measured = MEASURED.includes(name);
    if (CHANGING.includes(name)) watchable = false;
    if (measured && !operator.match(/[<>]/)) {
      return { fieldSelector: "", watchable, fault: `${name} is compared with > or <, such as ${name}>5${name === "bytes" ? "Mi" : "m"}` };
    }
    const field = measured ? name : FIELDS[name];
    if (!field) return { fieldSelector: "", watchable, fault: `“${name}” is not a filter field; use one of ${FILTER_WORDS.join(", ")}` };
    if (!measured && operator.match(/[<>]/)) return { fieldSelector: "", watchable, fault: `${name} takes = or !=` };
    terms.push(`${field}${operator}${valueOf(name, value).replace(/[\\,=]/g, "\\$&")}`);
  }
  return { fieldSelector: terms.join(","), watchable };
}

/** Gives its field to a value that was pasted from the table without one. */
export function withField(word: string, nodes: (string | undefined)[] = []): string {
  const [, server = "", address] = /^([\w.-]+)=(.+:\d+)$/.exec(word) ?? [];
  if (address && !FILTER_WORDS.includes(server.toLowerCase())) return `endpoint=${address}`;
  if (nodes.includes(word)) return `node=${word}`;
  if (/^(tcp|udp)$/i.test(word)) return `protocol=${word}`;
  if (/^[\w.-]+\/[\w.-]+$/.test(word) && !asNetwork(word)) return `route=${word}`;
  if (STATES.includes(valueOf("state", word))) return `state=${word}`;
  return Object.hasOwn(CHOICES, valueOf("why", word)) ? `why=${word}` : word;
}

/** The terms of a filter. The table writes some values with a space: `1.5 KiB`, `5m 3s` and `round robin`. */
export function wordsOf(text: string): string[] {
  const spaced = /(?<=bytes[<>][\d.]+) (?=[KMGT]?i?B\b)|(?<=(?:age|idle)[<>][\ddhm]+) (?=\d+[hms]\b)|(?<=\bround) (?=robin)|(?<=\bleast) (?=conn)|(?<=\bother) (?=node\b(?!=))|(?<=\bQUIC) (?=ID)/gi;
  return text.replace(spaced, "").split(/[\s,]+/).filter(Boolean);
}

/** The API's form of a value, which may be written as the table shows it. */
export function valueOf(name: string, value: string): string {
  const isLabel = (label = "") => label.replaceAll(" ", "").toLowerCase() === value.toLowerCase();
  const address = value.replace(/^[^=]+=/, "");
  if (ADDRESSES.includes(name)) return asNetwork(address) ?? address;
  if (name === "why") return Object.keys(CHOICES).find((reason) => isLabel(CHOICES[reason]?.label)) ?? value;
  if (name === "state") return STATES.find((state) => isLabel(stateLabel(state))) ?? value;
  if (name === "survives") return ANSWERS[value] ?? value;
  if (name === "protocol") return value.toUpperCase();
  const [, amount, unit = ""] = (name === "bytes" && /^([\d.]+)(?:([KMGT])i)?B$/i.exec(value)) || [];
  return amount ? String(Math.round(Number(amount) * 1024 ** (unit ? "KMGT".indexOf(unit.toUpperCase()) + 1 : 0))) : value;
}

/** An address, a network, or an address and port; the beginning of an IPv4 address is the network of all that begin so. */
export function asNetwork(text: string): string | undefined {
  if (/^(\d{1,3}\.){3}\d{1,3}(:\d+|\/\d+)?$/.test(text)) return text;
  if (/^[0-9a-f:]*:[0-9a-f:.]*(\/\d+)?$/i.test(text) && text.includes(":")) return text;
  if (/^\[[0-9a-f:.]+\]:\d+$/i.test(text)) return text;
  const octets = text.replace(/\.$/, "").split(".");
  const begins = octets.length < 4 && octets.every((octet) => /^\d{1,3}$/.test(octet) && Number(octet) < 256) && text.includes(".");
  if (!begins) return undefined;
  const filled = [...octets, ...Array<string>(4 - octets.length).fill("0")];
  return `${filled.join(".")}/${octets.length * 8}`;
}
