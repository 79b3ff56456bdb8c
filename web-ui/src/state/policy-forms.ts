// The fields of the policy forms. The API validates their values in a dry run.
import { type BackendEndpoint, addressOf, backendEndpoint } from "./backend-endpoint";
import { FORWARDING_MODES } from "./expose-form";
import { CHECK_TYPES } from "./field-table";
import { type Field, type Spec, type Values, fieldsOf, get, list, set } from "./spec-fields";

export const ACTIVE = "healthCheck.active";
const backend = fieldsOf("Backend");
const client = fieldsOf("ClientTrafficPolicy");
/** The types that `tls` makes run over TLS. For HTTP, that is the choice HTTPS. */
export const OVER_TLS = ["TCP", "GRPC", "Galera", "Redis", "MQTT", "SMTP"];
const UNVERIFIED = {};

export function probeOf(spec: Spec): string {
  const type = get(spec, ACTIVE) ? String(get(spec, `${ACTIVE}.type`) ?? "TCP") : "";
  return type === "HTTP" && get(spec, `${ACTIVE}.tls`) ? "HTTPS" : type;
}

const probe: Field = {
  label: "Active check",
  hint: "The protocol of the probes.",
  options: [["", "none"], ...[...CHECK_TYPES, "HTTPS"].map((type): [string, string] => [type, type])],
  read: probeOf,
  write(spec, chosen) {
    if (!chosen) return set(spec, ACTIVE, undefined);
    const [before, type] = [probeOf(spec), chosen === "HTTPS" ? "HTTP" : chosen];
    set(spec, `${ACTIVE}.type`, type);
    // The API refuses the settings of another type.
    if (type !== before) for (const name of ["secretRef", "role"]) set(spec, `${ACTIVE}.${name}`, undefined);
    const keepsTls = chosen === "HTTPS" || (OVER_TLS.includes(type) && OVER_TLS.includes(before));
    for (const other of CHECK_TYPES)
      if (other !== type && !(other === "TLS" && keepsTls)) set(spec, `${ACTIVE}.${other.toLowerCase()}`, undefined);
    if (chosen === "HTTPS" && !get(spec, `${ACTIVE}.tls`)) set(spec, `${ACTIVE}.tls`, UNVERIFIED);
  },
};

const overTls: Field = {
  label: "Over TLS",
  hint: "A new setting accepts any certificate.",
  options: [
    ["", "no"],
    ["yes", "yes"],
  ],
  when: (values) => OVER_TLS.includes(values[probe.label] ?? ""),
  read: (spec) => (get(spec, `${ACTIVE}.tls`) && OVER_TLS.includes(probeOf(spec)) ? "yes" : ""),
  write: (spec, text) => set(spec, `${ACTIVE}.tls`, text ? UNVERIFIED : undefined),
};

const ofProbe = (field: Field, type?: string): Field => ({
  ...field,
  when: (values) => (type ? values[probe.label]?.replace("HTTPS", "HTTP") === type : values[probe.label] !== ""),
});

function payload(name: string, label: string, hint: string): Field {
  const path = `${ACTIVE}.udp.${name}`;
  return ofProbe(
    {
      ...backend.text(`${path}.text`, label, hint),
      write: (spec, text) => set(spec, path, text ? { type: "Text", text } : undefined),
    },
    "UDP",
  );
}

/** The fields of a health check, in the order of the form. */
export const HEALTH = {
  probe,
  overTls,
  path: ofProbe(backend.text(`${ACTIVE}.http.path`, "Path"), "HTTP"),
  zone: ofProbe(backend.text(`${ACTIVE}.dns.name`, "Zone"), "DNS"),
  serverName: ofProbe(backend.text(`${ACTIVE}.tls.hostname`, "Server name", "Sent as SNI."), "TLS"),
  request: payload("send", "Request", "Text to send."),
  response: payload("receive", "Response", "Text that the reply must contain."),
  interval: ofProbe(backend.text(`${ACTIVE}.interval`, "Interval")),
  timeout: ofProbe(backend.text(`${ACTIVE}.timeout`, "Timeout")),
  unhealthyThreshold: ofProbe(
    backend.number(`${ACTIVE}.unhealthyThreshold`, "Unhealthy threshold", "Failed probes in a row."),
  ),
  healthyThreshold: ofProbe(
    backend.number(`${ACTIVE}.healthyThreshold`, "Healthy threshold", "Passed probes in a row."),
  ),
  port: ofProbe(backend.number(`${ACTIVE}.overrides.port`, "Probe port")),
  passive: {
    label: "Passive check",
    hint: "Ejects endpoints whose sessions fail.",
    options: [
      ["", "off"],
      ["on", "on"],
    ],
    read: (spec) => (get(spec, "healthCheck.passive") ? "on" : ""),
    write: (spec, text) => set(spec, "healthCheck.passive", text ? {} : undefined),
  },
} satisfies Record<string, Field>;

function rateLimit(scope: "listener" | "client"): Field[] {
  const path = `connection.rateLimit.${scope}`;
  const rate = client.number(`${path}.connections`, `Rate per ${scope}`, "New connections and UDP flows.", path);
  const when = (values: Values) => Boolean(values[rate.label]?.trim());
  return [
    rate,
    { ...client.choice(`${path}.unit`, `Unit of the ${scope} rate`), when },
    { ...client.number(`${path}.burst`, `Burst per ${scope}`), when },
  ];
}

