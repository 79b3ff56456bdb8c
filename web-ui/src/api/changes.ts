// The requests that make, check, confirm and undo a configuration change.
import { type Answer, type Options, ask } from "./http";
import { type Resource, apiVersion, collection, path, resources } from "./resources";
import type { ChangeSet, ExposedService, Rollback, RolloutReview } from "./types";

/** Longer than a read's, since the server asks every node for the impact. */
const WRITE_TIMEOUT_MS = 60_000;

/** The response to a write or a dry run. Only a ChangeSet has more than warnings. */
export interface WriteResult {
  /** Includes the losses. */
  warnings: string[];
  /** What the change stops. */
  losses?: string[] | undefined;
  /** Replaces the usual report, if the result is known only afterwards. */
  done?: string;
  revision?: number | undefined;
  rollout?: object | undefined;
}

function create<T>(
  resource: Resource,
  spec: object,
  options: Options = {},
  namespace?: string,
  annotations?: Record<string, string>,
): Promise<Answer<T>> {
  const body = {
    apiVersion: apiVersion(resource),
    kind: resource.kind,
    metadata: { name: "dashboard", annotations },
    spec,
  };
  return ask<T>(collection(resource, namespace), { timeout: WRITE_TIMEOUT_MS, ...options, method: "POST", body });
}

export const dryRun = (signal: AbortSignal): Options => ({ query: { dryRun: "All" }, signal });

/** Errors and warnings call the objects by `objectNames`. */
export async function submitChangeSet(
  spec: object,
  namespace = "default",
  options?: Options,
  objectNames: string[] = [],
) {
  const { body, warnings } = await create<ChangeSet>(resources.changeSet, spec, options, namespace, {
    "guideway.dev/object-names": JSON.stringify(objectNames),
  });
  return { ...body.status, warnings };
}

interface ServiceVersion {
  namespace: string;
  name: string;
  /** The version that must still be stored; undefined for a service that must not exist yet. */
  resourceVersion: string | undefined;
}

function serviceRequest({ namespace, name, resourceVersion }: ServiceVersion, spec: object | undefined) {
  const resource = resources.exposedService;
  const at = path(resource, name, namespace);
  if (!spec) return { at, method: "DELETE", body: { preconditions: { resourceVersion } } };
  if (resourceVersion) return { at, method: "PATCH", body: { metadata: { resourceVersion }, spec } };
  const body = { apiVersion: apiVersion(resource), kind: resource.kind, metadata: { name }, spec };
  return { at: collection(resource, namespace), method: "POST", body };
}

/** Creates or patches a service with a `spec`, and deletes it without one. */
export async function submitService(service: ServiceVersion, spec: object | undefined, options: Options = {}) {
  const { at, ...request } = serviceRequest(service, spec);
  const { body, warnings } = await ask<ExposedService>(at, { timeout: WRITE_TIMEOUT_MS, ...options, ...request });
  return { ...body.status?.change, warnings: [...warnings, ...(body.status?.advice ?? [])], service: body };
}

export const reviewRollout = (rollout: object) => create<RolloutReview>(resources.rolloutReview, rollout);

export const confirmRevision = (revision: number) => create(resources.confirmation, { revision });

/** Undoes this revision and no later one. */
export const undoRevision = (revision: number, options?: Options) =>
  create<Rollback>(resources.rollback, { revision }, options);
