// What the signed-in user may do. The server decides at each request; this is so that nothing is offered in vain.
import { useQueries, useQuery } from "@tanstack/react-query";
import { isAllowed } from "../api/access";
import { ask } from "../api/http";
import { type Resource, discover, resources } from "../api/resources";
import type { Revision } from "../api/types";

export type Verb = "create" | "update" | "patch" | "delete" | "deletecollection" | "get" | "list" | "watch";

interface RulesReview {
  status?: { resourceRules?: { verbs: string[]; resources?: string[] }[] };
}

const WRITES = ["*", "create", "patch", "update"];

/** The kinds that can be applied; undefined until the API has named them. */
export const useWritableKinds = (): Resource[] | undefined => useQuery({ queryKey: ["discovery"], staleTime: Infinity, queryFn: discover }).data;

/** Whether one may write anything in a namespace; undefined while it is not known. */
export function useMayWrite(namespace = "default"): boolean | undefined {
  const kinds = useWritableKinds();
  const { data } = useQuery({
    queryKey: ["may-write", namespace],
    staleTime: 60_000,
    queryFn: async ({ signal }) => {
      const body = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectRulesReview", spec: { namespace } };
      const answer = await ask<RulesReview>("/apis/authorization.k8s.io/v1/selfsubjectrulesreviews", { method: "POST", body, signal });
      const rules = answer.body.status?.resourceRules ?? [];
      return rules.filter((rule) => rule.verbs.some((verb) => WRITES.includes(verb))).flatMap((rule) => rule.resources ?? []);
    },
  });
  return kinds && data?.some((name) => name === "*" || kinds.some(({ plural }) => plural === name));
}

/** The verb that undoes a change. */
const UNDOING: Record<string, Verb | undefined> = { Created: "delete", Deleted: "create" };

/** Returns whether the user may confirm or undo some of these revisions, which needs the right to write each of their objects. */
export function useMayRevert(all: Revision[]): (revisions: Revision[]) => boolean {
  const kinds = useWritableKinds();
  const needsOf = ({ spec }: Revision) => (spec?.changes ?? []).map(({ action = "", kind, namespace }) => ({ verb: UNDOING[action] ?? "patch", resource: kinds?.find((one) => one.kind === kind), namespace }));
  const needs = new Map(all.flatMap(needsOf).flatMap(({ verb, resource, namespace }) => (resource ? [mayQuery(verb, resource, namespace)] : [])).map((query) => [String(query.queryKey), query]));
  const answers = useQueries({ queries: [...needs.values()] });
  const allowed = new Set([...needs.keys()].filter((_, index) => answers[index]?.data));
  return (revisions) => revisions.flatMap(needsOf).every(({ verb, resource, namespace }) => resource && allowed.has(String(mayQuery(verb, resource, namespace).queryKey)));
}

export const askMay = (verb: Verb, { group, plural }: Resource, namespace: string | undefined, signal: AbortSignal, subresource?: string, name?: string): Promise<boolean> =>
  isAllowed({ verb, group, resource: plural, subresource, namespace, name }, { signal });

function mayQuery(verb: Verb, resource: Resource, namespace?: string, subresource?: string, name?: string) {
  const place = resource.namespaced ? namespace : undefined;
  return { queryKey: ["may", verb, resource.group, resource.plural, place ?? "", subresource, name], staleTime: 60_000, queryFn: ({ signal }: { signal: AbortSignal }) => askMay(verb, resource, place, signal, subresource, name) };
}

/** Whether one may; undefined while it is not known. */
export const useMay = (verb: Verb, resource: Resource, namespace?: string, subresource?: string, name?: string): boolean | undefined => useQuery(mayQuery(verb, resource, namespace, subresource, name)).data;

/** Whether the user may create all the objects of a service; undefined while it is not known. */
export function useMayExpose(namespace = "default"): boolean | undefined {
  const may = [useMay("create", resources.gateway, namespace), useMay("create", resources.backend, namespace), useMay("create", resources.tcpRoute, namespace)];
  return may.includes(undefined) ? undefined : may.every(Boolean);
}
