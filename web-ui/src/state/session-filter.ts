// What people type to find sessions, made into what the API takes.
import { CHOICES } from "./session-words";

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
const ADDRESSES = ["client", "endpoint", "source", "address"];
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
export function parseFilter(text: string): SessionFilter {
  const terms: string[] = [];
  let watchable = true;
  for (const word of text.split(/[\s,]+/).filter((part) => part !== "")) {
    const match = /^([a-z]+)(!=|=|>|<)(.+)$/i.exec(word);
    if (!match) {
      const client = asNetwork(word);
      if (!client) return { fieldSelector: "", watchable, fault: `“${word}” is not an IP address or CIDR; prefix it with a field, such as route=${word}` };
      terms.push(`${/^(\[.*\]|[\d.]*):\d+$/.test(client) ? "address" : "spec.client"}=${client}`);
      continue;
    }
    const name = (match[1] ?? "").toLowerCase();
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
    const meant = ADDRESSES.includes(name) ? (asNetwork(value) ?? value) : name === "why" ? choiceOf(value) : name === "survives" ? (ANSWERS[value] ?? value) : value;
    terms.push(`${field}${operator}${meant.replace(/[\\,=]/g, "\\$&")}`);
  }
  return { fieldSelector: terms.join(","), watchable };
}

/** The API's name for a label of the column "Chosen by". */
const choiceOf = (label: string): string => Object.keys(CHOICES).find((reason) => CHOICES[reason]?.label === label) ?? label;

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
