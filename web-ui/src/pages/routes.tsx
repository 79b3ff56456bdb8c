// From Gateways to listeners to routes to endpoints: what is served, what is not, and why.
import { type ReactNode, useMemo, useState } from "react";
import { type Resource, resources } from "../api/resources";
import type { Backend, Drain, EndpointHealth, Gateway, ListenerSet, Rebalance, SessionGroup, Thing, TrafficStats } from "../api/types";
import { Badge, Empty, Fault, Loading, Meter, PageHead, Warnings } from "../parts/basics";
import { Troubles } from "../parts/conditions";
import { Delete } from "../parts/delete";
import { EditLink } from "../parts/edit-link";
import { EndpointDrain, drainOfEndpoint } from "../parts/endpoint-drain";
import { PolicyButtons } from "../parts/policy-buttons";
import { RebalanceButton, RebalancePanel, lastRebalance } from "../parts/rebalance";
import { EndpointBadges, Reasons, ServingBadges } from "../parts/serving";
import { SurvivalBadge, SurvivalReason } from "../parts/survival";
import { WeightsDialog } from "../parts/weights";
import type { Look } from "../state/followed";
import { count, counted, rate, share } from "../state/format";
import { told } from "../state/groups";
import { useGroups, useHealths, usePools } from "../state/live";
import { useNamespace, useObjects } from "../state/objects";
import { useMay, useMayWrite } from "../state/rights";
import { formatPlace } from "../state/route";
import { type AnyRoute, type GatewayNode, type ListenerNode, type RouteNode, KIND_OF, endpointShares, groupsOf, protocolOf, routeConditions, topology } from "../state/topology";
import { type Serving, combined, indexStats, listenerKey, routeKey, serving } from "../state/serving";
import { scope } from "../state/shell";
import { useAllStats } from "../state/stats";
import { throughput } from "../state/stats-table";
import { SURVIVES_NODE_LOSS, routeSurvival } from "../state/survival";

const FIRST = `kubectl apply -f - <<'EOF'
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: mine}
spec:
  gatewayClassName: guideway
  listeners: [{name: main, protocol: TCP, port: 15432}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: TCPRoute
metadata: {name: mine}
spec:
  parentRefs: [{name: mine}]
  rules: [{backendRefs: [{group: guideway.dev, kind: Backend, name: mine}]}]
---
apiVersion: guideway.dev/v1alpha1
kind: Backend
metadata: {name: mine}
spec: {endpoints: [{ip: 127.0.0.1, port: 5432}]}
EOF`;

interface Surroundings {
  backends: Backend[];
  drains: Drain[];
  rebalances: Rebalance[];
  /** Undefined while it is not known how many sessions there are. */
  groups: Look<SessionGroup> | undefined;
  healths: EndpointHealth[];
  /** Empty after a failed poll, so that no badge stays green on stale data. */
  stats: Map<string, TrafficStats>;
  /** Whether pools have been read: only then a route without one has no table. */
  hasPools: boolean;
}

