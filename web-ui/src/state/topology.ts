// How Gateways, listeners, routes and endpoints belong together; and which share each endpoint was meant to have.
import type { Backend, Condition, Gateway, ListenerSet, Pool, SessionGroup, TCPRoute, Thing } from "../api/types";
import { type Resource, resources } from "../api/resources";

/** A route of any kind: what they have in common is that of a TCPRoute. */
export interface AnyRoute extends Thing {
  spec?: TCPRoute["spec"] & { hostnames?: string[] };
  status?: TCPRoute["status"];
}

export interface RouteNode {
  key: string;
  route: AnyRoute;
  resource: Resource;
  pool: Pool | undefined;
  /** Listeners that carry a route of another kind with this name, as sessions call them: `shop/edge/web`. */
  foreign: string[];
}

export interface ListenerNode {
  name: string;
  /** What sessions call the Gateway or ListenerSet that has it: `shop/edge` or `shop/ListenerSet:more`. */
  owner: string;
  /** The ListenerSet that has it, if the Gateway itself does not. */
  set: string | undefined;
  protocol: string;
  port: number;
  hostname: string | undefined;
  conditions: Condition[];
  attached: number;
  routes: RouteNode[];
}

export interface GatewayNode {
  key: string;
  gateway: Gateway;
  conditions: Condition[];
  listeners: ListenerNode[];
}

export interface Topology {
  gateways: GatewayNode[];
  /** Routes that are served through a Gateway that is not among these. */
  elsewhere: RouteNode[];
  /** Routes that no listener carries. */
  loose: RouteNode[];
}

export interface Parts {
  gateways: Gateway[];
  listenerSets: ListenerSet[];
  routes: { resource: Resource; route: AnyRoute }[];
  pools: Pool[];
}

export const routeResources: Resource[] = [resources.tcpRoute, resources.udpRoute, resources.tlsRoute];

export function topology({ gateways, listenerSets, routes, pools }: Parts): Topology {
  const nodes = routes.map(({ resource, route }): RouteNode => {
    const name = nameOf(route);
    const named = pools.filter((one) => one.spec?.route === name);
    const pool = named.find((one) => one.spec?.routeKind === resource.kind);
    const others = named.filter((one) => one.spec?.routeKind !== resource.kind);
    const foreign = others.flatMap(({ spec }) => (spec?.listeners ?? []).map((one) => `${one.namespace}/${one.gateway}/${one.name}`));
    return { key: `${resource.kind}/${name}`, route, resource, pool, foreign };
  });
  const attached = new Set<string>();
  const listenersOf = (kind: Owner, owner: Gateway | ListenerSet): ListenerNode[] =>
    (owner.spec?.listeners ?? []).map((listener) => {
      const { namespace = "", name = "" } = owner.metadata ?? {};
      const status = owner.status?.listeners?.find((one) => one.name === listener.name);
      const own = nodes.filter((node) => refersTo(node.route, { kind, namespace, name }, listener));
      own.forEach((node) => attached.add(node.key));
      return {
        name: listener.name,
        owner: kind === "Gateway" ? nameOf(owner) : `${namespace}/${kind}:${name}`,
        set: kind === "Gateway" ? undefined : nameOf(owner),
        protocol: listener.protocol,
        port: listener.port,
        hostname: listener.hostname ?? undefined,
        // A ListenerSet that is not taken says why as a whole.
        conditions: (status?.conditions ?? owner.status?.conditions ?? []) as Condition[],
        attached: status?.attachedRoutes ?? 0,
        routes: own,
      };
    });
  const made = gateways.map((gateway): GatewayNode => {
    const key = nameOf(gateway);
    const sets = listenerSets.filter(({ metadata, spec }) => `${spec.parentRef.namespace ?? metadata.namespace}/${spec.parentRef.name}` === key);
    const listeners = [...listenersOf("Gateway", gateway), ...sets.flatMap((set) => listenersOf("ListenerSet", set))];
    return { key, gateway, conditions: (gateway.status?.conditions ?? []) as Condition[], listeners };
  });
  const rest = nodes.filter((node) => !attached.has(node.key));
  return { gateways: made, elsewhere: rest.filter((node) => node.pool), loose: rest.filter((node) => !node.pool) };
}

const nameOf = ({ metadata }: Thing): string => `${metadata?.namespace}/${metadata?.name}`;

/**
 * The groups of a route's own sessions. Routes of all kinds may have one name, and sessions do not say the kind: their protocol and
 * their listener do. A listener that carries the route no longer may still have sessions of it, so those count too.
 */
export function groupsOf({ route, resource, foreign }: RouteNode, groups: SessionGroup[]): SessionGroup[] {
  // A TLSRoute also has QUIC sessions, which are UDP flows.
  const fits = (protocol?: string): boolean => resource.kind === "TLSRoute" || protocol === protocolOf(resource);
  return groups.filter(({ spec }) => spec?.route === nameOf(route) && fits(spec.protocol) && !foreign.includes(spec.listener ?? ""));
}

