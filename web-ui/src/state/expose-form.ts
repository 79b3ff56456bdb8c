// The fields of the Expose form: their validation, and the equivalent `guideway expose` command.
import { resources } from "../api/resources";
import { word } from "./shell";

export const EXPOSE_LABEL = "guideway.dev/expose";

export const ROUTES = { TCP: resources.tcpRoute, UDP: resources.udpRoute, TLS: resources.tlsRoute };

export const CHECKS = ["TCP", "TLS", "HTTP", "DNS", "PostgreSQL", "MySQL", "Redis", "MQTT", "SMTP", "passive", "none"];

/** The fields as typed. Lists are separated by white space or commas; an empty string means the default. */
export interface ExposeForm {
  name: string;
  namespace: string;
  protocol: keyof typeof ROUTES;
  ports: string;
  endpoints: string;
  standby: string;
  hostnames: string;
  addresses: string;
  check: string;
  path: string;
  zone: string;
  forwarding: string;
  affinity: "" | "ClientIP";
  affinityGroup: string;
  idleTimeout: string;
}

export type FormErrors = Partial<Record<keyof ExposeForm, string>>;

export const FORWARDING_MODES: [string, string][] = [["", "the pool’s, or Proxy"], ["Auto", "Auto"], ["Proxy", "Proxy"], ["NAT", "NAT"], ["DirectReturn", "DirectReturn"]];

export const emptyForm = (namespace: string): ExposeForm => ({ name: "", namespace, protocol: "TCP", ports: "", endpoints: "", standby: "", hostnames: "", addresses: "", check: "", path: "", zone: "", forwarding: "", affinity: "", affinityGroup: "", idleTimeout: "" });

const DNS_LABEL = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/;
const DNS_LABEL_RULE = "Must be 1 to 63 lower-case letters, digits and “-”, with a letter or digit at both ends.";

/** A BackendTrafficPolicy has at most this many targets. */
const MAX_PORTS = 16;