export function RoutesPage() {
  const namespace = useNamespace();
  const gateways = useObjects<Gateway>(resources.gateway);
  const listenerSets = useObjects<ListenerSet>(resources.listenerSet);
  const tcp = useObjects<AnyRoute>(resources.tcpRoute);
  const udp = useObjects<AnyRoute>(resources.udpRoute);
  const tls = useObjects<AnyRoute>(resources.tlsRoute);
  const backends = useObjects<Backend>(resources.backend);
  const drains = useObjects<Drain>(resources.drain);
  const rebalances = useObjects<Rebalance>(resources.rebalance);
  const pools = usePools();
  const healths = useHealths();
  const groups = useGroups({ by: ["route", "endpoint", "protocol", "listener"], namespace });
  const polled = useAllStats(namespace);
  const stats = useMemo(() => indexStats(polled.error ? [] : (polled.data?.items ?? [])), [polled.data, polled.error]);
  const tree = useMemo(() => {
    const of = (resource: Resource, items: AnyRoute[]) => items.map((route) => ({ resource, route }));
    const routes = [...of(resources.tcpRoute, tcp.items), ...of(resources.udpRoute, udp.items), ...of(resources.tlsRoute, tls.items)];
    return topology({ gateways: gateways.items, listenerSets: listenerSets.items, routes, pools: pools.data?.items ?? [] });
  }, [gateways.items, listenerSets.items, tcp.items, udp.items, tls.items, pools.data]);
  const hasPools = pools.data !== undefined;
  const isWhole = gateways.state !== "loading" && listenerSets.state !== "loading" && hasPools;
  const around: Surroundings = { backends: backends.items, drains: drains.items, rebalances: rebalances.items, groups: groups.error ? undefined : groups.data, healths: healths.data?.items ?? [], stats, hasPools };
  const mayWrite = useMayWrite(namespace);
  const place = scope(namespace);
  return (
    <>
      <PageHead title="Gateways & routes" command={`kubectl get gateways,listenersets,tcproutes,udproutes,tlsroutes,backends ${place} -o wide\nkubectl get pools ${place}`}>
        {mayWrite && (
          <a className="button" href="#/apply">
            Apply YAML
          </a>
        )}
      </PageHead>
      <Fault error={gateways.error} what="Failed to watch Gateways." />
      <Fault error={tcp.error} what="Failed to watch routes." />
      <Fault error={pools.error} what="Failed to load tables." />
      <Fault error={groups.error} what="Failed to load session totals." />
      <Fault error={polled.error} what="Failed to load the state of listeners and routes." />
      <Warnings texts={groups.data?.warnings ?? []} />
      {gateways.state === "loading" && <Loading what="Gateways" />}
      {gateways.state === "live" && tree.gateways.length === 0 && (
        <section className="card">
          <Empty title="No Gateways" command={FIRST}>
            A Gateway defines the ports that nodes listen on, and a route sends their traffic to endpoints. This creates one of each:
          </Empty>
        </section>
      )}
      <div className="tree">
        {tree.gateways.map((gateway) => (
          <GatewayBox key={gateway.key} node={gateway} around={around} />
        ))}
      </div>
      {isWhole && (
        <>
          <Rest title="Routes attached to Gateways in other namespaces" nodes={tree.elsewhere} around={around}>
            Select all namespaces to see their Gateways.
          </Rest>
          <Rest title="Unattached routes" nodes={tree.loose} around={around}>
            Their parentRefs match no existing Gateway, ListenerSet or listener.
          </Rest>
        </>
      )}
    </>
  );
}

function Rest({ title, nodes, around, children }: { title: string; nodes: RouteNode[]; around: Surroundings; children: ReactNode }) {
  if (nodes.length === 0) return null;
  return (
    <section className="card">
      <header>
        <h2>{title}</h2>
      </header>
      <div className="body stack">
        <p className="quiet">{children}</p>
        {nodes.map((node) => (
          <RouteBox key={node.key} node={node} around={around} />
        ))}
      </div>
    </section>
  );
}

/** A listener that accepts connections is not green above a route that fails them. */
function stateOf({ owner, name, routes }: ListenerNode, { stats }: Surroundings): Serving {
  const own = serving(stats.get(listenerKey(owner, name)));
  if (own.tone !== "good") return own;
  return combined([own, ...routes.flatMap(({ pool, resource }) => (pool ? serving(stats.get(routeKey(pool.spec?.route, protocolOf(resource)))) : []))]);
}

function GatewayBox({ node, around }: { node: GatewayNode; around: Surroundings }) {
  const { metadata } = node.gateway;
  const of = `Gateway ${node.key}`;
  const state = combined(node.listeners.map((listener) => stateOf(listener, around)));
  const addresses = (node.gateway.status?.addresses ?? []).map((one) => one.value).join(", ");
  return (
    <section className="card" aria-label={of}>
      <header>
        <h2>
          <span className="quiet">{metadata?.namespace}/</span>
          {metadata?.name}
        </h2>
        <Badge>Gateway</Badge>
        <ServingBadges state={state} conditions={node.conditions} of={of} />
        <span className="grow" />
        {addresses && <span className="small quiet mono">{addresses}</span>}
        <PolicyButtons forms={["acl", "limits"]} within={node.gateway as Thing} />
        <EditLink thing={node.gateway as Thing} resource={resources.gateway} />
        <Delete resource={resources.gateway} name={metadata?.name} namespace={metadata?.namespace} />
      </header>
      <div className="body stack">
        <Troubles conditions={node.conditions} of={of} />
        {node.listeners.map((listener) => (
          <ListenerBox key={`${listener.owner}/${listener.name}`} listener={listener} around={around} />
        ))}
      </div>
    </section>
  );
}