/** What the sessions of a route are called. */
export const protocolOf = (resource: Resource): string => (resource.kind === "UDPRoute" ? "UDP" : "TCP");

type Owner = "Gateway" | "ListenerSet";

interface Door {
  name: string;
  port: number;
  protocol: string;
}

/** The kind of route that a listener protocol carries. */
export const KIND_OF: Record<string, string> = { TCP: "TCPRoute", UDP: "UDPRoute", TLS: "TLSRoute", "guideway.dev/QUIC": "TLSRoute", "guideway.dev/HTTP": "TCPRoute" };

function refersTo(route: AnyRoute, owner: { kind: Owner; namespace: string; name: string }, listener: Door): boolean {
  const refs = route.spec?.parentRefs ?? [];
  const own = route.metadata?.namespace;
  const kind = route.kind;
  if (kind && KIND_OF[listener.protocol] && kind !== KIND_OF[listener.protocol] && !(listener.protocol === "TLS" && kind === "TCPRoute")) return false;
  return refs.some(
    (ref) =>
      (ref.kind ?? "Gateway") === owner.kind &&
      ref.name === owner.name &&
      (ref.namespace ?? own) === owner.namespace &&
      (ref.sectionName ?? listener.name) === listener.name &&
      (ref.port ?? listener.port) === listener.port,
  );
}

/** Conditions of a route, of all its parents together; bad ones come first. */
export function routeConditions(route: AnyRoute): Condition[] {
  const all = (route.status?.parents ?? []).flatMap((parent) => (parent.conditions ?? []) as Condition[]);
  const worst = new Map<string, Condition>();
  for (const one of all) {
    const before = worst.get(one.type);
    if (!before || (before.status === "True" && one.status !== "True")) worst.set(one.type, one);
  }
  return [...worst.values()];
}

/** `Backend/shop/web`, as pools call where an endpoint comes from. */
export const originOf = (ref: { kind?: string | undefined; namespace?: string | null | undefined; name: string }, namespace: string): string =>
  `${ref.kind ?? "Service"}/${ref.namespace ?? namespace}/${ref.name}`;

export interface EndpointShare {
  hasNoWeight?: boolean;
  endpoint: string;
  server?: string;
  origin: string;
  standing: string;
  /** Share of the table that leads here. */
  actual: number;
  rows: number;
  /** Share that the weights ask for; undefined where it does not follow from what is known. */
  meant: number | undefined;
}

/** What each endpoint of a pool has, against what the weights of refs and of endpoints ask for. */
export function endpointShares(route: AnyRoute, pool: Pool, backends: Backend[]): EndpointShare[] {
  const namespace = route.metadata?.namespace ?? "";
  const rule = route.spec?.rules?.[pool.spec?.rule ?? 0];
  const refs = rule?.backendRefs ?? [];
  const total = refs.reduce((sum, ref) => sum + (ref.weight ?? 1), 0);
  const endpoints = pool.status?.endpoints ?? [];
  const whole = pool.status?.rows ?? 0;
  return endpoints.map((one) => {
    const origin = one.origin ?? "";
    const ref = refs.find((candidate) => originOf(candidate, namespace) === origin);
    const siblings = endpoints.filter((other) => other.origin === origin && other.standing === "Ready");
    let meant: number | undefined;
    if (ref && total > 0 && one.standing === "Ready") {
      const weights = weightsOf(origin, backends);
      const own = weights?.get(one.endpoint ?? "") ?? 1;
      const all = siblings.reduce((sum, other) => sum + (weights?.get(other.endpoint ?? "") ?? 1), 0);
      meant = all > 0 ? ((ref.weight ?? 1) / total) * (own / all) : 0;
    } else if (one.standing !== "Ready") {
      meant = 0;
    }
    const rows = one.rows ?? 0;
    const hasNoWeight = one.standing !== "Ready" && (ref?.weight === 0 || weightsOf(origin, backends)?.get(one.endpoint ?? "") === 0);
    return { endpoint: one.endpoint ?? "", ...(one.server && { server: one.server }), origin, standing: one.standing ?? "", actual: whole > 0 ? rows / whole : 0, rows, meant, ...(hasNoWeight && { hasNoWeight }) };
  });
}

function weightsOf(origin: string, backends: Backend[]): Map<string, number> | undefined {
  const [kind, namespace, name] = origin.split("/");
  if (kind !== "Backend") return undefined;
  const backend = backends.find((one) => one.metadata?.namespace === namespace && one.metadata?.name === name);
  const weights = new Map<string, number>();
  for (const endpoint of backend?.spec?.endpoints ?? []) {
    if (endpoint.ip && endpoint.port) weights.set(socket(endpoint.ip, endpoint.port), endpoint.weight ?? 1);
  }
  return weights;
}

export const socket = (ip: string, port: number): string => (ip.includes(":") ? `[${ip}]:${port}` : `${ip}:${port}`);

export function splitSocket(text: string): { ip: string; port: number } {
  const at = text.lastIndexOf(":");
  return { ip: text.slice(0, at).replace(/^\[|\]$/g, ""), port: Number(text.slice(at + 1)) };
}
