// Asks the API what the user may do.
import { type Options, ask } from "./http";

export interface Access {
  verb: string;
  group: string;
  resource: string;
  subresource?: string | undefined;
  namespace?: string | undefined;
  name?: string | undefined;
}

export async function isAllowed(resourceAttributes: Access, options: Pick<Options, "signal"> = {}): Promise<boolean> {
  const body = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectAccessReview", spec: { resourceAttributes } };
  const answer = await ask<{ status?: { allowed?: boolean } }>(
    "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
    { ...options, method: "POST", body },
  );
  return answer.body.status?.allowed === true;
}

/** The permission that a GET of this path needs; undefined if it is not a resource's. */
export function accessOf(path: string, isWatch: boolean): Access | undefined {
  const [, group = "", namespace, resource, name] =
    /^\/(?:api|apis\/([^/]+))\/[^/]+(?:\/namespaces\/([^/]+)(?=\/))?\/([^/]+)(\/.+)?$/.exec(path) ?? [];
  return resource ? { verb: name ? "get" : isWatch ? "watch" : "list", group, resource, namespace } : undefined;
}
