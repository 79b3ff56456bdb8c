// The fields of the Expose form, as an ExposedService and as a `guideway expose` command. The API validates them.
import { parse, stringify } from "yaml";
import { resources } from "../api/resources";
import type { ExposedService } from "../api/types";
import type { Allowed } from "./effective-policy";
import { CHECK_TYPES, settingOf } from "./field-table";
import { word } from "./shell";

export const EXPOSE_LABEL = "guideway.dev/expose";

export const ROUTES = { TCP: resources.tcpRoute, UDP: resources.udpRoute, TLS: resources.tlsRoute };

/** A UDP check needs a request, which the Health check form can set. */
export const CHECKS = [...CHECK_TYPES.filter((type) => type !== "UDP"), "HTTPS", "passive", "none"];

/** The fields as typed. Lists are separated by white space or commas; an empty field keeps the stored value or the default. */
export interface ExposeForm {
  name: string;
  namespace: string;
  protocol: keyof typeof ROUTES | "";
  ports: string;
  endpoints: string;
  standby: string;
  hostnames: string;
  addresses: string;
  allow: string;
  deny: string;
  check: string;
  /** The path, zone or service of the check. */
  argument: string;
  forwarding: string;
  affinity: "" | "ClientIP";
  affinityGroup: string;
  idleTimeout: string;
  proxyProtocol: string;
  certificate: string;
  redirectToHTTPS: "" | "yes";
  /** Further settings of the parts, as YAML. */
  backend: string;
  clientPolicy: string;
  backendPolicy: string;
}

export const FORWARDING_MODES: [string, string][] = [
  ["", "the pool’s, or Proxy"],
  ...settingOf("BackendTrafficPolicy", "forwarding.mode").values.map((mode): [string, string] => [mode, mode]),
];

/** The forwarding modes that a namespace may choose, and the one that is chosen now. */
export const forwardingModesOf = ({ forwardingModes }: Allowed = {}, chosen = ""): [string, string][] =>
  FORWARDING_MODES.filter(
    ([mode]) => mode === "" || mode === chosen || (forwardingModes?.some((one) => one === mode) ?? true),
  );

/** The pool or address that a new service takes in a namespace that may not use the nodes' addresses. */
export const defaultAddressOf = ({ needsAddress, addressPools = [], addresses = [] }: Allowed = {}):
  string | undefined =>
  needsAddress ? (addressPools[0] ?? addresses.find((range) => !/[/-]/.test(range))) : undefined;

/** The label of the check's argument, for the checks that have one. */
export const ARGUMENTS: Record<string, string | undefined> = {
  HTTP: "Path",
  HTTPS: "Path",
  DNS: "Zone",
  GRPC: "gRPC service",
};

export const emptyForm = (namespace: string): ExposeForm => ({
  name: "",
  namespace,
  protocol: "",
  ports: "",
  endpoints: "",
  standby: "",
  hostnames: "",
  addresses: "",
  allow: "",
  deny: "",
  backend: "",
  check: "",
  argument: "",
  forwarding: "",
  affinity: "",
  affinityGroup: "",
  idleTimeout: "",
  proxyProtocol: "",
  certificate: "",
  redirectToHTTPS: "",
  clientPolicy: "",
  backendPolicy: "",
});

