// Previews and applies the Expose form, with the safety checks of `guideway expose`.
import type { WriteResult } from "../api/changes";
import { ask } from "../api/http";
import { collection } from "../api/resources";
import type { Condition, List, Thing } from "../api/types";
import { EXPOSE_LABEL, type ExposeForm, ROUTES } from "./expose-form";
import { manifest, manifests, needsPolicy, policy } from "./expose-objects";
import { type Attempt, type Part, apply, attempt, parse, stored } from "./manifests";

interface Status {
  conditions?: Condition[];
  listeners?: Status[];
  parents?: Status[];
  ancestors?: Status[];
}

/** The field manager is the command's, so that either can update what the other created. */
const writer = (force: boolean) => ({ fieldManager: "guideway-expose", force });

const partsOf = (form: ExposeForm, objects: Thing[]): Part[] => objects.flatMap((object) => parse(JSON.stringify(object), form.namespace).parts);

/** The objects to apply. Refuses to overwrite objects of the same name, or a service of another protocol. */
async function plan(form: ExposeForm, signal: AbortSignal): Promise<Part[]> {
  const isOwn = (object: Thing | undefined) => object?.metadata?.labels?.[EXPOSE_LABEL] === form.name;
  const parts = partsOf(form, manifests(form));
  for (const part of parts) {
    const found = await stored(part, signal);
    if (found && !isOwn(found)) throw new Error(`${part.key} exists and was not created by this form or by guideway expose. Choose another name.`);
  }
  const otherRoutes = Object.values(ROUTES).filter((route) => route !== ROUTES[form.protocol]);
  for (const part of partsOf(form, otherRoutes.map((route) => manifest(form, route, {})))) {
    if (isOwn(await stored(part, signal))) throw new Error(`${form.name} is already exposed as a ${part.resource.kind}. Choose another name, or delete that service first.`);
  }
  // Applying the policy without settings removes those that were set earlier.
  for (const part of needsPolicy(form) ? [] : partsOf(form, [policy(form)])) {
    if (isOwn(await stored(part, signal))) parts.push(part);
  }
  return parts;
}

/** The routes of the ports that the service no longer has. */
async function obsoleteRoutes(form: ExposeForm, parts: Part[], signal: AbortSignal): Promise<Part[]> {
  const resource = ROUTES[form.protocol];
  const { body } = await ask<List<Thing>>(collection(resource, form.namespace), { query: { labelSelector: `${EXPOSE_LABEL}=${form.name}` }, signal });
  const names = body.items.map(({ metadata }) => metadata?.name ?? "").filter((name) => new RegExp(`^${form.name}-\\d+$`).test(name));
  const found = partsOf(form, names.map((name) => manifest(form, resource, {}, name)));
  return found.filter(({ key }) => parts.every((part) => part.key !== key));
}

/** The message of a condition that waiting does not change. */
export function rejection(object: (Thing & { status?: Status }) | undefined): string | undefined {
  const status = object?.status ?? {};
  // A listener's message is more specific than its Gateway's.
  const conditions = [...(status.listeners ?? []), ...(status.parents ?? []), ...(status.ancestors ?? []), status].flatMap((one) => one.conditions ?? []);
  const found = conditions.find(({ type, status, reason }) => (type === "Accepted" && status === "False") || (type === "Programmed" && reason === "AddressNotAssigned"));
  return found && (found.message || found.reason || found.type);
}

/** Fails if an object would be stored but not served, because a Gateway on a taken port could take a working service down. */
export async function previewExpose(form: ExposeForm, force: boolean, signal: AbortSignal): Promise<Attempt> {
  const parts = await plan(form, signal);
  const tried = await attempt(parts, form.namespace, undefined, signal, { ...writer(force), deletions: await obsoleteRoutes(form, parts, signal) });
  for (const { part, becomes } of tried.all) {
    const problem = rejection(becomes);
    if (problem) throw new Error(`${part.key}: ${problem}`);
  }
  return tried;
}

/** Writes the objects in one atomic change. The checks run again, since the preview may be old. */
export async function expose(form: ExposeForm, force: boolean, confirmWithin?: string): Promise<WriteResult> {
  const { all } = await previewExpose(form, force, new AbortController().signal);
  const parts = all.filter(({ is }) => is !== "deleted").map(({ part }) => part);
  const deletions = all.filter(({ is }) => is === "deleted").map(({ part }) => part);
  return apply(parts, form.namespace, undefined, { ...writer(force), confirmWithin, deletions });
}
