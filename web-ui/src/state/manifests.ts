// Manifests as people write them: read, tried and applied.
import { parseAllDocuments, stringify } from "yaml";
import { type WriteResult, submitChangeSet } from "../api/changes";
import { ApiError, ask } from "../api/http";
import { type Resource, path, resourceOf } from "../api/resources";
import type { Thing } from "../api/types";
import { type ManagedFields, applyConfiguration } from "./apply-configuration";
import { type DiffLine, diff, differs } from "./diff";
import { type ServiceName, ownerOf } from "./owner";

/** Times that an object is replaced which the server changes meanwhile. */
const TRIES = 5;

/** Options of server-side apply. */
export interface Writer {
  fieldManager: string;
  force: boolean;
  /** The cluster undoes the change unless it is confirmed within this duration. */
  confirmWithin?: string | undefined;
  /** Objects that the same change deletes. */
  deletions?: Part[];
}

export const EDITOR: Writer = { fieldManager: "guideway-dashboard", force: true };

export interface Part {
  key: string;
  manifest: Thing;
  resource: Resource;
  namespace: string | undefined;
  name: string;
}

export interface Parsed {
  parts: Part[];
  faults: string[];
}

/** An object that was opened to be edited, as it was then. */
export interface Opened {
  key: string;
  text: string;
  version: string | undefined;
  /** Further edits are compared with the stored object, whatever has happened to it. */
  follows?: boolean;
}

const keyOf = (resource: Resource, name: string, namespace: string | undefined): string => `${resource.kind} ${namespace ? `${namespace}/` : ""}${name}`;

/** The objects of a text; what cannot be read is said with its line. */
export function parse(text: string, namespace: string): Parsed {
  const parts: Part[] = [];
  const faults: string[] = [];
  const manifests: Thing[] = [];
  for (const document of parseAllDocuments(text)) {
    if (document.errors.length > 0) {
      faults.push(...document.errors.map((error) => error.message.split("\n")[0] ?? error.message));
      continue;
    }
    let manifest: Thing | null;
    try {
      manifest = document.toJS() as Thing | null;
    } catch (error) {
      // An alias that leads nowhere, as an unquoted wildcard is one, shows only now.
      faults.push(error instanceof Error ? error.message : String(error));
      continue;
    }
    if (manifest === null || manifest === undefined) continue;
    const { items } = manifest as { items?: unknown };
    manifests.push(...(manifest.kind?.endsWith?.("List") && Array.isArray(items) ? (items as Thing[]) : [manifest]));
  }
  for (const manifest of manifests) {
    if (typeof manifest !== "object" || manifest === null || Array.isArray(manifest)) {
      faults.push("a document must be one object, with apiVersion, kind and metadata");
      continue;
    }
    const resource = resourceOf(manifest);
    const name = manifest.metadata?.name;
    if (!resource) faults.push(`${manifest.apiVersion ?? "no apiVersion"}, ${manifest.kind ?? "no kind"}: unknown or read-only kind`);
    else if (!name) faults.push(`${manifest.kind}: metadata.name is required`);
    else {
      const place = resource.namespaced ? (manifest.metadata?.namespace ?? namespace) : undefined;
      parts.push({ key: keyOf(resource, name, place), manifest, resource, namespace: place, name });
    }
  }
  return { parts, faults };
}

/** An object as people write it: without what the server keeps in it for itself. */
export function bare(thing: Thing): Thing {
  const { status: _status, ...rest } = thing as Thing & { status?: unknown };
  const { managedFields: _managed, uid: _uid, resourceVersion: _version, creationTimestamp: _created, generation: _generation, ...metadata } = (rest.metadata ?? {}) as Record<string, unknown>;
  return { apiVersion: rest.apiVersion, kind: rest.kind, ...rest, metadata } as Thing;
}

export const readable = (thing: Thing): string => stringify(bare(thing)).trimEnd();

/** Reads an object that is to be edited. */
export async function openToEdit(resource: Resource, name: string, namespace: string | undefined): Promise<Opened & { owner?: ServiceName }> {
  const { body } = await ask<Thing>(path(resource, name, namespace));
  const owner = ownerOf(body);
  return { ...opened(keyOf(resource, name, namespace), body), ...(owner && { owner }) };
}

const opened = (key: string, object: Thing): Opened => ({ key, text: readable(object), version: object.metadata?.resourceVersion });

export interface SpecEdit {
  resource: Resource;
  /** As it was when the dialog opened, so that a concurrent change is a conflict. */
  object: Thing;
  spec: object;
}

/** The edit that gives an object another spec. An object that is not stored yet is created. */
export function withSpec(resource: Resource, object: Thing, spec: unknown): { part: Part; edited: Opened } {
  const { name = "", namespace } = object.metadata ?? {};
  const key = keyOf(resource, name, namespace);
  return { part: { key, manifest: { ...bare(object), spec } as Thing, resource, namespace, name }, edited: opened(key, object) };
}

export async function stored(part: Part, signal?: AbortSignal): Promise<Thing | undefined> {
  try {
    return (await ask<Thing>(path(part.resource, part.name, part.namespace), signal ? { signal } : {})).body;
  } catch (error) {
    if (error instanceof ApiError && error.code === 404) return undefined;
    throw error;
  }
}

/** Some of the objects are written, and the last is not. */
export class PartlyApplied extends Error {
  constructor(done: Part[], failed: Part, cause: unknown) {
    super(`${done.map((part) => part.key).join(", ")} applied; ${failed.key} failed: ${cause instanceof Error ? cause.message : String(cause)}`, { cause });
    this.name = "PartlyApplied";
  }
}

interface Written extends WriteResult {
  /** What each object has become, by the key of its part. */
  objects: Map<string, Thing>;
  /** Whether the edited object needs a PUT. */
  replaces?: boolean;
}

