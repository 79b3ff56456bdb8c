// The fields of the Expose form, as an ExposedService and as a `guideway expose` command. The API validates them.
import { parse, stringify } from "yaml";
import type { ExposedService } from "../api/types";
import type { Allowed } from "./effective-policy";
import { CHECK_TYPES, settingOf } from "./field-table";
import { isObject, withRemovals } from "./merge-patch";
import { rebase } from "./rebase";
import { word } from "./shell";
import { type Spec, list } from "./spec-fields";

/** A UDP check needs a request, which the Health check form can set. */
export const CHECKS = [...CHECK_TYPES.filter((type) => type !== "UDP"), "HTTPS", "passive", "none"];

/** The fields as typed. Lists are separated by white space or commas; an empty field keeps the stored value or the default. */
export interface ExposeForm {
  name: string;
  namespace: string;
  protocol: "" | "TCP" | "UDP" | "TLS";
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

type Value = string | boolean | (string | number)[] | Spec | null;

/** Text that is no YAML object is sent as it is, and the API says what it needs. */
function settingsOf(text: string): Value {
  if (text.trim() === "") return null;
  try {
    const settings: unknown = parse(text);
    return isObject(settings) ? settings : text;
  } catch {
    return text;
  }
}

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

/** The fields that are filled in, or after loading a service those that differ from it. */
function changesOf(form: ExposeForm, loaded = emptyForm("")): Record<string, Value> {
  const before = valuesOf(loaded);
  const isRequired = (field: string) => ["ports", "protocol", "endpoints"].includes(field);
  const changed = Object.entries(valuesOf(form)).filter(
    ([field, value]) =>
      JSON.stringify(value) !== JSON.stringify(before[field]) && (value !== null || !isRequired(field)),
  );
  return Object.fromEntries(
    changed.map(([field, value]) => [field, isObject(value) ? withRemovals(value, before[field]) : value]),
  );
}

/** `spec` of the request. */
export function specOf(form: ExposeForm, loaded?: ExposeForm): Record<string, Value> {
  const changes = changesOf(form, loaded);
  // Null would stand for the default, which may be on.
  if (changes.affinity === null) {
    delete changes.affinity;
    changes.reset = ["affinity"];
  }
  return changes;
}

/** The choice among `CHECKS` that a service's `check` stands for, and what follows its colon. */
export function splitCheck(check = ""): { type: string; argument: string } {
  const [, name = "", argument = ""] = /^([^:]*):?(.*)$/.exec(check) ?? [];
  return { type: CHECKS.find((type) => type.toLowerCase() === name.toLowerCase()) ?? "", argument };
}

export function formOf({ metadata, spec = {}, status }: ExposedService): ExposeForm {
  const { type, argument } = splitCheck(spec.check);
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
    check: type,
    argument,
    forwarding: spec.forwarding ?? "",
    affinity: status?.affinity ? "ClientIP" : "",
    affinityGroup: spec.affinityGroup ?? "",
    idleTimeout: spec.idleTimeout ?? "",
    proxyProtocol: spec.proxyProtocol ?? "",
    certificate: spec.certificate ?? "",
    redirectToHTTPS: spec.redirectToHTTPS ? "yes" : "",
    clientPolicy: spec.clientPolicy ? stringify(spec.clientPolicy) : "",
    backendPolicy: spec.backendPolicy ? stringify(spec.backendPolicy) : "",
  };
}

const SEPARATORS = {
  ports: ", ",
  endpoints: "\n",
  standby: " ",
  hostnames: " ",
  addresses: " ",
  allow: " ",
  deny: " ",
};

/** The form of a newer version of the service, with what was typed into that of the opened one. */
export const rebasedForm = (opened: ExposedService, typed: ExposeForm, current: ExposedService): ExposeForm =>
  rebase(formOf(opened), typed, formOf(current), SEPARATORS);

/** Whether the ACL is in `clientPolicy.authorization`, beside which `allow` and `deny` cannot stand. An empty field keeps that of `kept`. */
export function hasAclRules(form: ExposeForm, kept?: ExposedService): boolean {
  const typed = settingsOf(form.clientPolicy);
  if (isObject(typed) && "authorization" in typed) return typed.authorization !== null;
  return kept?.spec?.clientPolicy?.authorization !== undefined;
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
  const spec = changesOf(form, loaded);
  if ("deny" in spec || "backend" in spec || spec.hostnames === null) return undefined;
  const entries = Object.entries(spec).map(([field, value]) => ({ flag: FLAGS[field] ?? field, value }));
  const flags = entries.flatMap(({ flag, value }) => {
    if (flag === "protocol") return value === "UDP" ? ["--udp"] : [];
    if (value === true) return [`--${flag}`];
    if (isObject(value)) return [`--${flag} ${word(JSON.stringify(value))}`];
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
