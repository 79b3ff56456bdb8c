// The settings in force for a Gateway, a ListenerSet or a route, as the API computes them.
import { type UseQueryResult, useQuery } from "@tanstack/react-query";
import { OWN_STATE, ask } from "../api/http";
import { path, resources } from "../api/resources";
import type { EffectivePolicy } from "../api/types";
import type { Target } from "./policy-targets";

const REFRESH_MS = 3_000;

export function useEffectivePolicy(target: Target | undefined): UseQueryResult<EffectivePolicy["status"]> {
  const { kind = "", namespace, name } = target ?? {};
  const at = path(resources.effectivePolicy, `${kind.toLowerCase()}.${name}`, namespace);
  return useQuery({
    queryKey: ["effective-policy", at],
    enabled: name !== undefined,
    refetchInterval: REFRESH_MS,
    queryFn: async ({ signal }) => (await ask<EffectivePolicy>(at, { query: OWN_STATE, signal })).body.status,
  });
}

export type Allowed = NonNullable<NonNullable<EffectivePolicy["status"]>["allowed"]>;

/** The limits of a namespace's ExposurePolicies: empty without any, and undefined until they are known. */
export function useAllowed(namespace: string): Allowed | undefined {
  const at = path(resources.effectivePolicy, `namespace.${namespace}`, namespace);
  const { data, isError } = useQuery({
    queryKey: ["allowed", namespace],
    enabled: namespace !== "",
    retry: false,
    queryFn: async ({ signal }) =>
      (await ask<EffectivePolicy>(at, { query: OWN_STATE, signal })).body.status?.allowed ?? {},
  });
  // The dry run still names what is refused.
  return isError ? {} : data;
}
