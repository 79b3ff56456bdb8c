// What the signed-in user may do. The server decides at each request; this is so that nothing is offered in vain.
import { useQuery } from "@tanstack/react-query";
import { ask } from "../api/http";
import type { Resource } from "../api/resources";

interface AccessReview {
  status?: { allowed?: boolean };
}

export type Verb = "create" | "update" | "patch" | "delete" | "deletecollection" | "get" | "list" | "watch";

interface RulesReview {
  status?: { resourceRules?: { verbs: string[]; resources?: string[] }[] };
}

const WRITES = ["*", "create", "patch", "update"];
/** What everybody may create who has signed in: it is asked, or asks for a right for each object in it. */
const ASKED = /reviews$|^changesets$|^packettraces$|^rollbacks$|^confirmations$/;

/** Whether one may write anything in a namespace; undefined while it is not known. */
export function useMayWrite(namespace = "default"): boolean | undefined {
  const { data } = useQuery({
    queryKey: ["may-write", namespace],
    staleTime: 60_000,
    queryFn: async ({ signal }) => {
      const body = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectRulesReview", spec: { namespace } };
      const answer = await ask<RulesReview>("/apis/authorization.k8s.io/v1/selfsubjectrulesreviews", { method: "POST", body, signal });
      const rules = answer.body.status?.resourceRules ?? [];
      return rules.some((rule) => rule.verbs.some((verb) => WRITES.includes(verb)) && (rule.resources ?? []).some((name) => !ASKED.test(name)));
    },
  });
  return data;
}

/** Asks the server whether one may. */
export async function askMay(verb: Verb, resource: Resource, namespace: string | undefined, signal: AbortSignal): Promise<boolean> {
  const attributes = { verb, group: resource.group, resource: resource.plural, ...(namespace ? { namespace } : {}) };
  const body = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectAccessReview", spec: { resourceAttributes: attributes } };
  const answer = await ask<AccessReview>("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", { method: "POST", body, signal });
  return answer.body.status?.allowed === true;
}

/** Whether one may; undefined while it is not known. */
export function useMay(verb: Verb, resource: Resource, namespace?: string): boolean | undefined {
  const place = resource.namespaced ? namespace : undefined;
  const { data } = useQuery({
    queryKey: ["may", verb, resource.group, resource.plural, place ?? ""],
    staleTime: 60_000,
    queryFn: ({ signal }) => askMay(verb, resource, place, signal),
  });
  return data;
}
