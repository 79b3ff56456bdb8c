// Traffic from listeners through routes to endpoints, drawn from the traffic statistics.
import { useMemo } from "react";
import { Card, Empty, Fault, Loading, PageHead, Segments, Warnings } from "../parts/basics";
import { FlowDiagram } from "../parts/flow-diagram";
import { Listing } from "../parts/listing";
import { type Flow, type Metric, flowGroups, layoutFlow, searchText } from "../state/flow";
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
  const { data, error, isPending, dataUpdatedAt } = useAllStats(namespace, "5m");
  const pools = usePools();
  const labelOf = useListenerLabels();
  const groups = useMemo(
    () => flowGroups(data?.items ?? [], pools.data?.items ?? [], metric),
    [data, pools.data, metric],
  );
  return (
    <>
      <PageHead
        title="Flow"
        lead="New sessions, bytes and errors per second over the last 10 to 20 seconds, problems first. Select a name or its errors to see the sessions."
        command={`guideway get trafficstats ${scope(namespace)}\nguideway get pools ${scope(namespace)}`}
      >
        <div className="hide-phone">
          <Segments
            label="Width of the bands"
            options={METRICS}
            value={value}
            onChange={(by) => replaceQuery({ by, page: undefined })}
          />
        </div>
      </PageHead>
      <Fault error={error} what="Failed to load traffic statistics." />
      <Fault error={pools.error} what="Failed to load the routes’ listeners." />
      <Warnings texts={data?.warnings ?? []} />
      {(isPending || pools.isPending) && <Loading what="the flow" />}
      {data && !pools.isPending && (
        <Card
          title="Listeners → routes → endpoints"
          actions={<span className="small quiet">as of {moment(dataUpdatedAt)}</span>}
        >
          {groups.length === 0 ? (
            <Empty title="No listeners or routes" />
          ) : (
            <Listing items={groups} what="routes and listeners" text={(group) => searchText(group, labelOf)} main>
              {(shown) => <Drawn flow={layoutFlow(shown, metric)} labelOf={labelOf} />}
            </Listing>
          )}
        </Card>
      )}
    </>
  );
}

function Drawn({ flow, labelOf }: { flow: Flow; labelOf: (key: string) => string }) {
  return (
    <>
      {flow.omitted > 0 && (
        <p className="said info">
          Not drawn: {count(flow.omitted)} of these routes’ listeners and endpoints, with fewer problems or less
          traffic. <a href="#/statistics">Statistics</a> has every endpoint.
        </p>
      )}
      <FlowDiagram flow={flow} labelOf={labelOf} />
    </>
  );
}