function ListenerBox({ listener, around }: { listener: ListenerNode; around: Surroundings }) {
  const stats = around.stats.get(listenerKey(listener.owner, listener.name));
  return (
    <div className="stack tight">
      <div className="listener-head">
        <Badge>
          {listener.protocol} {listener.port}
        </Badge>
        <strong>{listener.name}</strong>
        {listener.set && <span className="quiet">of ListenerSet {listener.set}</span>}
        {listener.hostname && <span className="quiet">{listener.hostname}</span>}
        <ServingBadges state={stateOf(listener, around)} conditions={listener.conditions} of={`Listener ${listener.name}`} />
        <span className="small quiet">{counted(listener.attached, "route")}</span>
        <a className="small" href={formatPlace(["sessions"], { filter: `gateway=${listener.owner} listener=${listener.name}` })}>
          view sessions
        </a>
      </div>
      <Reasons stats={stats} conditions={listener.conditions} of={`Listener ${listener.name}`} />
      <div className="branch">
        {listener.routes.length === 0 && (
          <p className="quiet small">
            No route is attached, so each connection is closed with the reason <code>no_route</code>. Apply a{" "}
            {KIND_OF[listener.protocol] ?? "TCPRoute"} whose <code>parentRefs</code> name this{" "}
            {listener.set ? "ListenerSet" : "Gateway"}.
          </p>
        )}
        {listener.routes.map((node) => (
          <RouteBox key={node.key} node={node} around={around} />
        ))}
      </div>
    </div>
  );
}

function RouteBox({ node, around }: { node: RouteNode; around: Surroundings }) {
  const { route, resource, pool } = node;
  const [weights, setWeights] = useState(false);
  const mayChange = useMay("patch", resource, route.metadata?.namespace);
  const name = `${route.metadata?.namespace}/${route.metadata?.name}`;
  const all = routeConditions(route);
  const conditions = all.filter((one) => one.type !== SURVIVES_NODE_LOSS);
  const survival = routeSurvival(all, pool);
  const stats = around.stats.get(routeKey(name, protocolOf(resource)));
  const refs = route.spec?.rules?.[0]?.backendRefs ?? [];
  const own = groupsOf(node, around.groups?.items ?? []);
  const sessions = sessionsIn(own);
  const rebalance = lastRebalance(around.rebalances, resource, route);
  return (
    <article className="route-box" aria-label={`${resource.kind} ${name}`}>
      <header>
        <strong>{name}</strong>
        <span className="small quiet">{resource.kind}</span>
        {route.spec?.hostnames?.map((host) => (
          <Badge key={host} tone="info">
            {host}
          </Badge>
        ))}
        <ServingBadges state={serving(stats)} conditions={conditions} of={`${resource.kind} ${name}`} />
        <SurvivalBadge survival={survival} />
        <span className="grow" />
        <a className="small" href={formatPlace(["sessions"], { filter: resource.kind === "TLSRoute" ? `route=${name}` : `route=${name} protocol=${protocolOf(resource)}` })}>
          {told(sessions, around.groups, count)} {sessions === 1 ? "session" : "sessions"}
        </a>
        {mayChange && refs.length > 1 && (
          <button type="button" className="button tiny" onClick={() => setWeights(true)} aria-label={`Weights of ${name}`}>
            Weights…
          </button>
        )}
        {resource !== resources.udpRoute && (pool?.status?.endpoints?.length ?? 0) > 1 && <RebalanceButton route={route} resource={resource} last={rebalance} />}
        <PolicyButtons forms={["health", "standby", "forwarding"]} within={route} />
        <EditLink thing={route} resource={resource} />
        <Delete resource={resource} name={route.metadata?.name} namespace={route.metadata?.namespace} />
      </header>
      <Reasons stats={stats} conditions={conditions} of={`${resource.kind} ${name}`} />
      <SurvivalReason survival={survival} />
      {pool ? (
        <Endpoints node={node} around={around} own={own} state={serving(stats)} />
      ) : (
        <p className="quiet small" style={{ padding: "0 12px 10px" }}>
          {around.hasPools ? "No table: the route is not attached to a listener." : "The table has not loaded yet."}
        </p>
      )}
      {rebalance && <RebalancePanel rebalance={rebalance} />}
      {weights && <WeightsDialog node={node} onClose={() => setWeights(false)} />}
    </article>
  );
}

