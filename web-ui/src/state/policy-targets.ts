// Finds the object that a policy form edits, by the precedence of model/status/src/policy.rs.
//
// Policies are not merged: the most specific one applies in full, and of two with one target the older. A form therefore edits the
// policy in force, and a new policy starts as a copy of the one that it overrides.
import { type Resource, apiVersion, resourceOf, resources } from "../api/resources";
import type { Thing } from "../api/types";
import { EXPOSE_LABEL } from "./expose-form";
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
  spec: Spec & { targetRefs?: Target[]; parentRef?: Target; listeners?: { name: string }[]; rules?: { name?: string; backendRefs?: Target[] }[] };
  status?: { ancestors?: { conditions: { reason?: string }[] }[] };
}

export interface Edit {
  resource: Resource;
  /** Has no resourceVersion if the form creates it. */
  object: Configured;
  /** What else the edit affects, and where it has no effect. */
  notes: string[];
}

const ROUTES = ["TCPRoute", "UDPRoute", "TLSRoute"];
const GATEWAYS = ["Gateway", "ListenerSet"];
const KINDS: Record<FormName, string[]> = { health: ["Backend", ...ROUTES], limits: GATEWAYS, acl: GATEWAYS, forwarding: ROUTES, standby: ["Backend"] };

export const describe = ({ kind, namespace, name, sectionName }: Target): string => `${kind} ${namespace}/${name}${sectionName ? `/${sectionName}` : ""}`;

const refOf = ({ kind, metadata }: Thing): Target => ({ kind, namespace: metadata?.namespace, name: metadata?.name });
const nameOf = (object: Thing): string => describe(refOf(object));
const find = (target: Target, all: Configured[]) => all.find(({ kind, metadata }) => kind === target.kind && metadata?.name === target.name && metadata?.namespace === target.namespace);
const targetRefs = (policy: Configured): Target[] => (policy.spec.targetRefs ?? []).map((ref) => ({ ...ref, namespace: policy.metadata?.namespace }));

/** The less specific targets, whose policies apply if this one has none. */
function fallbacks(target: Target, all: Configured[]): Target[] {
  const { parentRef, rules } = find(target, all)?.spec ?? {};
  const refs = parentRef ? [{ kind: "Gateway", ...parentRef }] : (rules?.[0]?.backendRefs ?? []);
  const whole = target.sectionName ? [{ ...target, sectionName: undefined }] : [];
  return [...whole, ...refs.map(({ kind = "Service", namespace = target.namespace, name }) => ({ kind, namespace, name }))];
}

function policyOf(target: Target, all: Configured[]): Configured | undefined {
  const rule = find(target, all)?.spec.rules?.[0]?.name;
  // Timestamps have whole seconds, so the status breaks a tie.
  const age = ({ metadata, status }: Configured) => `${metadata?.creationTimestamp} ${status?.ancestors?.some(({ conditions }) => conditions.some(({ reason }) => reason === "Conflicted")) ?? false}`;
  const oldest = (wanted: Target) => all.filter((policy) => targetRefs(policy).some((ref) => describe(ref) === describe(wanted))).sort((one, other) => age(one).localeCompare(age(other)))[0];
  return (rule ? oldest({ ...target, sectionName: rule }) : undefined) ?? oldest(target);
}

/** The targets of a form, the best first. `within` limits them to a Gateway and its listeners, or a route and its Backends. */
export function targetsOf(form: FormName, all: Configured[], within?: Thing): Target[] {
  const objects = KINDS[form].flatMap((kind) => all.filter((object) => object.kind === kind));
  const targets = objects.flatMap((object) => [refOf(object), ...(object.spec.listeners ?? []).map(({ name }) => ({ ...refOf(object), sectionName: name }))]);
  if (!within) return targets;
  const own = refOf(within);
  if (form === "health" && policyOf(own, all)?.spec.healthCheck) return [own];
  const related = new Set([own, ...fallbacks(own, all)].map(describe));
  const isBelow = (target: Target) => GATEWAYS.includes(own.kind ?? "") && fallbacks(target, all).map(describe).includes(describe(own));
  return targets.filter((target) => related.has(describe(target)) || isBelow(target));
}

/** Undefined if the target does not exist. */
export function editOf(form: FormName, target: Target, all: Configured[]): Edit | undefined {
  const object = find(target, all);
  if (!object) return undefined;
  if (form === "standby") return { resource: resources.backend, object, notes: [] };
  const policy = policyOf(target, all);
  const editsBackend = target.kind === "Backend" && !policy?.spec.healthCheck;
  const rivals = all.filter((other) => other !== policy && (!editsBackend || other.spec.healthCheck));
  const notes = rivals.flatMap((other) =>
    targetRefs(other)
      .filter((ref) => fallbacks(ref, all).map(describe).includes(describe(target)))
      .map((ref) => `This has no effect on ${describe(ref)}, where ${nameOf(other)} takes precedence.`),
  );
  if (editsBackend) return { resource: resources.backend, object, notes };
  if (form === "health") notes.push("A policy’s health check replaces that of a Backend, which applies while none is set here.");
  const resource = KINDS[form] === GATEWAYS ? resources.clientTrafficPolicy : resources.backendTrafficPolicy;
  if (policy) {
    if (targetRefs(policy).length > 1) notes.push(`This changes all targets of the policy: ${targetRefs(policy).map(describe).join(", ")}.`);
    return { resource, object: policy, notes };
  }
  const parents = fallbacks(target, all);
  const inherited = parents.map((parent) => policyOf(parent, all)).find(Boolean);
  if (inherited) notes.push(`Policies are not merged, so the new one starts as a copy of ${nameOf(inherited)}, which it overrides here.`);
  if (resource === resources.backendTrafficPolicy) {
    const backends = parents.map(describe);
    const overridden = all.filter((other) => other !== inherited && targetRefs(other).some((ref) => backends.includes(describe({ ...ref, sectionName: undefined }))));
    notes.push(...overridden.map((other) => `${nameOf(other)} will no longer apply to this route.`));
  }
  return { resource, object: newPolicy(resource, object, target, inherited?.spec, all), notes };
}

function newPolicy(resource: Resource, object: Configured, { kind, namespace = "", name, sectionName }: Target, inherited: Spec | undefined, all: Configured[]): Configured {
  const base = sectionName ? `${name}-${sectionName}` : `${name}`;
  let unused = base;
  for (let suffix = 2; find({ kind: resource.kind, namespace, name: unused }, all); suffix += 1) unused = `${base}-${suffix}`;
  // With the label, `guideway expose` accepts the policy, and it is deleted with its service.
  const service = object.metadata?.labels?.[EXPOSE_LABEL];
  const metadata = { name: unused, namespace, ...(service && { labels: { [EXPOSE_LABEL]: service } }) };
  const ref = { group: resourceOf(object)?.group, kind, name, sectionName };
  return { apiVersion: apiVersion(resource), kind: resource.kind, metadata, spec: { ...inherited, targetRefs: [ref] } };
}
