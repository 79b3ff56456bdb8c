// Traffic from listeners through routes to endpoints, drawn from the traffic statistics.
import { useMemo } from "react";
import { Card, Empty, Fault, Loading, PageHead, Segments, Warnings } from "../parts/basics";
import { FlowDiagram } from "../parts/flow-diagram";
import { type Metric, layoutFlow } from "../state/flow";
import { count, moment } from "../state/format";
import { usePools } from "../state/live";
import { useNamespace } from "../state/objects";
import { replaceQuery, usePlace } from "../state/route";
import { useListenerLabels } from "../state/services";
import { scope } from "../state/shell";
import { useAllStats } from "../state/stats";
import { throughput } from "../state/stats-table";

const METRICS = [
  { value: "rate", text: "connection rate", metric: ({ status }) => status?.total?.rates?.sessions ?? 0 },
  { value: "bytes", text: "throughput", metric: throughput },
  { value: "sessions", text: "active sessions", metric: ({ status }) => status?.total?.activeSessions ?? 0 },
] as const satisfies { value: string; text: string; metric: Metric }[];

export function FlowPage() {
  const namespace = useNamespace();
  const { query } = usePlace();
  const { value, metric } = METRICS.find(({ value }) => value === query.get("by")) ?? METRICS[0];
  const search = query.get("search") ?? "";
  const { data, error, isPending, dataUpdatedAt } = useAllStats(namespace, "5m");
  const pools = usePools();
  const labelOf = useListenerLabels();
  const flow = useMemo(() => layoutFlow(data?.items ?? [], pools.data?.items ?? [], metric, search, labelOf), [data, pools.data, metric, search, labelOf]);
  return (
    <>
      <PageHead
        title="Flow"
        lead="New sessions, bytes and errors per second over the last 10 to 20 seconds, problems first. Select a name or its errors to see the sessions."
        command={`kubectl get trafficstats ${scope(namespace)}\nkubectl get pools ${scope(namespace)}`}
      >
        <input className="input" type="search" aria-label="Search the flow" placeholder="Name or address" value={search} onChange={(event) => replaceQuery({ search: event.target.value })} />
        <div className="hide-phone">
          <Segments label="Width of the bands" options={METRICS} value={value} onChange={(by) => replaceQuery({ by })} />
        </div>
      </PageHead>
      <Fault error={error} what="Failed to load traffic statistics." />
      <Fault error={pools.error} what="Failed to load the routes’ listeners." />
      <Warnings texts={data?.warnings ?? []} />
      {(isPending || pools.isPending) && <Loading what="the flow" />}
      {data && !pools.isPending && (
        <Card title="Listeners → routes → endpoints" actions={<span className="small quiet">as of {moment(dataUpdatedAt)}</span>}>
          {flow.omitted > 0 && (
            <p className="said info">
              Not drawn: {count(flow.omitted)} with fewer problems or less traffic. Search, or see <a href="#/statistics">Statistics</a>.
            </p>
          )}
          {flow.nodes.length > 0 ? <FlowDiagram flow={flow} labelOf={labelOf} /> : <Empty title={search ? "Nothing matches" : "No listeners or routes"} />}
        </Card>
      )}
    </>
  );
}
