// Finds the object that a policy form edits: the target's policy that has the form's settings, or else its oldest, or else a new one.
// For a part of a service, that service takes the place of all but the first. The dry run says which settings an edit overrides.
import { type Resource, apiVersion, resourceOf, resources } from "../api/resources";
import type { Thing } from "../api/types";
import { type ServiceName, isPartOf, ownerOf } from "./owner";
import type { FormName } from "./policy-forms";
import type { Spec } from "./spec-fields";

export interface Target {
  kind?: string | undefined;
  namespace?: string | undefined;
  name?: string | undefined;
  sectionName?: string | undefined;
}

/** A Gateway, ListenerSet, route, Backend or policy. */
export interface Configured extends Thing {
  spec: Spec & {
    targetRefs?: Target[];
    parentRef?: Target;
    listeners?: { name: string }[];
    rules?: { name?: string; backendRefs?: Target[] }[];
  };
  status?: { ancestors?: { conditions: { reason?: string }[] }[] };
}

export interface ObjectEdit {
  resource: Resource;
  /** Has no resourceVersion if the form creates it. */
  object: Configured;
  /** Further effects of the edit. */
  notes: string[];
}

export interface OwnerEdit {
  service: ServiceName;
  /** Further effects of the edit. */
  notes: string[];
}

const ROUTES = ["TCPRoute", "UDPRoute", "TLSRoute"];
const GATEWAYS = ["Gateway", "ListenerSet"];
const KINDS: Record<FormName, string[]> = {
  health: ["Backend", ...ROUTES],
  limits: GATEWAYS,
  acl: GATEWAYS,
  forwarding: ROUTES,
  standby: ["Backend"],
};
/** The fields below `spec` that each form edits. */
const FIELDS: Record<FormName, string[]> = {
  health: ["healthCheck"],
  limits: ["connection", "udp"],
  acl: ["authorization"],
  forwarding: ["forwarding"],
  standby: [],
};

/** Whether a form edits the field with this path. */
export const edits = (form: FormName, field: string): boolean => FIELDS[form].includes(field.split(".")[0] ?? "");

export const describe = ({ kind, namespace, name, sectionName }: Target): string =>
  `${kind} ${namespace}/${name}${sectionName ? `/${sectionName}` : ""}`;

const refOf = ({ kind, metadata }: Thing): Target => ({ kind, namespace: metadata?.namespace, name: metadata?.name });
const find = (target: Target, all: Configured[]) =>
  all.find(
    ({ kind, metadata }) =>
      kind === target.kind && metadata?.name === target.name && metadata?.namespace === target.namespace,
  );
const targetRefs = (policy: Configured): Target[] =>
  (policy.spec.targetRefs ?? []).map((ref) => ({ ...ref, namespace: policy.metadata?.namespace }));

/** The less specific targets, whose settings this one inherits. */
function fallbacks(target: Target, all: Configured[]): Target[] {
  const { parentRef, rules } = find(target, all)?.spec ?? {};
  const refs = parentRef ? [{ kind: "Gateway", ...parentRef }] : (rules?.[0]?.backendRefs ?? []);
  const whole = target.sectionName ? [{ ...target, sectionName: undefined }] : [];
  return [
    ...whole,
    ...refs.map(({ kind = "Service", namespace = target.namespace, name }) => ({ kind, namespace, name })),
  ];
}

/** Prefers a policy that has one of `fields`. */
function policyOf(target: Target, all: Configured[], fields: string[]): Configured | undefined {
  const rule = find(target, all)?.spec.rules?.[0]?.name;
  // Timestamps have whole seconds, so the status breaks a tie.
  const age = ({ metadata, status }: Configured) =>
    `${metadata?.creationTimestamp} ${status?.ancestors?.some(({ conditions }) => conditions.some(({ reason }) => reason === "Conflicted")) ?? false}`;
  const policies = (wanted: Target) =>
    all
      .filter((policy) => targetRefs(policy).some((ref) => describe(ref) === describe(wanted)))
      .sort((one, other) => age(one).localeCompare(age(other)));
  const found = [...(rule ? policies({ ...target, sectionName: rule }) : []), ...policies(target)];
  return found.find(({ spec }) => fields.some((field) => spec[field])) ?? found[0];
}