export const list = (text: string): string[] => text.split(/[\s,]+/).filter(Boolean);
const isPort = (text: string): boolean => /^\d+$/.test(text) && Number(text) >= 1 && Number(text) <= 65_535;
export const isIPv4 = (text: string): boolean => /^((25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(\.(?!$)|$)){4}$/.test(text);
export const hostnamesOf = (form: ExposeForm): string[] => (form.protocol === "TLS" ? list(form.hostnames.toLowerCase()) : []);
export const portsOf = (form: ExposeForm): number[] => list(form.ports).map(Number);
export const affinityGroupOf = (form: ExposeForm): string => (form.affinity ? form.affinityGroup : "");
/** The API validates the units. */
const isPositiveDuration = (text: string): boolean => /^\d.*[a-z]$/.test(text) && /[1-9]/.test(text);

/** UDP has no probe that every server answers, and with DirectReturn the node sees no errors either. */
export const defaultCheck = (form: ExposeForm): string => (form.protocol !== "UDP" ? "TCP" : form.forwarding === "DirectReturn" ? "none" : "passive");

/** The API validates the inside of an IPv6 address. */
export function endpoint(text: string): object | undefined {
  const [, ipv6, host = "", digits = ""] = /^(?:\[([\da-f.]*:[\da-f:.]+)\]|([\w.-]+)):(\d+)$/i.exec(text) ?? [];
  if (!isPort(digits)) return undefined;
  const port = Number(digits);
  if (ipv6 || isIPv4(host)) return { ip: ipv6 ?? host, port };
  // Digits and dots alone are a mistyped IPv4 address.
  return /[a-z]/i.test(host) ? { hostname: host, port } : undefined;
}

/** An endpoint without a port gets those of the listeners. */
export interface Server {
  port?: number;
}

/** Parses HOST:PORT or HOST. */
export function server(text: string): Server | undefined {
  const host: Server | undefined = endpoint(`${text}:1`) ?? (/:.*:/.test(text) ? endpoint(`[${text}]:1`) : undefined);
  delete host?.port;
  return endpoint(text) ?? host;
}

function portsError(form: ExposeForm): string | undefined {
  const ports = portsOf(form);
  if (ports.length === 0 || !list(form.ports).every(isPort)) return "Must be numbers from 1 to 65535, separated by commas.";
  if (ports.length > MAX_PORTS) return `Must be at most ${MAX_PORTS} ports. For more, apply a port range as YAML.`;
  if (new Set(ports).size < ports.length) return "Must not have a port twice.";
  return ports.length > 1 && form.protocol === "TLS" ? "TLS passthrough takes one port." : undefined;
}

export function validate(form: ExposeForm): FormErrors {
  const errors: FormErrors = {};
  for (const field of ["name", "namespace"] as const) {
    if (!DNS_LABEL.test(form[field])) errors[field] = DNS_LABEL_RULE;
  }
  const invalidPorts = portsError(form);
  if (invalidPorts) errors.ports = invalidPorts;
  const hasPort = (text = "") => endpoint(text) !== undefined;
  for (const field of ["endpoints", "standby"] as const) {
    const invalid = list(form[field]).find((text) => !server(text));
    const isMixed = portsOf(form).length > 1 && list(form[field]).some((text) => hasPort(text) !== hasPort(list(form.endpoints)[0]));
    if (invalid) errors[field] = `“${invalid}” must be HOST:PORT or HOST, such as 10.0.0.1:5432, [2001:db8::1]:5432 or db.example.com.`;
    else if (isMixed) errors[field] = "With several ports, give a port for every endpoint or for none.";
  }
  if (list(form.endpoints).length === 0) errors.endpoints = "At least one endpoint is required.";
  if (form.protocol === "TLS" && hostnamesOf(form).length === 0) errors.hostnames = "At least one server name is required.";
  if (form.check === "HTTP" && form.path && !/^\/(?!\/)/.test(form.path)) errors.path = "Must begin with a single “/”.";
  if (affinityGroupOf(form) && !DNS_LABEL.test(form.affinityGroup)) errors.affinityGroup = DNS_LABEL_RULE;
  if (form.idleTimeout.trim() && !isPositiveDuration(form.idleTimeout.trim())) errors.idleTimeout = "Must be a duration above zero, such as 30s, 10m or 1h30m.";
  return errors;
}

/** The equivalent command of a valid form. */
export function exposeCommand(form: ExposeForm, force: boolean, isUpdate = false): string {
  // An empty field means the default, whereas an omitted flag keeps the stored value.
  const optional = { standby: form.standby, address: form.addresses, check: form.check, forwarding: form.forwarding, affinity: form.affinity, "affinity-group": affinityGroupOf(form), "idle-timeout": form.idleTimeout };
  const reset = Object.entries(optional).flatMap(([name, text]) => (isUpdate && list(text).length === 0 ? name : []));
  const argument = form.check === "HTTP" ? form.path : form.check === "DNS" ? form.zone : "";
  const flag = (name: string, values: string[]) => values.filter(Boolean).map((value) => `--${name} ${word(value)}`);
  return [
    `guideway expose ${word(form.name)} -n ${word(form.namespace)} --port ${word(portsOf(form).join(","))}`,
    ...flag("to", list(form.endpoints)),
    ...flag("standby", list(form.standby)),
    ...(form.protocol === "UDP" ? ["--udp"] : []),
    ...flag("sni", hostnamesOf(form)),
    ...flag("address", list(form.addresses)),
    ...flag("check", [form.check.toLowerCase() + (argument && `:${argument}`)]),
    ...flag("forwarding", [form.forwarding]),
    ...(form.affinity && !form.affinityGroup ? ["--affinity"] : []),
    ...flag("affinity-group", [affinityGroupOf(form)]),
    ...flag("idle-timeout", [form.idleTimeout.trim()]),
    ...flag("reset", [reset.join(",")]),
    ...(force ? ["--force-conflicts"] : []),
  ].join(" ");
}
