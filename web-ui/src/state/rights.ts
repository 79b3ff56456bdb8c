// What the signed-in user may do. The server decides at each request; this is so that nothing is offered in vain.
import { useQuery } from "@tanstack/react-query";
import { ask } from "../api/http";
import { type Resource, resources } from "../api/resources";
import type { Revision } from "../api/types";

interface AccessReview {
  status?: { allowed?: boolean };
}

export type Verb = "create" | "update" | "patch" | "delete" | "deletecollection" | "get" | "list" | "watch";

interface RulesReview {
  status?: { resourceRules?: { verbs: string[]; resources?: string[] }[] };
}

const WRITES = ["*", "create", "patch", "update"];
/** What everybody may create who has signed in: it is asked, or asks for a right for each object in it. */
const ASKED = /reviews$|^changesets$|^packettraces$|^rollbacks$|^confirmations$|^switchovers$/;

/** The resources that the role `operator` writes. None of them is configuration. */
const OPERATIONS = /^(drains|bans|rebalances|floatingaddresses)$/;

/** Whether one may write anything in a namespace; undefined while it is not known. */
export const useMayWrite = (namespace?: string): boolean | undefined => useWritable(namespace)?.some((name) => !ASKED.test(name));

export const useMayConfigure = (namespace?: string): boolean | undefined => useWritable(namespace)?.some((name) => !ASKED.test(name) && !OPERATIONS.test(name));

/** Returns whether the user may confirm or undo revisions. Without a right to configure, only those that change nothing but Drains. */
export function useMayRevert(namespace?: string): (revisions: Revision[]) => boolean {
  const mayConfigure = useMayConfigure(namespace);
  const mayDrain = useWritable(namespace)?.includes("drains") === true;
  return (revisions) => mayConfigure === true || (mayDrain && revisions.every(({ spec }) => spec?.changes?.every(({ kind }) => kind === "Drain")));
}

function useWritable(namespace = "default"): string[] | undefined {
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

/** Whether the user may create all the objects of a service; undefined while it is not known. */
export function useMayExpose(namespace = "default"): boolean | undefined {
  const may = [useMay("create", resources.gateway, namespace), useMay("create", resources.backend, namespace), useMay("create", resources.tcpRoute, namespace)];
  return may.includes(undefined) ? undefined : may.every(Boolean);
}
