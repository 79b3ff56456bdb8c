// Alerts about nodes, floating addresses and Kubernetes sources.
import type { ReactNode } from "react";
import { resources } from "../api/resources";
import type { FloatingAddress, KubernetesSource, Node } from "../api/types";
import { counted } from "../state/format";
import { useNodes } from "../state/live";
import { nodeHealth } from "../state/node-health";
import { useObjects } from "../state/objects";
import { Message } from "./message";

function Subject({ nodes }: { nodes: Node[] }) {
  return (
    <>
      <strong>{nodes.map((node) => node.metadata?.name).join(", ")}</strong> {nodes.length === 1 ? "is" : "are"}
    </>
  );
}

/** `details` links to the Cluster page. That page omits it, and names the recovery command instead. */
export function ClusterAlerts({ details }: { details?: ReactNode }) {
  const nodes = useNodes().data?.items ?? [];
  const { lost, silent } = nodeHealth(nodes);
  return (
    <>
      {nodes.length > 0 && silent.length * 2 >= nodes.length && (
        <div className="said bad" role="alert">
          <Subject nodes={silent} /> unreachable. The other nodes keep forwarding traffic, but configuration changes need a quorum (more than half of the nodes).{" "}
          {details ?? <Message text="If the loss is permanent, see `guideway recover --help` on a remaining node." />}
        </div>
      )}
      {lost.length > 0 && (
        <div className="said bad" role="alert">
          <Subject nodes={lost} /> down. Other nodes continue forwarded sessions; the clients of any proxied connections reach the same endpoints when they reconnect. {details}
        </div>
      )}
      {nodes.flatMap(({ metadata, status }) =>
        (status?.hostProblems ?? []).map(({ reason, message }) => (
          <div className="said bad" role="alert" key={`${metadata?.name}/${reason}`}>
            <strong>{metadata?.name}</strong> has a host problem ({reason}): <Message text={message} />. {details}
          </div>
        )),
      )}
    </>
  );
}

/** Counts the floating addresses and Kubernetes sources that have a failed condition. */
export function ResourceAlerts() {
  const lists = { "floating address": useObjects<FloatingAddress>(resources.floatingAddress), "Kubernetes source": useObjects<KubernetesSource>(resources.kubernetesSource) };
  return Object.entries(lists).map(([what, { items }]) => {
    const failed = items.filter(({ status }) => status?.conditions?.some((condition) => condition.status !== "True")).length;
    if (failed === 0) return null;
    return (
      <div key={what} className="said" role="status">
        {counted(failed, what, what.endsWith("s") ? `${what}es` : `${what}s`)} {failed === 1 ? "has" : "have"} a problem. <a href="#/cluster">Details</a>
      </div>
    );
  });
}
