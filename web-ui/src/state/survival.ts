// Whether a route's new sessions would survive the loss of their node.
import type { Condition, Pool } from "../api/types";

export const SURVIVES_NODE_LOSS = "guideway.dev/SurvivesNodeLoss";
const PROXIED_CONNECTIONS = "guideway.dev/ProxiedConnections";

export interface RouteSurvival {
  /** Undefined while Auto probes the endpoints. */
  survives: boolean | undefined;
  reason: string;
  message: string;
  /** Which sessions of a forwarded route would not survive. */
  exception?: string | undefined;
  /** Whether the route asks for the proxy, so that not surviving is no fault. */
  isIntended: boolean;
}

const PROXIED =
  "The route is proxied. Set its forwarding mode to Auto, NAT or DirectReturn to keep sessions through the loss of a node.";

/** Undefined if the route has no endpoint, or is forwarded and has no condition yet. */
export function routeSurvival(conditions: Condition[], pool: Pool | undefined): RouteSurvival | undefined {
  const condition = conditions.find((one) => one.type === SURVIVES_NODE_LOSS);
  if (condition) {
    const survives = condition.status === "Unknown" ? undefined : condition.status === "True";
    const exception =
      condition.reason === "Partial" ? condition : conditions.find((one) => one.type === PROXIED_CONNECTIONS);
    return {
      survives,
      reason: condition.reason ?? "",
      message: condition.message ?? "",
      exception: exception?.message,
      isIntended: false,
    };
  }
  if (!pool?.status?.endpoints?.length || pool.spec?.forwarding) return undefined;
  return { survives: false, reason: "Proxy", message: PROXIED, isIntended: true };
}
