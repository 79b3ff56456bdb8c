// Joins a service's statistics, active sessions, health checks and drains.
import { resources } from "../api/resources";
import type { Backend, EndpointHealth, TrafficStats } from "../api/types";
import { count } from "./format";
import { told } from "./groups";
import { useGroups, useHealths } from "./live";
import { useObjects } from "./objects";
import type { Service } from "./services";
import { indexStats, routeKey } from "./serving";
import { usePolledList } from "./stats";
import { type EndpointShare, endpointShares, groupsOf, protocolOf } from "./topology";

export interface ServiceEndpoint extends EndpointShare {
  stats: TrafficStats | undefined;
  health: EndpointHealth | undefined;
  isWriter: boolean;
}

export interface ServiceTraffic {
  /** Undefined after a failed poll, so that no badge stays green on stale data. */
  stats: TrafficStats | undefined;
  endpoints: ServiceEndpoint[];
  /** The formatted number of active sessions, optionally of one node or endpoint. */
  active: (of: { node?: string; endpoint?: string }) => string;
  warnings: string[];
  error: Error | undefined;
}

export function useServiceTraffic(service: Service): ServiceTraffic {
  const { name, route, resource, pool } = service;
  const namespace = route.metadata?.namespace;
  const fieldSelector = `spec.route=${name}`;
  const polled = usePolledList<TrafficStats>(resources.trafficStats, namespace, { fieldSelector });
  const groups = useGroups({ by: ["route", "endpoint", "protocol", "listener", "node"], namespace, fieldSelector });
  const backends = useObjects<Backend>(resources.backend).items;
  const healths = (useHealths().data?.items ?? []).filter(
    ({ spec }) => spec?.route === name && spec.routeKind === resource.kind,
  );
  const index = indexStats(polled.error ? [] : (polled.data?.items ?? []));
  const writers = new Map(
    backends.map(({ metadata, status }) => [
      `Backend/${metadata.namespace}/${metadata.name}`,
      status?.writer?.endpoint,
    ]),
  );
  const endpoints = (pool ? endpointShares(route, pool, backends) : []).map((one) => ({
    ...one,
    stats: index.get(routeKey(name, protocolOf(resource), one.endpoint)),
    health: healths.find(({ spec }) => spec?.endpoint === one.endpoint),
    isWriter: writers.get(one.origin) === one.endpoint,
  }));
  const own = groupsOf(service, groups.data?.items ?? []);
  const active: ServiceTraffic["active"] = ({ node, endpoint }) => {
    const matching = own.filter(
      ({ spec }) => (!node || spec?.node === node) && (!endpoint || spec?.endpoint === endpoint),
    );
    const sessions = matching.reduce((sum, { status }) => sum + (status?.sessions ?? 0), 0);
    return told(sessions, groups.error ? undefined : groups.data, count);
  };
  const warnings = [...new Set([...(polled.data?.warnings ?? []), ...(groups.data?.warnings ?? [])])];
  return {
    stats: index.get(routeKey(name, protocolOf(resource))),
    endpoints,
    active,
    warnings,
    error: polled.error ?? groups.error,
  };
}