/**
 * Writes the parts, or, with a signal, only tries to. They are applied in one set, all of them at one moment or none. An edit that
 * server-side apply cannot express comes after them, and replaces its object.
 */
async function write(parts: Part[], namespace: string, edited: Opened | undefined, { fieldManager, force, confirmWithin, deletions = [] }: Writer, trying?: AbortSignal): Promise<Written> {
  const options: { signal?: AbortSignal } = trying ? { signal: trying } : {};
  const query = { fieldManager, fieldValidation: "Strict", ...(trying ? { dryRun: "All" } : {}) };
  const submit = (set: Part[]) => applySet(set, deletions, namespace, confirmWithin, { ...options, query: { ...query, force } });
  const whole = parts.find((part) => part.key === edited?.key);
  const before = whole && (await stored(whole, trying));
  if (!whole || !before || !edited) return submit(parts);
  if (edited.follows) edited = opened(edited.key, before);
  if (!edited.version) throw new Error(`${whole.key} was created after you opened the form. Reopen it to load the current settings.`);

  const { managedFields = [] } = before.metadata as { managedFields?: ManagedFields[] };
  const configuration = applyConfiguration(bare(before), whole.manifest, managedFields, fieldManager);
  if (configuration) {
    return unlessEdited({ ...whole, manifest: configuration }, edited, before, trying, (manifest) => submit(parts.map((part) => (part === whole ? { ...part, manifest } : part))));
  }
  if (confirmWithin && !trying) throw new Error(`This edit replaces ${whole.key}, so it cannot be rolled back automatically. Set automatic rollback to off.`);
  const others = parts.filter((part) => part !== whole);
  const { objects, warnings, losses }: Written = others.length > 0 ? await submit(others) : { objects: new Map(), warnings: [] };
  try {
    const answer = await unlessEdited(whole, edited, before, trying, (body) => ask<Thing>(path(whole.resource, whole.name, whole.namespace), { ...options, query, method: "PUT", body }));
    objects.set(whole.key, answer.body);
    warnings.push(...answer.warnings);
    if (trying && others.length > 0) warnings.push(`${whole.key} is replaced after the others; its dry run does not take them into account`);
  } catch (error) {
    throw trying || others.length === 0 ? error : new PartlyApplied(others, whole, error);
  }
  return { objects, warnings, losses, replaces: true };
}

/** Again, if the server itself has changed the object meanwhile, such as its status: that is nobody's edit. */
async function unlessEdited<T>(part: Part, edited: Opened, before: Thing, signal: AbortSignal | undefined, send: (manifest: Thing) => Promise<T>): Promise<T> {
  let now = before;
  for (let turn = 1; ; turn += 1) {
    const isEdited = readable(now) !== edited.text;
    const resourceVersion = isEdited ? edited.version : now.metadata?.resourceVersion;
    try {
      return await send({ ...part.manifest, metadata: { ...part.manifest.metadata, resourceVersion } } as Thing);
    } catch (error) {
      if (isEdited || turn === TRIES || !(error instanceof ApiError && error.code === 409)) throw error;
      now = (await stored(part, signal)) ?? now;
    }
  }
}

interface Writing {
  query: Record<string, string | boolean>;
  signal?: AbortSignal;
}

async function applySet(parts: Part[], deleted: Part[], namespace: string, confirmWithin: string | undefined, options: Writing): Promise<Written> {
  const deletions = deleted.map(({ manifest: { apiVersion, kind }, name, namespace }) => ({ apiVersion, kind, metadata: { name, namespace } }));
  const spec = { objects: parts.map((part) => part.manifest), ...(deletions.length > 0 && { deletions }), confirmWithin };
  const result = await submitChangeSet(spec, namespace, options, parts.map((part) => part.key));
  const written = (result.objects ?? []).flatMap(({ object, result }) => parse(JSON.stringify(object), namespace).parts.map((part) => ({ part, isDeleted: result === "Deleted" })));
  const objects = new Map(written.filter(({ isDeleted }) => !isDeleted).map(({ part }) => [part.key, part.manifest]));
  return { ...result, objects };
}

export interface Tried {
  part: Part;
  is: "new" | "changed" | "same" | "deleted";
  /** The object as it would be. */
  becomes: Thing | undefined;
  /** The Backend that a service would have, from which its tables follow. */
  backend?: Thing | undefined;
  lines: DiffLine[];
}

export interface Attempt extends Omit<Written, "objects"> {
  all: Tried[];
}

export function compared(part: Part, was: Thing | undefined, becomes: Thing | undefined): Tried {
  const lines = diff(was ? readable(was) : "", becomes ? readable(becomes) : "");
  return { part, is: !becomes ? "deleted" : !was ? "new" : differs(lines) ? "changed" : "same", becomes, lines };
}

/** What would become of the parts. Fails if any of them would be refused. */
export async function attempt(parts: Part[], namespace: string, edited: Opened | undefined, signal: AbortSignal, writer = EDITOR): Promise<Attempt> {
  const { objects, ...result } = await write(parts, namespace, edited, writer, signal);
  const all: Tried[] = [];
  for (const part of parts) all.push(compared(part, await stored(part, signal), objects.get(part.key)));
  return { all, ...result };
}

/** Applies the parts. Gives the opened object as it is then, to be edited further. */
export async function apply(parts: Part[], namespace: string, edited: Opened | undefined, writer = EDITOR): Promise<WriteResult & { opened: Opened | undefined }> {
  const { objects, ...result } = await write(parts, namespace, edited, writer);
  const object = edited && objects.get(edited.key);
  return { ...result, opened: object ? { ...opened(edited.key, object), follows: true } : edited };
}
