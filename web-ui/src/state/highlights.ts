// Which events the first page tells of, where there are more than it has room for.
import type { Event } from "../api/types";

const OF_NODES = ["LeaderElected", "NodeLive", "NodeLost", "PassedOver"];
/** Routes that one line names. */
const NAMED = 3;

/** The newest events. Half of the room is kept for those of nodes, however much else has happened since. */
export function highlights(events: Event[], most: number): Event[] {
  const newest = perGeneration(events).sort((one, other) => (other.lastTimestamp ?? "").localeCompare(one.lastTimestamp ?? ""));
  const ofNodes = newest.filter((event) => OF_NODES.includes(event.reason ?? "")).slice(0, most / 2);
  return [...new Set([...ofNodes, ...newest])].slice(0, most);
}

/** A generation that becomes active is one event for each route whose table it changes. Here it is one. */
function perGeneration(events: Event[]): Event[] {
  const generations = new Map<string, Event[]>();
  const others: Event[] = [];
  for (const event of events) {
    // Such as `web.active-tcproute-12`.
    const generation = event.reason === "TablesActive" ? /\.active-\w+-(\d+)$/.exec(event.metadata?.name ?? "")?.[1] : undefined;
    if (generation) generations.set(generation, [...(generations.get(generation) ?? []), event]);
    else others.push(event);
  }
  return [...others, ...[...generations.values()].map(activated)];
}

function activated(events: Event[]): Event {
  const routes = events.map(({ involvedObject: route }) => `${route?.namespace}/${route?.name}`);
  const named = [...routes.slice(0, NAMED), ...(routes.length > NAMED ? ["others"] : [])];
  const last = named.length > 1 ? ` and ${named.pop()}` : "";
  return { ...events[0], involvedObject: {}, message: `all nodes now balance ${named.join(", ")}${last} over the new endpoints or weights` };
}
