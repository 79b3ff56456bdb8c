// The Kubernetes sources: connection state, lag and problems of each.
import { resources } from "../api/resources";
import type { KubernetesSource } from "../api/types";
import { moment } from "../state/format";
import { useObjects } from "../state/objects";
import { Badge, Card } from "./basics";
import { Listing } from "./listing";
import { Message } from "./message";

/** Renders nothing in a cluster without sources. */
export function KubernetesSources() {
  const { items } = useObjects<KubernetesSource>(resources.kubernetesSource);
  if (items.length === 0) return null;
  return (
    <Card title="Kubernetes sources" flush>
      <Listing items={items} what="Kubernetes sources" text={({ metadata }) => metadata?.name ?? ""}>
        {(shown) => (
          <div className="table-box">
            <table className="table" aria-label="Kubernetes sources">
              <thead>
                <tr>
                  <th>Source</th>
                  <th>Endpoints</th>
                  <th>Objects</th>
                  <th>Lag</th>
                  <th>State</th>
                </tr>
              </thead>
              <tbody>
                {shown.map((source) => (
                  <Row key={source.metadata?.name} source={source} />
                ))}
              </tbody>
            </table>
          </div>
        )}
      </Listing>
    </Card>
  );
}

function Row({ source: { metadata, spec, status } }: { source: KubernetesSource }) {
  const conditions = status?.conditions ?? [];
  const failed = conditions.filter((condition) => condition.status !== "True");
  const stale = failed.find((condition) => condition.type === "Synced");
  return (
    <tr>
      <td className="mono">{metadata?.name}</td>
      <td>{spec.endpoints}</td>
      <td>{status?.objects ?? 0}</td>
      <td>
        {stale ? `not synced since ${moment(stale.lastTransitionTime)}` : `${String(status?.lagMilliseconds ?? 0)} ms`}
      </td>
      <td>
        {conditions.length === 0 && <Badge>pending</Badge>}
        {conditions.length > 0 && failed.length === 0 && <Badge tone="good">synced</Badge>}
        {failed.map((condition) => (
          <div key={condition.type}>
            <Badge tone={condition.type === "Connected" ? "bad" : "warn"}>{condition.reason}</Badge>{" "}
            <Message text={condition.message} />
          </div>
        ))}
      </td>
    </tr>
  );
}
