// The state badges of Gateways, services and endpoints, and the reasons behind them.
import type { Condition, EndpointHealth, TrafficStats } from "../api/types";
import { formatPlace } from "../state/route";
import { type Serving, serving } from "../state/serving";
import { Badge } from "./basics";
import { Conditions, Troubles, toneOf, troubles } from "./conditions";
import { HealthBadge } from "./health-badge";
import { Message } from "./message";

export function ServingBadges({ state, conditions, of }: { state: Serving; conditions: Condition[]; of: string }) {
  // Conditions are watched and statistics are polled, so a failed condition can be the newer of the two.
  const isContradicted = state.tone === "good" && conditions.some((condition) => toneOf(condition) === "bad");
  return (
    <>
      {!isContradicted && (
        <Badge tone={state.tone} dot>
          {state.text}
        </Badge>
      )}
      <Conditions conditions={conditions} of={of} />
    </>
  );
}

/** Failed conditions, and the problems that do not repeat one of them. */
export function Reasons({
  stats,
  conditions,
  of,
}: {
  stats: TrafficStats | undefined;
  conditions: Condition[];
  of: string;
}) {
  const problems = (stats?.status?.problems ?? []).filter(
    ({ reason }) => !troubles(conditions).some((condition) => condition.reason === reason),
  );
  return (
    <>
      <Troubles conditions={conditions} of={of} route={stats?.spec?.route} />
      {problems.map(({ reason, message }) => (
        <div key={`${reason} ${message}`} className={stats?.status?.state === "Down" ? "said bad" : "said"}>
          <strong>{reason}:</strong> <Message text={message} route={stats?.spec?.route} />
        </div>
      ))}
    </>
  );
}

interface EndpointProps {
  /** The endpoint's state in the Maglev table. Ready says only that it gets sessions. */
  tableState: string;
  health: EndpointHealth | undefined;
  stats: TrafficStats | undefined;
  route: Serving;
}

export function EndpointBadges({ tableState, health, stats, route }: EndpointProps) {
  const state = serving(stats);
  const isFailing = state.text === "failing";
  const isCovered = tableState === "Ready" || (tableState === "Down" && health);
  return (
    <div className="row tight">
      {!isCovered && (
        <Badge tone={tableState === "Standby" || tableState === "Weight 0" ? "plain" : "warn"} dot>
          {tableState.toLowerCase()}
        </Badge>
      )}
      {isFailing && (
        <Badge tone={state.tone} dot>
          failing
        </Badge>
      )}
      {health ? (
        <a href={formatPlace(["health"], { search: `${health.spec?.route} ${health.spec?.endpoint}` })}>
          <HealthBadge health={health} muted={isFailing || route.tone === "bad"} />
        </a>
      ) : (
        <Badge title="No active health check reports on this endpoint">unchecked</Badge>
      )}
    </div>
  );
}
