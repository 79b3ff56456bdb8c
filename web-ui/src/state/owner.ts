// The service that an object is a part of. A part is read-only, so every change to one is written to its service.
import { type Resource, apiVersion, resources } from "../api/resources";
import type { Thing } from "../api/types";
import { useMay } from "./rights";

export interface ServiceName {
  namespace: string;
  name: string;
}

/** Undefined for a plain object, whatever its labels. */
export function ownerOf({ metadata }: Thing): ServiceName | undefined {
  const owner = metadata?.ownerReferences?.find(
    (reference) =>
      reference.kind === resources.exposedService.kind && reference.apiVersion === apiVersion(resources.exposedService),
  );
  return owner && { namespace: metadata?.namespace ?? "", name: owner.name };
}

export function isPartOf(thing: Thing, service: ServiceName): boolean {
  const owner = ownerOf(thing);
  return owner?.namespace === service.namespace && owner.name === service.name;
}

/** Whether the user may patch an object, or its service if it is a part. */
export function useMayChange(resource: Resource, thing: Thing): boolean | undefined {
  const owner = ownerOf(thing);
  const written = owner ? resources.exposedService : resource;
  return useMay("patch", written, thing.metadata?.namespace, undefined, owner?.name);
}
