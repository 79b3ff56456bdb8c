// A service's endpoints, with the figures that compare a canary with the others.
import type { ReactNode } from "react";
import { resources } from "../api/resources";
import type { Drain, Server } from "../api/types";
import { useFollowed } from "../state/followed";
import { count, percentile, rate, share, withServer } from "../state/format";
import { useObjects } from "../state/objects";
import { formatPlace } from "../state/route";
import type { ServiceEndpoint, ServiceTraffic } from "../state/service-traffic";
import { type Service, sessionFilterOf } from "../state/services";
import { type Serving, serving } from "../state/serving";
import { isSlow, sessionsBehind, throughput } from "../state/stats-table";
import { Badge, Card, Meter } from "./basics";
import { EndpointDrain, drainOfEndpoint } from "./endpoint-drain";
import { objections } from "./health-badge";
import { Listing } from "./listing";
import { Message } from "./message";
import { EndpointBadges } from "./serving";
import { Table } from "./table";

interface DrainState {
  /** The endpoint or the server that the drain names. */
  target: string;
  phase: string | undefined;
}

const NUMERIC = ["Active", "Throughput", "Errors", "Response"];

const responseOf = ({ stats }: ServiceEndpoint): number | undefined =>
  stats?.status?.total?.responseTime?.p90Microseconds;

/** Why its health check fails, or else the problem that its traffic shows. */
const reasonOf = ({ health, stats }: ServiceEndpoint): string | undefined =>
  (health?.status?.health === "Down" ? health.status.reason : undefined) ??
  (health && objections(health)[0]?.reason) ??
  stats?.status?.problems?.[0]?.message;

/** `children` are the card's actions. */
export function ServiceEndpoints({
  service,
  traffic,
  children,
}: {
  service: Service;
  traffic: ServiceTraffic;
  children: ReactNode;
}) {
  const drains = useObjects<Drain>(resources.drain).items;
  const servers =
    useFollowed<Server>({ resource: resources.server, namespace: service.route.metadata?.namespace }).data?.items ?? [];
  const drainedServers = new Map(
    servers.flatMap((server) =>
      server.status?.drain ? (server.spec?.endpoints ?? []).map(({ address }) => [address, server]) : [],
    ),
  );
  const drainOf = ({ endpoint, standing }: ServiceEndpoint): DrainState | undefined => {
    const [own, server] = [drainOfEndpoint(drains, endpoint), drainedServers.get(endpoint)];
    if (own) return { target: endpoint, phase: own.status?.phase };
    return server && standing !== "Ready"
      ? { target: server.metadata?.name ?? endpoint, phase: server.status?.drain?.phase }
      : undefined;
  };
  const { rejected = [], rows = 0 } = service.pool?.status ?? {};
  const refused = rejected.filter((one) => one.rows);
  return (
    <Card title="Endpoints" actions={children} flush>
      {traffic.endpoints.length > 0 && (
        <Listing
          items={traffic.endpoints}
          what="endpoints"
          text={({ endpoint, origin, standing, stats }) =>
            `${withServer({ endpoint, server: stats?.spec?.server })} ${origin} ${standing}`
          }
        >
          {(shown) => (
            <Table
              label="Endpoints"
              headings={["Endpoint", "Backend", "State", "Share of new sessions", ...NUMERIC, ""]}
              numeric={NUMERIC}
            >
              {shown.map((one) => (
                <Row
                  key={`${one.origin} ${one.endpoint}`}
                  service={service}
                  one={one}
                  peers={traffic.endpoints}
                  route={serving(traffic.stats)}
                  active={traffic.active({ endpoint: one.endpoint })}
                  drain={drainOf(one)}
                />
              ))}
            </Table>
          )}
        </Listing>
      )}
      {refused.map((one) => (
        <p key={one.origin} className="none">
          <Badge tone="bad">refused</Badge> {one.origin}: {share(one.rows ?? 0, rows)} of new connections are refused,
          because an invalid backendRef keeps its share.
        </p>
      ))}
      {traffic.endpoints.length === 0 && refused.length === 0 && (
        <p className="none quiet">
          No endpoint: each new session is closed with the reason <code>no_endpoint</code>.
        </p>
      )}
    </Card>
  );
}

function Row({
  service,
  one,
  peers,
  route,
  active,
  drain,
}: {
  service: Service;
  one: ServiceEndpoint;
  peers: ServiceEndpoint[];
  route: Serving;
  active: string;
  drain: DrainState | undefined;
}) {
  const { endpoint, stats } = one;
  const total = stats?.status?.total;
  const reason = reasonOf(one);
  return (
    <tr data-endpoint={endpoint}>
      <td className="mono wraps socket">{withServer({ endpoint, server: stats?.spec?.server })}</td>
      <td className="wraps">{one.origin.split("/")[2]}</td>
      <td>
        <EndpointBadges
          tableState={drain?.phase === "Drained" ? "Drained" : !drain && one.hasNoWeight ? "Weight 0" : one.standing}
          health={one.health}
          stats={stats}
          route={route}
        />
        {reason && (
          <div className="small quiet wraps" data-testid="reason">
            <Message text={reason} route={service.name} />
          </div>
        )}
      </td>
      <td className="wide">
        <div className="row">
          <div className="grow">
            <Meter
              value={one.actual}
              mark={one.meant}
              label={`${share(one.actual, 1)} of the table; target share ${one.meant === undefined ? "unknown" : share(one.meant, 1)}`}
            />
          </div>
          <span className="num small share">{share(one.actual, 1)}</span>
        </div>
      </td>
      <td className="num" data-label="Active">
        <a href={formatPlace(["sessions"], { filter: `${sessionFilterOf(service)} endpoint=${endpoint}` })}>{active}</a>
      </td>
      <td className="num" data-label="Throughput">
        {rate(stats && throughput(stats))}
      </td>
      <td className="num" data-label="Errors">
        {stats && total?.errors ? (
          <a className="count bad" href={formatPlace(["closed"], sessionsBehind(stats, "errors"))}>
            {count(total.errors)} of {count(total.sessions)}
          </a>
        ) : (
          count(total?.errors)
        )}
      </td>
      <td className="num" data-label="Response">
        {isSlow(responseOf(one), peers.filter((peer) => peer !== one).map(responseOf)) && (
          <>
            <Badge tone="warn" title="It takes at least three times as long as the other endpoints">
              slow
            </Badge>{" "}
          </>
        )}
        {percentile(responseOf(one))}
      </td>
      <td className="num">
        <EndpointDrain endpoint={endpoint} namespace={service.route.metadata?.namespace} drained={drain?.target} />
      </td>
    </tr>
  );
}
