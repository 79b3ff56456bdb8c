// Reads, previews and writes an ExposedService. Each write names the version that the user saw, so it cannot undo another's.
import { submitService } from "../api/changes";
import { ApiError, type Options, ask } from "../api/http";
import { path, resources } from "../api/resources";
import type { ExposedService, Thing } from "../api/types";
import { type Attempt, compared, parse } from "./manifests";
import type { ServiceName } from "./owner";

export interface ServiceEdit extends ServiceName {
  /** The service as the user saw it; undefined if it is new. */
  opened: ExposedService | undefined;
  /** A merge patch of its `spec`; undefined deletes the service. */
  patch: object | undefined;
}

/** The service is no longer the one that the user saw. */
export class Outdated extends Error {
  constructor(
    { namespace, name, patch }: ServiceEdit,
    readonly current: ExposedService,
  ) {
    const outcome = patch ? "Nothing was saved." : "Nothing was deleted. To delete it still, reopen this dialog.";
    super(`Someone else changed ${namespace}/${name} after you opened it. ${outcome}`);
    this.name = "Outdated";
  }
}

export async function loadService({ namespace, name }: ServiceName, signal?: AbortSignal): Promise<ExposedService> {
  const answer = await ask<ExposedService>(path(resources.exposedService, name, namespace), signal ? { signal } : {});
  return answer.body;
}

export function serviceEdit(opened: ExposedService, patch: object | undefined): ServiceEdit {
  const { namespace = "", name = "" } = opened.metadata ?? {};
  return { namespace, name, opened, patch };
}

/** Throws `Outdated` if the write is refused, and the service has changed. */
export async function writeService(edit: ServiceEdit, options: Options) {
  const { namespace, name, opened, patch } = edit;
  const resourceVersion = opened?.metadata?.resourceVersion;
  try {
    return await submitService({ namespace, name, resourceVersion }, patch, options);
  } catch (error) {
    // A 409 can also be a taken name. A patch for an old version can be invalid for the new one, which the API may find first.
    if (!(error instanceof ApiError && [409, 422].includes(error.code))) throw error;
    const current = await loadService(edit, options.signal).catch(() => undefined);
    if (current && current.metadata?.resourceVersion !== resourceVersion) throw new Outdated(edit, current);
    throw error;
  }
}

export async function previewService(edit: ServiceEdit, signal: AbortSignal): Promise<Attempt> {
  const { service, ...result } = await writeService(edit, { query: { dryRun: "All" }, signal });
  const manifests = (service.status?.manifests ?? []) as Thing[];
  const backend = edit.opened && manifests.find(({ kind }) => kind === resources.backend.kind);
  const { parts } = parse(JSON.stringify(service), edit.namespace);
  return { ...result, all: parts.map((part) => ({ ...compared(part, edit.opened, part.manifest), backend })) };
}