const sessionsIn = (groups: SessionGroup[]): number => groups.reduce((sum, group) => sum + (group.status?.sessions ?? 0), 0);

function Endpoints({ node, around, own, state }: { node: RouteNode; around: Surroundings; own: SessionGroup[]; state: Serving }) {
  const pool = node.pool;
  if (!pool) return null;
  const shares = endpointShares(node.route, pool, around.backends);
  const healths = around.healths.filter((one) => one.spec?.route === pool.spec?.route && one.spec?.routeKind === pool.spec?.routeKind);
  const rejected = (pool.status?.rejected ?? []).filter((one) => (one.rows ?? 0) > 0);
  return (
    <div className="table-box">
      <table className="table cards">
        <thead>
          <tr>
            <th>Endpoint</th>
            <th>Backend</th>
            <th>State</th>
            <th style={{ width: "22%" }}>Table share vs. target</th>
            <th className="num">Sessions</th>
            <th className="num">Throughput</th>
            <th>
              <span className="hidden-text">Actions</span>
            </th>
          </tr>
        </thead>
        <tbody>
          {shares.map((one) => {
            // One for each listener.
            const groups = own.filter((candidate) => candidate.spec?.endpoint === one.endpoint);
            const stats = around.stats.get(routeKey(pool.spec?.route, protocolOf(node.resource), one.endpoint));
            const drain = drainOfEndpoint(around.drains, one.endpoint);
            const health = healths.find((candidate) => candidate.spec?.endpoint === one.endpoint);
            return (
              <tr key={one.endpoint} data-endpoint={one.endpoint}>
                <td className="mono nowrap">{one.endpoint}</td>
                <td className="small">
                  <Origin origin={one.origin} />
                </td>
                <td>
                  <EndpointBadges tableState={one.standing} health={health} stats={stats} route={state} />
                </td>
                <td className="wide">
                  <div className="row">
                    <div className="grow">
                      <Meter value={one.actual} mark={one.meant} label={`${share(one.actual, 1)} of the table; target share ${one.meant === undefined ? "unknown" : share(one.meant, 1)}`} />
                    </div>
                    <span className="num small">{share(one.actual, 1)}</span>
                  </div>
                </td>
                <td className="num" data-label="Sessions">
                  <a href={formatPlace(["sessions"], { filter: `endpoint=${one.endpoint}` })}>{told(sessionsIn(groups), around.groups, count)}</a>
                </td>
                <td className="num" data-label="Throughput">{rate(stats && throughput(stats))}</td>
                <td className="num">
                  <EndpointDrain endpoint={one.endpoint} drain={drain} />
                </td>
              </tr>
            );
          })}
          {rejected.map((one) => (
            <tr key={one.origin}>
              <td colSpan={3}>
                <Badge tone="bad" dot>
                  refused
                </Badge>{" "}
                {one.origin}
              </td>
              <td colSpan={4} className="small">
                {share(one.rows ?? 0, pool.status?.rows ?? 0)} of new connections are refused: an invalid backendRef keeps its share
              </td>
            </tr>
          ))}
          {shares.length === 0 && rejected.length === 0 && (
            <tr>
              <td colSpan={7} className="quiet">
                No endpoint: each new session is closed with the reason <code>no_endpoint</code>.
              </td>
            </tr>
          )}
        </tbody>
      </table>
    </div>
  );
}

/** What names an endpoint, such as `Backend/shop/web`; whoever may change it gets there from here. */
function Origin({ origin }: { origin: string }) {
  const [kind = "", namespace = "", name = ""] = origin.split("/");
  const may = useMay("update", kind === "Backend" ? resources.backend : resources.service, namespace);
  if (!may) return <>{name}</>;
  return (
    <a href={formatPlace(["apply"], { kind, namespace, name })} title={`Edit ${kind} ${namespace}/${name}`}>
      {name}
    </a>
  );
}
