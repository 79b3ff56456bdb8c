// The ACL of a service, which is either `allow` and `deny`, or `clientPolicy.authorization`.
import { mergePatch } from "./merge-patch";
import type { Rule } from "./policy-forms";
import { type Spec, get, set } from "./spec-fields";

interface Authorization {
  defaultAction?: string;
  rules?: Rule[];
}

interface Lists {
  allow?: string[] | undefined;
  deny?: string[] | undefined;
}

const RULES = "clientPolicy.authorization";
const EVERY_CLIENT = ["0.0.0.0/0", "::/0"];

/** The most items in a list of a service. A rule can have more. */
const MAX_ITEMS = 1000;

/** The ACL in a service's `spec`, as a ClientTrafficPolicy has it. */
export function authorizationOf(spec: Spec): Authorization | undefined {
  const { allow, deny } = spec as Lists;
  if (!allow && !deny) return get(spec, RULES) as Authorization | undefined;
  const rules: Rule[] = [];
  if (allow) rules.push({ action: "Allow", principal: { clientCIDRs: allow.includes("any") ? EVERY_CLIENT : allow } });
  if (deny) rules.push({ action: "Deny", principal: { clientCIDRs: deny } });
  return { defaultAction: allow ? "Deny" : "Allow", rules };
}

/** The patch that gives a service this ACL, in `allow` and `deny` if they can say it. It removes the other form. */
export function aclPatch(spec: Spec, authorization: Authorization | undefined): Spec {
  if (JSON.stringify(authorization) === JSON.stringify(authorizationOf(spec))) return {};
  const lists = authorization && listsOf(authorization);
  const changed = structuredClone(spec);
  set(changed, "allow", lists?.allow);
  set(changed, "deny", lists?.deny);
  set(changed, RULES, lists ? undefined : authorization);
  return mergePatch(spec, changed);
}

function listsOf({ defaultAction = "Deny", rules = [] }: Authorization): Lists | undefined {
  const clients = (action: string) =>
    rules.flatMap((rule) => (rule.action === action ? rule.principal.clientCIDRs : []));
  const allow = clients("Allow");
  const deny = clients("Deny");
  if (rules.some((rule) => rule.name) || Math.max(allow.length, deny.length) > MAX_ITEMS) return undefined;
  // With `allow` the default action is Deny, and with `deny` alone it is Allow.
  if (allow.length === 0) return defaultAction === "Allow" && deny.length > 0 ? { deny } : undefined;
  if (defaultAction === "Allow") return undefined;
  return { allow: allow.join() === EVERY_CLIENT.join() ? ["any"] : allow, deny: deny.length > 0 ? deny : undefined };
}
