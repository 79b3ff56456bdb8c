// Previews and applies the Expose form, with the safety checks of `guideway expose`.
import type { WriteResult } from "../api/changes";
import type { Condition, Thing } from "../api/types";
import { EXPOSE_LABEL, type ExposeForm, ROUTES, manifest, manifests, policy } from "./expose-form";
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
  // Applying the policy without a mode removes the mode that was set earlier.
  for (const part of form.forwarding ? [] : partsOf(form, [policy(form)])) {
    if (isOwn(await stored(part, signal))) parts.push(part);
  }
  return parts;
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
  const tried = await attempt(await plan(form, signal), form.namespace, undefined, signal, writer(force));
  for (const { part, becomes } of tried.all) {
    const problem = rejection(becomes);
    if (problem) throw new Error(`${part.key}: ${problem}`);
  }
  return tried;
}

/** Writes the objects in one atomic change. The checks run again, since the preview may be old. */
export async function expose(form: ExposeForm, force: boolean, confirmWithin?: string): Promise<WriteResult> {
  const { all } = await previewExpose(form, force, new AbortController().signal);
  return apply(all.map(({ part }) => part), form.namespace, undefined, { ...writer(force), confirmWithin });
}
