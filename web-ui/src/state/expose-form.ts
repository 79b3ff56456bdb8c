// Validates the Expose form and builds the same objects as `guideway expose` (node/cli/src/expose.rs).
import { type Resource, apiVersion, resources } from "../api/resources";
import type { Thing } from "../api/types";
import { word } from "./shell";

export const EXPOSE_LABEL = "guideway.dev/expose";

export const ROUTES = { TCP: resources.tcpRoute, UDP: resources.udpRoute, TLS: resources.tlsRoute };

export const CHECKS = ["TCP", "TLS", "HTTP", "DNS", "PostgreSQL", "MySQL", "Redis", "MQTT", "SMTP", "passive", "none"];

/** The fields as typed. Lists are separated by white space or commas; an empty string means the default. */
export interface ExposeForm {
  name: string;
  namespace: string;
  protocol: keyof typeof ROUTES;
  port: string;
  endpoints: string;
  standby: string;
  hostnames: string;
  addresses: string;
  check: string;
  path: string;
  zone: string;
  forwarding: string;
}

export type FormErrors = Partial<Record<keyof ExposeForm, string>>;

export const FORWARDING_MODES: [string, string][] = [["", "default of the address pool, or Proxy"], ["Auto", "Auto"], ["Proxy", "Proxy"], ["NAT", "NAT"], ["DirectReturn", "DirectReturn"]];

export const emptyForm = (namespace: string): ExposeForm => ({ name: "", namespace, protocol: "TCP", port: "", endpoints: "", standby: "", hostnames: "", addresses: "", check: "", path: "", zone: "", forwarding: "" });

const DNS_LABEL = /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/;

export const list = (text: string): string[] => text.split(/[\s,]+/).filter(Boolean);
const isPort = (text: string): boolean => /^\d+$/.test(text) && Number(text) >= 1 && Number(text) <= 65_535;
const isIPv4 = (text: string): boolean => /^((25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(\.(?!$)|$)){4}$/.test(text);
const hostnamesOf = (form: ExposeForm): string[] => (form.protocol === "TLS" ? list(form.hostnames.toLowerCase()) : []);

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

export function validate(form: ExposeForm): FormErrors {
  const errors: FormErrors = {};
  for (const field of ["name", "namespace"] as const) {
    if (!DNS_LABEL.test(form[field])) errors[field] = "Must be 1 to 63 lower-case letters, digits and “-”, with a letter or digit at both ends.";
  }
  if (!isPort(form.port)) errors.port = "Must be a number from 1 to 65535.";
  for (const field of ["endpoints", "standby"] as const) {
    const invalid = list(form[field]).find((text) => !endpoint(text));
    if (invalid) errors[field] = `“${invalid}” must be HOST:PORT, such as 10.0.0.1:5432, [2001:db8::1]:5432 or db.example.com:5432.`;
  }
  if (list(form.endpoints).length === 0) errors.endpoints = "At least one endpoint is required.";
  if (form.protocol === "TLS" && hostnamesOf(form).length === 0) errors.hostnames = "At least one server name is required.";
  if (form.check === "HTTP" && form.path && !/^\/(?!\/)/.test(form.path)) errors.path = "Must begin with a single “/”.";
  return errors;
}

function healthCheck(form: ExposeForm): object | undefined {
  const type = form.check || defaultCheck(form);
  const hostname = hostnamesOf(form).find((name) => !name.startsWith("*"));
  if (type === "none") return undefined;
  if (type === "passive") return { passive: {} };
  if (type === "HTTP" && form.path) return { active: { type, http: { path: form.path } } };
  if (type === "DNS" && form.zone) return { active: { type, dns: { name: form.zone } } };
  return { active: type === "TLS" && hostname ? { type, tls: { hostname } } : { type } };
}

export function manifest({ name, namespace }: ExposeForm, resource: Resource, spec: object): Thing & { spec: object } {
  return { apiVersion: apiVersion(resource), kind: resource.kind, metadata: { name, namespace, labels: { [EXPOSE_LABEL]: name } }, spec };
}

function gateway(form: ExposeForm): Thing {
  const { protocol } = form;
  const plain = { name: protocol.toLowerCase(), protocol, port: Number(form.port) };
  // A TLS listener without a hostname would take the whole port, so each server name gets its own.
  const named = hostnamesOf(form).map((hostname, index) => ({ ...plain, name: `tls-${index + 1}`, tls: { mode: "Passthrough" }, hostname }));
  const addresses = list(form.addresses).map((value) => ({ type: isIPv4(value) || value.includes(":") ? "IPAddress" : "NamedAddress", value }));
  return manifest(form, resources.gateway, { gatewayClassName: "guideway", ...(addresses.length > 0 && { addresses }), listeners: named.length > 0 ? named : [plain] });
}

export function policy(form: ExposeForm): Thing {
  const { group, kind } = ROUTES[form.protocol];
  return manifest(form, resources.backendTrafficPolicy, { targetRefs: [{ group, kind, name: form.name }], ...(form.forwarding && { forwarding: { mode: form.forwarding } }) });
}

/** The objects of a valid form. */
export function manifests(form: ExposeForm): Thing[] {
  const { name } = form;
  const check = healthCheck(form);
  const hostnames = hostnamesOf(form);
  const standby = list(form.standby).map((text) => ({ ...endpoint(text), backup: true }));
  const rules = [{ backendRefs: [{ group: "guideway.dev", kind: "Backend", name }] }];
  return [
    manifest(form, resources.backend, { endpoints: [...list(form.endpoints).map(endpoint), ...standby], ...(check && { healthCheck: check }) }),
    gateway(form),
    manifest(form, ROUTES[form.protocol], { parentRefs: [{ name }], ...(hostnames.length > 0 && { hostnames }), rules }),
    ...(form.forwarding ? [policy(form)] : []),
  ];
}

/** The equivalent command of a valid form. */
export function exposeCommand(form: ExposeForm, force: boolean, isUpdate = false): string {
  // An empty field means the default, whereas an omitted flag keeps the stored value.
  const optional = { standby: form.standby, address: form.addresses, check: form.check, forwarding: form.forwarding };
  const reset = Object.entries(optional).flatMap(([name, text]) => (isUpdate && list(text).length === 0 ? name : []));
  const argument = form.check === "HTTP" ? form.path : form.check === "DNS" ? form.zone : "";
  const flag = (name: string, values: string[]) => values.filter(Boolean).map((value) => `--${name} ${word(value)}`);
  return [
    `guideway expose ${word(form.name)} -n ${word(form.namespace)} --port ${word(form.port)}`,
    ...flag("to", list(form.endpoints)),
    ...flag("standby", list(form.standby)),
    ...(form.protocol === "UDP" ? ["--udp"] : []),
    ...flag("sni", hostnamesOf(form)),
    ...flag("address", list(form.addresses)),
    ...flag("check", [form.check.toLowerCase() + (argument && `:${argument}`)]),
    ...flag("forwarding", [form.forwarding]),
    ...flag("reset", [reset.join(",")]),
    ...(force ? ["--force-conflicts"] : []),
  ].join(" ");
}
