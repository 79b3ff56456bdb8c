// Draws a service's traffic from its addresses through the nodes to its endpoints.
import { resources } from "../api/resources";
import type { FloatingAddress, TrafficStats } from "../api/types";
import { percentile, perSecond, withServer } from "../state/format";
import { addressesOf, protocolLabel } from "../state/listeners";
import { useNodes } from "../state/live";
import { receiversOf } from "../state/node-addresses";
import { useObjects } from "../state/objects";
import { formatPlace } from "../state/route";
import type { ServiceEndpoint, ServiceTraffic } from "../state/service-traffic";
import { type Service, sessionFilterOf } from "../state/services";
import { type Serving, serving } from "../state/serving";
import { severity } from "../state/stats-table";
import { socket } from "../state/topology";
import { Badge, Card } from "./basics";
import { toneOf } from "./conditions";
import { type Band, Diagram, DiagramBox, type Position } from "./diagram";

/** Boxes in a column; the others are counted. Endpoints with problems are drawn first. */
const MAX_BOXES = 8;

const totalOn = (stats: TrafficStats | undefined, node: string) =>
  stats?.status?.nodes?.find(({ name }) => name === node)?.total;

/** Centres a column's boxes. */
function positioned<T extends { key: string }>(all: T[], column: number, rows: number): (T & Position)[] {
  const shown = all.slice(0, MAX_BOXES);
  return shown.map((box, index) => ({ ...box, column, row: (rows - shown.length) / 2 + index }));
}

function useLayout({ frontends }: Service, { stats, endpoints }: ServiceTraffic) {
  const floating = useObjects<FloatingAddress>(resources.floatingAddress).items;
  const members = useNodes().data?.items ?? [];
  const allAddresses = frontends.flatMap((frontend) =>
    addressesOf(frontend).map((address) => {
      const { listener } = frontend;
      const receivers = receiversOf(address, floating, members);
      const isDown = receivers?.length === 0 || listener.conditions.some((condition) => toneOf(condition) === "bad");
      // A narrow screen has no bands to show where a floating address is.
      const owner =
        receivers?.length === 1 && floating.some(({ metadata }) => metadata?.name === address)
          ? receivers[0]
          : undefined;
      return {
        key: `${listener.owner}/${listener.name} ${address}`,
        name: socket(address, listener.port),
        listener,
        receivers,
        owner,
        isDown,
      };
    }),
  );
  // A role that may not list nodes still sees those that report statistics.
  const names = new Set([
    ...members.map(({ metadata }) => metadata?.name ?? ""),
    ...(stats?.status?.nodes ?? []).map(({ name = "" }) => name),
  ]);
  const allNodes = [...names].sort().map((key) => ({
    key,
    total: totalOn(stats, key),
    isDown: members.some(({ metadata, status }) => metadata?.name === key && !status?.live),
  }));
  const byUrgency =
    endpoints.length > MAX_BOXES
      ? endpoints.toSorted((one, other) => severity(other.stats ?? {}) - severity(one.stats ?? {}))
      : endpoints;
  const allEndpoints = byUrgency.map((one) => ({ ...one, key: `${one.origin} ${one.endpoint}` }));
  const lengths = [allAddresses.length, allNodes.length, allEndpoints.length];
  const rows = Math.min(MAX_BOXES, Math.max(1, ...lengths));
  const omitted = lengths.reduce((sum, length) => sum + Math.max(0, length - MAX_BOXES), 0);
  return {
    rows,
    omitted,
    addresses: positioned(allAddresses, 0, rows),
    nodes: positioned(allNodes, 1, rows),
    endpoints: positioned(allEndpoints, 2, rows),
  };
}