const SCOPE_HINT = "Each node by itself, or all nodes together.";

const limits: Field[] = [
  client.number("connection.connectionLimit.value", "Connections per listener", "TCP and TLS."),
  client.number("connection.connectionLimit.perClient", "Connections per client", "TCP and TLS."),
  client.number("connection.connectionLimit.perRoute", "Connections per route", "TCP and TLS."),
  client.choice("connection.connectionLimit.scope", "Scope of the connection limits", SCOPE_HINT),
  ...rateLimit("listener"),
  ...rateLimit("client"),
  client.choice("connection.rateLimit.scope", "Scope of the rates", SCOPE_HINT),
  client.number("udp.maxFlows", "UDP flows per listener"),
  client.number("udp.maxFlowsPerClient", "UDP flows per client"),
];

export interface Rule {
  name?: string;
  action: string;
  principal: { clientCIDRs: string[] };
}

const defaultAction: Field = {
  label: "Default action",
  hint: "For clients that match no CIDR.",
  options: [
    ["", "no ACL"],
    ["Deny", "Deny"],
    ["Allow", "Allow"],
  ],
  read: (spec) => (spec.authorization ? String(get(spec, "authorization.defaultAction") ?? "Deny") : ""),
  write: (spec, action) =>
    action ? set(spec, "authorization.defaultAction", action) : set(spec, "authorization", undefined),
};

/** CIDRs stay in their rules; new ones go to a rule without a name. */
function cidrs(action: string, label: string): Field {
  const rulesOf = (spec: Spec) => (get(spec, "authorization.rules") ?? []) as Rule[];
  const read = (spec: Spec) =>
    rulesOf(spec)
      .flatMap((rule) => (rule.action === action ? rule.principal.clientCIDRs : []))
      .join("\n");
  const write = (spec: Spec, text: string) => {
    const unplaced = new Set(list(text));
    const rules = rulesOf(spec);
    const own = rules.filter((rule) => rule.action === action);
    for (const { principal } of own)
      principal.clientCIDRs = principal.clientCIDRs.filter((cidr) => unplaced.delete(cidr));
    const unnamed = own.find((rule) => !rule.name)?.principal;
    if (unnamed) unnamed.clientCIDRs = [...unnamed.clientCIDRs, ...unplaced];
    else rules.push({ action, principal: { clientCIDRs: [...unplaced] } });
    set(
      spec,
      "authorization.rules",
      rules.filter((rule) => rule.principal.clientCIDRs.length > 0),
    );
  };
  return {
    label,
    hint: "One CIDR or address per line.",
    multiline: true,
    when: (values) => values[defaultAction.label] !== "",
    read,
    write,
  };
}

/** An endpoint that moves between the two lists keeps its weight and zone. */
function endpoints(backup: boolean, label: string): Field {
  const all = (spec: Spec) => (spec.endpoints ?? []) as BackendEndpoint[];
  const read = (spec: Spec) =>
    all(spec)
      .filter((one) => Boolean(one.backup) === backup)
      .map(addressOf)
      .join("\n");
  const write = (spec: Spec, text: string, original: Spec) => {
    const own = list(text).map((typed) => {
      const found = all(original).find((one) => addressOf(one) === typed) ?? backendEndpoint(typed);
      if (!found) throw new Error(`“${typed}” must be HOST:PORT, such as 10.0.0.1:5432.`);
      return { ...found, backup: backup || undefined };
    });
    const others = all(spec).filter((one) => Boolean(one.backup) !== backup);
    spec.endpoints = backup ? [...others, ...own] : [...own, ...others];
  };
  return { label, hint: "One HOST:PORT per line.", multiline: true, read, write };
}

export const STANDBY_SETTINGS = [
  backend.choice("standby.mode", "Standby mode", "All share the traffic, or the first that is up takes it."),
  backend.choice("standby.failback", "Failback", "What happens to standby sessions when a primary is back."),
];

export const FORWARDING_MODE: Field = {
  ...fieldsOf("BackendTrafficPolicy").text("forwarding.mode", "Mode"),
  hint: "Existing sessions keep their mode.",
  options: FORWARDING_MODES,
};

export const FORMS = {
  health: {
    title: "Health check",
    lead: "Every node probes each endpoint, and avoids those that fail.",
    fields: Object.values<Field>(HEALTH),
  },
  limits: {
    title: "Limits",
    lead: "Each node enforces these limits independently, unless their scope is Cluster.",
    fields: limits,
  },
  acl: {
    title: "ACL",
    lead: "The matching CIDR with the longest prefix decides.",
    fields: [defaultAction, cidrs("Allow", "Allowed clients"), cidrs("Deny", "Denied clients")],
  },
  forwarding: {
    title: "Forwarding",
    lead: "Auto uses NAT where it works, and the proxy elsewhere. NAT needs a floating address. DirectReturn needs the listener’s address on each endpoint’s loopback.",
    fields: [FORWARDING_MODE],
  },
  standby: {
    title: "Standby",
    lead: "Standby endpoints take traffic only while no primary endpoint answers.",
    fields: [endpoints(false, "Primary endpoints"), endpoints(true, "Standby endpoints"), ...STANDBY_SETTINGS],
  },
};

export type FormName = keyof typeof FORMS;
