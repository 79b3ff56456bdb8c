// A service is a route with its listeners and endpoints.
import { useMemo } from "react";
import { type Resource, resources } from "../api/resources";
import type { Gateway, ListenerSet } from "../api/types";
import { type Frontend, frontendsOf, listenerLabels } from "./listeners";
import { usePools } from "./live";
import { useObjects } from "./objects";
import { formatPlace } from "./route";
import { type AnyRoute, type RouteNode, type Topology, protocolOf, topology } from "./topology";

export interface Service extends RouteNode {
  /** `namespace/name` of the route. */
  name: string;
  /** Empty if the route is not attached, or its Gateways are in another namespace than the selected one. */
  frontends: Frontend[];
}

/** `route` is `namespace/name`. Routes of different kinds can share it. */
export const serviceUrl = (route: string, kind?: string): string =>
  formatPlace(["services", ...route.split("/"), ...(kind ? [kind] : [])]);

/** The session filter of a service. A TLSRoute also has QUIC sessions, which are UDP flows. */
export const sessionFilterOf = ({ name, resource }: Service): string =>
  resource.kind === "TLSRoute" ? `route=${name}` : `route=${name} protocol=${protocolOf(resource)}`;

function servicesOf({ gateways, elsewhere, loose }: Topology): Service[] {
  const services = new Map<string, Service>();
  const add = (node: RouteNode): Service => {
    const service = services.get(node.key) ?? {
      ...node,
      name: `${node.route.metadata?.namespace}/${node.route.metadata?.name}`,
      frontends: [],
    };
    services.set(node.key, service);
    return service;
  };
  for (const frontend of frontendsOf(gateways))
    for (const node of frontend.listener.routes) add(node).frontends.push(frontend);
  for (const node of [...elsewhere, ...loose]) add(node);
  return [...services.values()];
}

/** The Gateways and services of the selected namespace. */
export function useServices() {
  const gateways = useObjects<Gateway>(resources.gateway);
  const listenerSets = useObjects<ListenerSet>(resources.listenerSet);
  const tcp = useObjects<AnyRoute>(resources.tcpRoute);
  const udp = useObjects<AnyRoute>(resources.udpRoute);
  const tls = useObjects<AnyRoute>(resources.tlsRoute);
  const pools = usePools();
  const found = useMemo(() => {
    const of = (resource: Resource, items: AnyRoute[]) => items.map((route) => ({ resource, route }));
    const routes = [
      ...of(resources.tcpRoute, tcp.items),
      ...of(resources.udpRoute, udp.items),
      ...of(resources.tlsRoute, tls.items),
    ];
    const tree = topology({
      gateways: gateways.items,
      listenerSets: listenerSets.items,
      routes,
      pools: pools.data?.items ?? [],
    });
    return { gateways: tree.gateways, services: servicesOf(tree) };
  }, [gateways.items, listenerSets.items, tcp.items, udp.items, tls.items, pools.data]);
  const lists = [gateways, listenerSets, tcp, udp, tls];
  return {
    ...found,
    isPending: pools.isPending || lists.some(({ state, error }) => state === "loading" && !error),
    error: lists.find(({ error }) => error)?.error ?? pools.error,
  };
}

export function useListenerLabels(): (key: string) => string {
  const gateways = useObjects<Gateway>(resources.gateway).items;
  const listenerSets = useObjects<ListenerSet>(resources.listenerSet).items;
  return useMemo(
    () => listenerLabels(topology({ gateways, listenerSets, routes: [], pools: [] }).gateways),
    [gateways, listenerSets],
  );
}
