// Finds the services that only redirect to HTTPS. They have a Gateway, and no route.
import { resources } from "../api/resources";
import { useObjects } from "./objects";
import type { Configured } from "./policy-targets";

/** Returns whether a Gateway, given as `namespace/name`, redirects on all listeners or on the named one. */
export function useRedirects(): (gateway: string, listener?: string) => boolean {
  const policies = useObjects<Configured>(resources.clientTrafficPolicy).items;
  const targets = policies
    .filter(({ spec }) => spec.redirectToHTTPS === true)
    .flatMap(({ metadata, spec }) =>
      (spec.targetRefs ?? []).map(({ name, sectionName = "" }) => `${metadata?.namespace}/${name} ${sectionName}`),
    );
  const known = new Set(targets);
  return (gateway, listener = "") => known.has(`${gateway} `) || known.has(`${gateway} ${listener}`);
}
