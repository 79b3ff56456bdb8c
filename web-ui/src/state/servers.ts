// The servers of a service or of a plain Backend, as the dialogs list and change them.
import { resources } from "../api/resources";
import type { Backend, ExposedService } from "../api/types";
import { type BackendEndpoint, addressOf, backendEndpoint } from "./backend-endpoint";
import type { SpecEdit } from "./manifests";
import { type ServiceEdit, serviceEdit } from "./service-edit";

/** The object in which the servers are written. */
export type ServerSource = ExposedService | Backend;

export interface ListedEndpoint {
  address: string;
  server?: string | undefined;
  weight: number;
  standby?: boolean | undefined;
}

export interface ServerChange {
  /** As the user typed them. */
  added?: string[];
  /** Addresses of listed endpoints. */
  removed?: string[];
  /** By the address of a listed endpoint, or the text of an added one. */
  weights?: Map<string, number>;
}

export const isService = (source: ServerSource): source is ExposedService =>
  source.kind === resources.exposedService.kind;

export function endpointsOf(source: ServerSource): ListedEndpoint[] {
  if (isService(source)) return (source.status?.endpoints ?? []) as ListedEndpoint[];
  return source.spec.endpoints.map((one) => ({
    address: addressOf(one),
    server: one.server ?? undefined,
    weight: one.weight ?? 1,
    standby: one.backup,
  }));
}

/** Undefined if an endpoint that is added to a Backend has no port. */
export function serversEdit(source: ServerSource, change: ServerChange): ServiceEdit | SpecEdit | undefined {
  return isService(source) ? serviceEdit(source, servicePatch(change)) : backendEdit(source, change);
}

function servicePatch({ added, removed, weights }: ServerChange): object {
  // Null stands for the default weight.
  const entries = weights && [...weights].map(([key, weight]) => [key, weight === 1 ? null : weight]);
  return { addEndpoints: added, removeEndpoints: removed, weights: entries && Object.fromEntries(entries) };
}

function backendEdit(backend: Backend, { added = [], removed = [], weights }: ServerChange): SpecEdit | undefined {
  const weighted = (endpoint: BackendEndpoint, key: string): BackendEndpoint => {
    const weight = weights?.get(key);
    return weight === undefined ? endpoint : { ...endpoint, weight };
  };
  const kept = backend.spec.endpoints.filter((one) => !removed.includes(addressOf(one)));
  const endpoints = kept.map((one) => weighted(one, addressOf(one)));
  for (const text of added) {
    const endpoint = backendEndpoint(text);
    if (!endpoint) return undefined;
    endpoints.push(weighted(endpoint, text));
  }
  return { resource: resources.backend, object: backend, spec: { ...backend.spec, endpoints } };
}