export const list = (text: string): string[] => text.split(/[\s,]+/).filter(Boolean);
const isPort = (text: string): boolean => /^\d+$/.test(text) && Number(text) >= 1 && Number(text) <= 65_535;
const isIPv4 = (text: string): boolean => /^((25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(\.(?!$)|$)){4}$/.test(text);

/** An entry of a Backend's `spec.endpoints`. The API validates the inside of an IPv6 address. */
export function endpoint(text: string): object | undefined {
  const [, server, rest] = /^([^=]+)=([^=]+)$/.exec(text) ?? [];
  const named = rest && endpoint(rest);
  if (named) return { ...named, server };
  const [, ipv6, host = "", digits = ""] = /^(?:\[([\da-f.]*:[\da-f:.]+)\]|([\w.-]+)):(\d+)$/i.exec(text) ?? [];
  if (!isPort(digits)) return undefined;
  const port = Number(digits);
  if (ipv6 || isIPv4(host)) return { ip: ipv6 ?? host, port };
  // Digits and dots alone are a mistyped IPv4 address.
  return /[a-z]/i.test(host) ? { hostname: host, port } : undefined;
}

type Settings = { [field: string]: unknown };
type Value = string | boolean | (string | number)[] | Settings | null;

const isSettings = (value: unknown): value is Settings =>
  typeof value === "object" && value !== null && !Array.isArray(value);

/** Text that is no YAML object is sent as it is, and the API says what it needs. */
function settingsOf(text: string): Value {
  if (text.trim() === "") return null;
  try {
    const settings: unknown = parse(text);
    return isSettings(settings) ? settings : text;
  } catch {
    return text;
  }
}

/** The merge patch that turns `before` into `after`: a removed setting is null. */
function withRemovals(after: Settings, before: unknown): Settings {
  const old = isSettings(before) ? before : {};
  const kept = Object.entries(after).map(([field, value]): [string, unknown] => [
    field,
    isSettings(value) ? withRemovals(value, old[field]) : value,
  ]);
  return Object.fromEntries([...Object.keys(old).map((field): [string, unknown] => [field, null]), ...kept]);
}

const impliesAffinity = (protocol: string | undefined, ports: unknown[] = []) => protocol === "UDP" && ports.length > 1;

/** Every field that the form shows, with null for an empty one. */
function valuesOf(form: ExposeForm): Record<string, Value> {
  const items = (text: string) => (list(text).length > 0 ? list(text) : null);
  const argument = ARGUMENTS[form.check] && form.argument.trim();
  return {
    ports: items(form.ports)?.map((text) => (/^\d+$/.test(text) ? Number(text) : text)) ?? null,
    protocol: form.protocol || null,
    endpoints: items(form.endpoints),
    standby: items(form.standby),
    hostnames: form.protocol === "TLS" ? items(form.hostnames) : null,
    addresses: items(form.addresses),
    allow: items(form.allow),
    deny: items(form.deny),
    check: form.check ? form.check.toLowerCase() + (argument ? `:${argument}` : "") : null,
    forwarding: form.forwarding || null,
    affinity: form.affinity ? true : null,
    affinityGroup: (form.affinity && form.affinityGroup.trim()) || null,
    idleTimeout: form.idleTimeout.trim() || null,
    proxyProtocol: form.proxyProtocol || null,
    certificate: (form.protocol === "TLS" && form.certificate.trim()) || null,
    redirectToHTTPS: form.redirectToHTTPS ? true : null,
    clientPolicy: settingsOf(form.clientPolicy),
    backendPolicy: settingsOf(form.backendPolicy),
    backend: settingsOf(form.backend),
  };
}

/** `spec` of the request: the fields that are filled in, or after loading a service those that differ from it. */
export function specOf(form: ExposeForm, loaded = emptyForm("")): Record<string, Value> {
  const before = valuesOf(loaded);
  const isRequired = (field: string) => ["ports", "protocol", "endpoints"].includes(field);
  const changed = Object.entries(valuesOf(form)).filter(
    ([field, value]) =>
      JSON.stringify(value) !== JSON.stringify(before[field]) && (value !== null || !isRequired(field)),
  );
  const spec = Object.fromEntries(
    changed.map(([field, value]) => [field, isSettings(value) ? withRemovals(value, before[field]) : value]),
  );
  // Null would stand for the default, which is on.
  return spec.affinity === null && impliesAffinity(form.protocol, list(form.ports))
    ? { ...spec, affinity: false }
    : spec;
}

/** The kind of the route that has the name of a service. A site of plain HTTP alone has a TCPRoute. */
export function routeKindOf(spec: ExposedService["spec"] = {}): string {
  const hasTls = spec.hostnames && spec.ports?.some((port) => !(spec.httpPorts ?? [80]).includes(port));
  return spec.protocol === "UDP" ? "UDPRoute" : hasTls ? "TLSRoute" : "TCPRoute";
}

export function formOf({ metadata, spec = {} }: ExposedService): ExposeForm {
  const [, type = "", argument = ""] = /^([^:]*):?(.*)$/.exec(spec.check ?? "") ?? [];
  return {
    name: metadata?.name ?? "",
    namespace: metadata?.namespace ?? "",
    protocol: (spec.protocol ?? (spec.hostnames ? "TLS" : "")) as ExposeForm["protocol"],
    ports: spec.ports?.join(", ") ?? "",
    endpoints: spec.endpoints?.join("\n") ?? "",
    standby: spec.standby?.join(" ") ?? "",
    hostnames: spec.hostnames?.join(" ") ?? "",
    addresses: spec.addresses?.join(" ") ?? "",
    allow: spec.allow?.join(" ") ?? "",
    deny: spec.deny?.join(" ") ?? "",
    backend: spec.backend ? stringify(spec.backend) : "",
    check: CHECKS.find((name) => name.toLowerCase() === type.toLowerCase()) ?? "",
    argument,
    forwarding: spec.forwarding ?? "",
    affinity: spec.affinityGroup || (spec.affinity ?? impliesAffinity(spec.protocol, spec.ports)) ? "ClientIP" : "",
    affinityGroup: spec.affinityGroup ?? "",
    idleTimeout: spec.idleTimeout ?? "",
    proxyProtocol: spec.proxyProtocol ?? "",
    certificate: spec.certificate ?? "",
    redirectToHTTPS: spec.redirectToHTTPS ? "yes" : "",
    clientPolicy: spec.clientPolicy ? stringify(spec.clientPolicy) : "",
    backendPolicy: spec.backendPolicy ? stringify(spec.backendPolicy) : "",
  };
}

const FLAGS: Record<string, string | undefined> = {
  ports: "port",
  endpoints: "to",
  hostnames: "sni",
  addresses: "address",
  affinityGroup: "affinity-group",
  idleTimeout: "idle-timeout",
  proxyProtocol: "proxy-protocol",
  redirectToHTTPS: "redirect-to-https",
  clientPolicy: "client-policy",
  backendPolicy: "backend-policy",
};

/** The command that sends the same request; undefined if it has no flag for a change. */
export function exposeCommand(form: ExposeForm, loaded?: ExposeForm): string | undefined {
  const spec = specOf(form, loaded);
  if ("deny" in spec || "backend" in spec || spec.hostnames === null) return undefined;
  const entries = Object.entries(spec).map(([field, value]) => ({
    flag: FLAGS[field] ?? field,
    value: value === false ? null : value,
  }));
  const flags = entries.flatMap(({ flag, value }) => {
    if (flag === "protocol") return value === "UDP" ? ["--udp"] : [];
    if (value === true) return [`--${flag}`];
    if (isSettings(value)) return [`--${flag} ${word(JSON.stringify(value))}`];
    return value === null
      ? []
      : [flag === "port" ? String(value) : value].flat().map((one) => `--${flag} ${word(String(one))}`);
  });
  const reset = entries.flatMap(({ flag, value }) => (value === null ? flag : []));
  return [
    `guideway expose ${word(form.name)} -n ${word(form.namespace)}`,
    ...flags,
    ...(reset.length > 0 ? [`--reset ${reset.join(",")}`] : []),
  ].join(" ");
}
