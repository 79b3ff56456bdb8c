// Draws the flow diagram. The boxes are an HTML list, so they work with a keyboard and a screen reader; the bands are SVG behind it.
import type { CSSProperties } from "react";
import type { TrafficStats } from "../api/types";
import { type Flow, type FlowLink, type FlowNode, isIdle } from "../state/flow";
import { count, counted, perSecond, rate } from "../state/format";
import { formatPlace } from "../state/route";
import { serving } from "../state/serving";
import { nameOf, sessionsBehind, throughput } from "../state/stats-table";
import { Badge } from "./basics";

const COLUMNS = ["Listener", "Route", "Endpoint"];
/** Shares of the diagram's width. */
const BOX_PERCENT = 28;
const STEP_PERCENT = (100 - BOX_PERCENT) / 2;
const MIN_BAND_PX = 2;
const MAX_BAND_PX = 30;

export function FlowDiagram({ flow }: { flow: Flow }) {
  const largest = Math.max(...flow.links.map(({ value }) => value));
  return (
    <div className="flow" style={{ "--rows": flow.rows, "--box": `${BOX_PERCENT}%`, "--step": `${STEP_PERCENT}%` } as CSSProperties}>
      <svg viewBox={`0 0 100 ${flow.rows}`} preserveAspectRatio="none" aria-hidden="true">
        {flow.links.map((link) => (
          <Band key={`${link.from.key} ${link.to.key}`} link={link} largest={largest} />
        ))}
      </svg>
      <ul aria-label="Listeners, routes and endpoints">
        {flow.nodes.map((node) => (
          <Box key={node.key} node={node} isRoot={!flow.links.some(({ to }) => to === node)} />
        ))}
      </ul>
    </div>
  );
}

function Band({ link: { from, to, value }, largest }: { link: FlowLink; largest: number }) {
  const [left, right] = [from.column * STEP_PERCENT + BOX_PERCENT, to.column * STEP_PERCENT];
  const middle = (left + right) / 2;
  const [start, end] = [from.row + 0.5, to.row + 0.5];
  const width = value > 0 ? Math.max(MIN_BAND_PX, (MAX_BAND_PX * value) / largest) : MIN_BAND_PX;
  const tone = serving(from.stats).tone === "bad" ? "bad" : serving(to.stats).tone;
  return <path className={tone} d={`M${left},${start} C${middle},${start} ${middle},${end} ${right},${end}`} strokeWidth={width} strokeDasharray={isIdle(from.stats) || isIdle(to.stats) ? "4 4" : undefined} />;
}

function Box({ node: { key, stats, column, row }, isRoot }: { node: FlowNode; isRoot: boolean }) {
  const name = stats.spec?.listener ? key : nameOf(stats);
  const { total, problems = [] } = stats.status ?? {};
  const state = serving(stats);
  const errors = errorsOf(stats);
  return (
    <li className={state.tone} style={{ "--column": column, "--row": row, "--indent": isRoot ? 0 : column } as CSSProperties} aria-label={`${COLUMNS[column]} ${name}`}>
      <div>
        <a className="name" href={sessionsOf(stats)} title={name}>
          {name}
        </a>
        {stats.spec?.scope === "Route" && <span className="small quiet">{stats.spec.routeKind?.replace("Route", "")}</span>}
        {state.tone !== "good" && (
          <Badge tone={state.tone} title={problems.map(({ message }) => message).join("\n")}>
            {state.text}
          </Badge>
        )}
      </div>
      <div className="small">
        <span className="rates quiet">
          {perSecond(total?.rates?.sessions ?? 0)} · {rate(throughput(stats))} · {count(total?.activeSessions ?? 0)} active
        </span>
        {errors && (
          <a className="errors" href={formatPlace(["closed"], sessionsBehind(stats, "errors"))}>
            {errors}
          </a>
        )}
      </div>
    </li>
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