/** The targets of a form, the best first. `within` limits them to a Gateway and its listeners, or a route and its Backends. */
export function targetsOf(form: FormName, all: Configured[], within?: Thing): Target[] {
  const objects = KINDS[form].flatMap((kind) => all.filter((object) => object.kind === kind));
  const targets = objects.flatMap((object) => [
    refOf(object),
    ...(object.spec.listeners ?? []).map(({ name }) => ({ ...refOf(object), sectionName: name })),
  ]);
  if (!within) return targets;
  const own = refOf(within);
  if (form === "health" && policyOf(own, all, FIELDS.health)?.spec.healthCheck) return [own];
  const related = new Set([own, ...fallbacks(own, all)].map(describe));
  const isBelow = (target: Target) =>
    GATEWAYS.includes(own.kind ?? "") && fallbacks(target, all).map(describe).includes(describe(own));
  return targets.filter((target) => related.has(describe(target)) || isBelow(target));
}

/** Undefined if the target does not exist. */
export function editOf(form: FormName, target: Target, all: Configured[]): ObjectEdit | OwnerEdit | undefined {
  const object = find(target, all);
  if (!object) return undefined;
  const policy = policyOf(target, all, FIELDS[form]);
  const service = serviceOf(form, target, object, policy);
  if (service) {
    const routes = all.filter((one) => ROUTES.includes(one.kind ?? "") && isPartOf(one, service));
    const isOneOfSeveral = ROUTES.includes(target.kind ?? "") && routes.length > 1;
    return { service, notes: isOneOfSeveral ? ["This changes all ports of the service."] : [] };
  }
  if (form === "standby" || (target.kind === "Backend" && !policy?.spec.healthCheck))
    return { resource: resources.backend, object, notes: [] };
  const notes =
    form === "health"
      ? ["A policy’s health check replaces that of a Backend, which applies while none is set here."]
      : [];
  const resource = KINDS[form] === GATEWAYS ? resources.clientTrafficPolicy : resources.backendTrafficPolicy;
  if (policy) {
    if (targetRefs(policy).length > 1)
      notes.push(`This changes all targets of the policy: ${targetRefs(policy).map(describe).join(", ")}.`);
    return { resource, object: policy, notes };
  }
  return { resource, object: newPolicy(resource, object, target, all), notes };
}

/** The service that a form writes for a target and its policy; undefined if it writes a plain object. */
function serviceOf(
  form: FormName,
  target: Target,
  object: Configured,
  policy: Configured | undefined,
): ServiceName | undefined {
  if (policy && FIELDS[form].some((field) => policy.spec[field])) return ownerOf(policy);
  // A service has no settings for one of its listeners, so those go into a plain policy.
  if (target.sectionName) return policy && ownerOf(policy);
  return ownerOf(object);
}

function newPolicy(
  resource: Resource,
  object: Configured,
  { kind, namespace = "", name, sectionName }: Target,
  all: Configured[],
): Configured {
  const group = resourceOf(object)?.group;
  const isFree = (wanted: string) => !find({ kind: resource.kind, namespace, name: wanted }, all);
  const base = sectionName ? `${name}-${sectionName}` : `${name}`;
  let unused = base;
  for (let suffix = 2; !isFree(unused); suffix += 1) unused = `${base}-${suffix}`;
  const targetRef = { group, kind, name, sectionName };
  return {
    apiVersion: apiVersion(resource),
    kind: resource.kind,
    metadata: { name: unused, namespace },
    spec: { targetRefs: [targetRef] },
  };
}
