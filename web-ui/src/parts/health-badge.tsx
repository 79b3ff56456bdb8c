// What is agreed on about a checked endpoint, in a word.
import type { EndpointHealth } from "../api/types";
import { Badge } from "./basics";

type Vote = NonNullable<NonNullable<EndpointHealth["status"]>["nodes"]>[number];

/** Nodes that find it down. */
export const objections = (one: EndpointHealth): Vote[] => (one.status?.nodes ?? []).filter((node) => node.vote === "Down");

/** What follows from it is in the title. */
export function HealthBadge({ health, muted = false }: { health: EndpointHealth; muted?: boolean }) {
  const { status } = health;
  const against = objections(health).length;
  if (status?.health !== "Down" && against === 0 && health.spec?.check?.type === "Passive") {
    return <Badge title="It is not probed, so only the sessions that fail would show that it is down">no failure seen</Badge>;
  }
  if (status?.health !== "Down") {
    return (
      <Badge tone={against > 0 ? "warn" : muted ? "plain" : "good"} dot title={against > 0 ? "Only the nodes whose health checks fail avoid this endpoint" : undefined}>
        {against > 0 ? "partially up" : muted ? "check passes" : "up"}
      </Badge>
    );
  }
  return (
    <Badge tone="bad" dot title={status.takesSessions ? "Still gets new sessions because too few endpoints are up" : "Gets no new sessions"}>
      {status.takesSessions ? "down, still in use" : "down"}
    </Badge>
  );
}
