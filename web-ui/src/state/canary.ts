// Builds the objects of a canary: a Backend of its own, and a share of the route's weight.
import { apiVersion, resources } from "../api/resources";
import type { Backend, Thing } from "../api/types";
import { EXPOSE_LABEL, endpoint } from "./expose-form";
import type { AnyRoute } from "./topology";

export const refsOf = (route: AnyRoute) => route.spec?.rules?.[0]?.backendRefs ?? [];

export type BackendRef = ReturnType<typeof refsOf>[number];

/** The route's spec with other backendRefs in its first rule. */
export const withRefs = ({ spec }: AnyRoute, backendRefs: BackendRef[]): object => ({
  ...spec,
  rules: spec?.rules?.map((rule, index) => (index === 0 ? { ...rule, backendRefs } : rule)),
});

/** Adds a Backend with `percent` of the weight. The others share the rest in their present proportions, rounded to at least 1. */
export function withCanary(refs: BackendRef[], name: string, percent: number): BackendRef[] {
  const total = refs.reduce((sum, { weight = 1 }) => sum + weight, 0);
  const scaled = refs.map(({ weight = 1, ...ref }) => ({
    ...ref,
    weight: weight === 0 ? 0 : Math.max(1, Math.round((weight * (100 - percent)) / total)),
  }));
  return [...scaled, { group: resources.backend.group, kind: resources.backend.kind, name, weight: percent }];
}

/** It gets the health check of `template`, and the label by which a service is deleted as a whole. */
export function canaryBackend(
  route: AnyRoute,
  name: string,
  endpoints: string[],
  template: Backend | undefined,
): Thing {
  const { namespace = "", labels } = route.metadata ?? {};
  const service = labels?.[EXPOSE_LABEL];
  const metadata = { name, namespace, ...(service && { labels: { [EXPOSE_LABEL]: service } }) };
  const backend = {
    apiVersion: apiVersion(resources.backend),
    kind: resources.backend.kind,
    metadata,
    spec: { endpoints: endpoints.map(endpoint), healthCheck: template?.spec.healthCheck },
  };
  return backend;
}
