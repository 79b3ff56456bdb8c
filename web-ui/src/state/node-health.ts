// Sorts nodes by their health.
import type { Node } from "../api/types";

/** Whether the node reported its own status. Otherwise its role is the last known one. */
export const answers = (node: Node): boolean =>
  node.status?.live === true && node.status.conditions?.[0]?.status !== "Unknown";

export function nodeHealth(nodes: Node[]) {
  return {
    ready: nodes.filter((node) => node.status?.conditions?.[0]?.status === "True"),
    lost: nodes.filter((node) => !node.status?.live),
    silent: nodes.filter((node) => !answers(node)),
    hasLeader: nodes.some((node) => node.status?.role === "leader" && answers(node)),
  };
}
