// Polls TrafficStats and the other computed kinds that have no watch.
import { useQuery } from "@tanstack/react-query";
import { OWN_STATE, ask } from "../api/http";
import { type Resource, collection, resources } from "../api/resources";
import type { List, TrafficStats } from "../api/types";
import { count } from "./format";

/** The step of the nodes' history, so polling faster would draw the same charts. */
const POLL_MS = 10_000;
/** Pages of one poll; a warning says when there are more. */
const MAX_PAGES = 20;

export interface Listed<T> {
  items: T[];
  warnings: string[];
}

type Query = Record<string, string | undefined>;

async function listAll<T>(path: string, query: Query, signal: AbortSignal): Promise<Listed<T>> {
  const items: T[] = [];
  const warnings = new Set<string>();
  let token: string | undefined;
  for (let page = 0; page < MAX_PAGES; page += 1) {
    const answer = await ask<List<T>>(path, { query: { ...query, ...OWN_STATE, continue: token }, signal });
    items.push(...answer.body.items);
    for (const warning of answer.warnings) warnings.add(warning);
    token = answer.body.metadata?.continue;
    if (!token) break;
  }
  if (token)
    warnings.add(`Only the first ${count(items.length)} objects are shown. Select a namespace to see the others.`);
  return { items, warnings: [...warnings] };
}

/** All pages of a list. Polling stops while the tab is hidden. */
export function usePolledList<T>(resource: Resource, namespace: string | undefined, query: Query = {}, enabled = true) {
  const path = collection(resource, namespace);
  return useQuery({
    queryKey: ["list", path, query],
    enabled,
    refetchInterval: POLL_MS,
    queryFn: ({ signal }) => listAll<T>(path, query, signal),
  });
}

export const totalsSelector = (namespace: string | undefined): string =>
  `spec.scope=${namespace ? "Namespace" : "Cluster"}`;

/** The totals of a namespace or of the cluster, optionally of one node: a list of at most one object. */
export const useTotals = (namespace: string | undefined, history: string, node?: string, enabled = true) =>
  usePolledList<TrafficStats>(
    resources.trafficStats,
    namespace,
    { fieldSelector: totalsSelector(namespace), history, node },
    enabled,
  );

/** Routes, with or without their endpoints, and five minutes of history. */
export const useRouteStats = (namespace: string | undefined, withEndpoints: boolean) =>
  usePolledList<TrafficStats>(resources.trafficStats, namespace, {
    fieldSelector: withEndpoints ? "spec.route!=" : "spec.scope=Route",
    history: "5m",
  });

/** Listeners, routes and endpoints. */
export const useAllStats = (namespace: string | undefined, history?: string) =>
  usePolledList<TrafficStats>(resources.trafficStats, namespace, {
    fieldSelector: "spec.scope!=Cluster,spec.scope!=Namespace",
    history,
  });