function bandsOf({ addresses, nodes, endpoints }: ReturnType<typeof useLayout>): Band[] {
  const band = (from: Position, to: Position, total: ReturnType<typeof totalOn>, tone: string, parts = 1): Band => {
    const value = (total?.rates?.sessions ?? 0) / parts;
    return { from, to, value, tone, isIdle: value === 0 && !total?.activeSessions };
  };
  return nodes.flatMap((node) => {
    // Nodes do not count per address, so a node's traffic is split evenly among its addresses.
    const received = addresses.filter(({ receivers }) => receivers?.includes(node.key) ?? true);
    const inbound = received.map((address) =>
      band(address, node, node.total, address.isDown || node.isDown ? "bad" : "plain", received.length),
    );
    return [
      ...inbound,
      ...(node.isDown
        ? []
        : endpoints.map((one) => band(node, one, totalOn(one.stats, node.key), serving(one.stats).tone))),
    ];
  });
}

/** An endpoint that only counts as up, without a check, is not green. */
function endpointState({ stats, health }: ServiceEndpoint): Serving {
  const state = serving(stats);
  return state.tone === "good" ? { tone: health ? "good" : "plain", text: health ? "up" : "unchecked" } : state;
}

export function ServiceDiagram({ service, traffic }: { service: Service; traffic: ServiceTraffic }) {
  const layout = useLayout(service, traffic);
  const sessions = (term: string) => formatPlace(["sessions"], { filter: `${sessionFilterOf(service)} ${term}` });
  return (
    <Card
      title="Address → node → endpoint"
      actions={<span className="small quiet hide-phone">A thicker line has more new sessions</span>}
    >
      {layout.omitted > 0 && (
        <p className="said info">
          Not drawn: {layout.omitted} more. Each column has at most {MAX_BOXES} boxes.
        </p>
      )}
      <Diagram label="Addresses, nodes and endpoints" rows={layout.rows} bands={bandsOf(layout)}>
        {layout.addresses.map((one) => (
          <DiagramBox key={one.key} at={one} tone={one.isDown ? "bad" : "plain"} label={`Address ${one.name}`}>
            <div>
              <a
                className="name"
                title={one.name}
                href={formatPlace(["gateways"], { search: `${one.listener.owner}/${one.listener.name}` })}
              >
                {one.name}
              </a>
              {one.isDown && <Badge tone="bad">not served</Badge>}
            </div>
            <div className="small">
              <span className="rates quiet">
                {protocolLabel(one.listener)}
                {one.owner && ` on ${one.owner}`} · {one.listener.owner}
              </span>
            </div>
          </DiagramBox>
        ))}
        {layout.nodes.map((one) => (
          <DiagramBox key={one.key} at={one} tone={one.isDown ? "bad" : "plain"} label={`Node ${one.key}`}>
            <div>
              <a className="name" href={sessions(`node=${one.key}`)}>
                {one.key}
              </a>
              {one.isDown && <Badge tone="bad">down</Badge>}
            </div>
            <div className="small">
              <span className="rates quiet">
                {perSecond(one.total?.rates?.sessions)} · {traffic.active({ node: one.key })} active
              </span>
            </div>
          </DiagramBox>
        ))}
        {layout.endpoints.map((one) => {
          const { tone, text } = endpointState(one);
          const total = one.stats?.status?.total;
          return (
            <DiagramBox key={one.key} at={one} tone={tone} label={`Endpoint ${one.endpoint}`}>
              <div>
                <a className="name" title={withServer(one)} href={sessions(`endpoint=${one.endpoint}`)}>
                  {withServer(one)}
                </a>
                <Badge tone={tone}>{one.isWriter && tone === "good" ? "writer" : text}</Badge>
              </div>
              <div className="small">
                <span className="rates quiet">
                  {perSecond(total?.rates?.sessions)} · {traffic.active({ endpoint: one.endpoint })} active
                  {total?.responseTime && ` · response ${percentile(total.responseTime.p90Microseconds)}`}
                </span>
              </div>
            </DiagramBox>
          );
        })}
      </Diagram>
    </Card>
  );
}
