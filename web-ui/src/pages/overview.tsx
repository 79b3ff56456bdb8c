// The front page: whether anything is wrong, the traffic, and recent events.
import { Card, Empty, Fault, PageHead, Stat } from "../parts/basics";
import { Problems } from "../parts/problems";
import { Timeline, toTold } from "../parts/timeline";
import { RouteProblems, TrafficCharts, TrafficTiles } from "../parts/traffic";
import { highlights } from "../state/highlights";
import { useEvents, useNodes, useWidest } from "../state/live";
import { nodeHealth } from "../state/node-health";
import { useNamespace } from "../state/objects";
import { within } from "../state/shell";

const MAX_EVENTS = 40;

export function OverviewPage() {
  const namespace = useNamespace();
  const nodes = useNodes().data?.items;
  const events = useEvents(useWidest());
  const recent = highlights(events.data?.items ?? [], MAX_EVENTS).map(toTold);
  const { ready, lost, silent, hasLeader } = nodeHealth(nodes ?? []);
  const note =
    lost.length > 0
      ? `${lost.length} down`
      : silent.length > 0
        ? `${silent.length} unreachable`
        : hasLeader
          ? "all reachable"
          : "no leader: writes are unavailable";
  return (
    <>
      <PageHead title="Overview" command={`guideway status\nguideway stats${within(namespace)}`} />
      <TrafficTiles>
        {nodes && (
          <Stat
            label="Ready nodes"
            bad={ready.length < nodes.length || !hasLeader}
            note={<a href="#/cluster">{note}</a>}
          >
            {ready.length} of {nodes.length}
          </Stat>
        )}
      </TrafficTiles>
      <Problems />
      <RouteProblems />
      <TrafficCharts />
      <Card title="Recent events" flush actions={<a href="#/events">all events</a>}>
        <Fault error={events.error} what="Failed to load events." />
        {events.data && recent.length === 0 && (
          <Empty title="No events">
            Node changes, elections, table updates, drains and closed sessions appear here.
          </Empty>
        )}
        <div className="recent">
          <Timeline told={recent} most={MAX_EVENTS} />
        </div>
      </Card>
    </>
  );
}
