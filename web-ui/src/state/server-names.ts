// The names of servers, for the objects that have only an endpoint's address.
import type { Pool } from "../api/types";
import { withServer } from "./format";
import { usePools } from "./live";

/** Returns `NAME=ADDRESS`, or the address of an endpoint without a name. With a route, only that route's name for it counts. */
export type EndpointLabel = (address: string | undefined, route?: string) => string;

/** Every row of a table shares the index of one list of pools. */
const indexes = new WeakMap<Pool[], Map<string, string>>();

function indexOf(pools: Pool[]): Map<string, string> {
  const names = indexes.get(pools) ?? new Map<string, string>();
  if (indexes.has(pools)) return names;
  for (const { spec, status } of pools) {
    for (const { endpoint, server } of status?.endpoints ?? []) {
      if (server) names.set(`${endpoint} `, server).set(`${endpoint} ${spec?.route}`, server);
    }
  }
  indexes.set(pools, names);
  return names;
}

export function useEndpointLabels(): EndpointLabel {
  const names = indexOf(usePools().data?.items ?? []);
  return (endpoint, route = "") => withServer({ endpoint, server: names.get(`${endpoint} ${route}`) }) ?? "";
}
