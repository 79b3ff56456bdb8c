// What is computed: nodes, events, pools, health of endpoints, and groups of sessions.
import { useQuery } from "@tanstack/react-query";
import { useMemo, useState } from "react";
import { OWN_STATE, ask } from "../api/http";
import { path, resources } from "../api/resources";
import type { EndpointHealth, Event, Node, Pool, SessionGroup } from "../api/types";
import { type Shown, showing, useFollowed } from "./followed";
import { type Common, type Rank, bySessions, byThroughput } from "./groups";
import { useNamespace } from "./objects";
import { useMay } from "./rights";

/** Looks at nodes come every two seconds, so this is also how a node is noticed that stands still. */
const SILENCE = 8_000;
const HEALTH_EVERY = 3_000;

export const useNodes = () => useFollowed<Node>({ resource: resources.node, silence: SILENCE });

/** Present while the serving node has no leader. */
export const useStaleness = () => useNodes().data?.items.find((node) => node.status?.staleness)?.status?.staleness;

/** Where a page about the whole cluster looks: in all namespaces, or in the chosen one for who may see no more. */
export function useWidest(): string | undefined {
  const chosen = useNamespace();
  const may = [useMay("watch", resources.event), useMay("watch", resources.sessionGroup)];
  return may.includes(false) ? chosen : undefined;
}

/** What has happened in a namespace, or in all; nodes are told of in `default`. */
export const useEvents = (namespace: string | undefined) => useFollowed<Event>({ resource: resources.event, namespace });

export const usePools = () => useFollowed<Pool>({ resource: resources.pool, namespace: useNamespace() });

/** Endpoints that a route has checked. */
export const useHealths = () => useFollowed<EndpointHealth>({ resource: resources.endpointHealth, namespace: useNamespace() });

export interface GroupQuery {
  by: Common[];
  rank?: Rank;
  namespace: string | undefined;
  fieldSelector?: string | undefined;
  paused?: boolean;
}

/** Live sessions, summed and ranked by the nodes. A watch does not keep their order. */
export function useGroups({ by, rank = "sessions", namespace, fieldSelector, paused = false }: GroupQuery) {
  const query = { groupBy: by.join(","), rankBy: rank, acrossNamespaces: true, fieldSelector: fieldSelector || undefined };
  const { data, error, isPending } = useFollowed<SessionGroup>({ resource: resources.sessionGroup, namespace, query });
  const [shown, setShown] = useState<Shown<SessionGroup>>();
  const next = showing(shown, JSON.stringify([namespace, query]), data, paused);
  if (next !== shown) setShown(next);
  const look = next?.look;
  const sorted = useMemo(() => look && { ...look, items: (rank === "sessions" ? bySessions : byThroughput)(look.items) }, [look, rank]);
  return { data: sorted, error, isPending: isPending && !sorted };
}

/** The health of one endpoint with the last probe of each node, for which the server asks every node. */
export function useHealth(name: string, namespace: string) {
  return useQuery({
    queryKey: ["health", namespace, name],
    refetchInterval: HEALTH_EVERY,
    queryFn: async ({ signal }) => {
      const { body, warnings } = await ask<EndpointHealth>(path(resources.endpointHealth, name, namespace), { query: OWN_STATE, signal });
      return { health: body, warnings };
    },
  });
}
