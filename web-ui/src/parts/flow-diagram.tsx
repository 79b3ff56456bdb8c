// Draws the flow from listeners through routes to endpoints.
import type { TrafficStats } from "../api/types";
import { type Flow, type FlowNode, isIdle } from "../state/flow";
import { count, counted, perSecond, rate } from "../state/format";
import { plainText } from "../state/message-links";
import { formatPlace } from "../state/route";
import { serving } from "../state/serving";
import { nameOf, sessionsBehind, throughput } from "../state/stats-table";
import { Badge } from "./basics";
import { Diagram, DiagramBox } from "./diagram";

const COLUMNS = ["Listener", "Route", "Endpoint"];

/** `labelOf` names a listener by its address. */
export function FlowDiagram({ flow, labelOf }: { flow: Flow; labelOf: (key: string) => string }) {
  const bands = flow.links.map(({ from, to, value }) => ({
    from,
    to,
    value,
    tone: serving(from.stats).tone === "bad" ? "bad" : serving(to.stats).tone,
    isIdle: isIdle(from.stats) || isIdle(to.stats),
  }));
  return (
    <Diagram label="Listeners, routes and endpoints" rows={flow.rows} bands={bands}>
      {flow.nodes.map((node) => (
        <Box
          key={node.key}
          node={node}
          name={node.stats.spec?.listener ? labelOf(node.key) : nameOf(node.stats)}
          isRoot={!flow.links.some(({ to }) => to === node)}
        />
      ))}
    </Diagram>
  );
}

function Box({ node, name, isRoot }: { node: FlowNode; name: string; isRoot: boolean }) {
  const { stats, column } = node;
  const { total, problems = [] } = stats.status ?? {};
  const state = serving(stats);
  const errors = errorsOf(stats);
  return (
    <DiagramBox at={node} tone={state.tone} indent={isRoot ? 0 : column} label={`${COLUMNS[column]} ${name}`}>
      <div>
        <a className="name" href={sessionsOf(stats)} title={name}>
          {name}
        </a>
        {stats.spec?.scope === "Route" && (
          <span className="small quiet">{stats.spec.routeKind?.replace("Route", "")}</span>
        )}
        {state.tone !== "good" && (
          <Badge tone={state.tone} title={problems.map(({ message }) => plainText(message)).join("\n")}>
            {state.text}
          </Badge>
        )}
      </div>
      <div className="small">
        <span className="rates quiet">
          {perSecond(total?.rates?.sessions ?? 0)} · {rate(throughput(stats))} · {count(total?.activeSessions ?? 0)}{" "}
          active
        </span>
        {errors && (
          <a className="errors" href={formatPlace(["closed"], sessionsBehind(stats, "errors"))}>
            {errors}
          </a>
        )}
      </div>
    </DiagramBox>
  );
}

function errorsOf({ status }: TrafficStats): string | undefined {
  const current = status?.total?.rates?.errors;
  if (current) return perSecond(current).replace("/s", " errors/s");
  const recent = (status?.history?.errors ?? []).reduce((sum, errors) => sum + errors, 0);
  return recent > 0 ? counted(recent, "recent error") : undefined;
}

/** Short sessions are rarely open when someone looks, so without active sessions the link leads to the closed ones. */
function sessionsOf(stats: TrafficStats): string {
  const selection = sessionsBehind(stats, "");
  if (!stats.status?.total?.activeSessions) return formatPlace(["closed"], selection);
  const terms = Object.entries(selection).flatMap(([field, value]) => (value ? `${field}=${value}` : []));
  return formatPlace(["sessions"], { filter: terms.join(" ") });
}
