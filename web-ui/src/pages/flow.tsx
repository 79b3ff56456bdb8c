// Who sends how much through what to where, at this moment.
import { useEffect, useMemo, useRef, useState } from "react";
import type { SessionGroup } from "../api/types";
import { Empty, Fault, Loading, PageHead, Segments, Warnings } from "../parts/basics";
import { colourOf } from "../parts/before-after";
import { count, moment, rate } from "../state/format";
import { type Common, groupsCommand, passing } from "../state/groups";
import { useGroups } from "../state/live";
import { useNamespace } from "../state/objects";
import { formatPlace, replaceQuery, usePlace } from "../state/route";
import { type Band, type Block, type Link, completed, folded, heightFor, layout, truncated } from "../state/sankey";

const MOST = 14;
/** Groups that the server gives; there may be far more clients. */
const GROUPS = 1000;
const FURTHER = "other clients";
/** Listeners and endpoints are few, so what passes there is whole; clients are asked for apart. */
const ENDPOINTS: Common[] = ["listener", "endpoint"];
const CLIENTS: Common[] = ["client", "listener"];
const HEIGHT = 540;
const BLOCK = 10;
/** Room for the labels of the first and last block of a column. */
const MARGIN = 20;
/** Between a label and a block. */
const PADDING = 7;

const MEASURES = [
  { value: "bytes", text: "by throughput" },
  { value: "sessions", text: "by sessions" },
] as const;

export function FlowPage() {
  const namespace = useNamespace();
  const { query } = usePlace();
  const measure = query.get("by") === "sessions" ? "sessions" : "bytes";
  const endpoints = useGroups({ by: ENDPOINTS, namespace });
  const clients = useGroups({ by: CLIENTS, namespace, limit: GROUPS });
  const isPending = endpoints.isPending || clients.isPending;
  const isDrawn = endpoints.data !== undefined && clients.data !== undefined;
  const box = useRef<HTMLDivElement>(null);
  const [width, setWidth] = useState(0);
  useEffect(() => {
    if (!box.current) return;
    const observer = new ResizeObserver((entries) => setWidth(entries[0]?.contentRect.width ?? 0));
    observer.observe(box.current);
    return () => observer.disconnect();
  }, [isDrawn]);
  const picture = useMemo(() => {
    const value = (group: SessionGroup) => (measure === "sessions" ? (group.status?.sessions ?? 0) : passing(group));
    const left: Link[] = [];
    const right: Link[] = [];
    for (const group of clients.data?.items ?? []) add(left, { from: group.spec?.client ?? "?", to: group.spec?.listener ?? "", value: value(group) });
    for (const group of endpoints.data?.items ?? []) add(right, { from: group.spec?.listener ?? "", to: group.spec?.endpoint ?? "no endpoint yet", value: value(group) });
    const isCut = (clients.data?.items.length ?? 0) >= GROUPS;
    const few = folded(left, "from", MOST, (rest) => (isCut ? FURTHER : `${rest} other clients`));
    const inbound = isCut ? completed(few, right, FURTHER) : few;
    const outbound = folded(right, "to", MOST, (rest) => `${rest} other endpoints`);
    const height = Math.max(HEIGHT, heightFor(inbound, outbound));
    return { ...layout(inbound, outbound, height), height };
  }, [clients.data, endpoints.data, measure]);
  const format = measure === "sessions" ? (value: number) => count(value) : rate;
  return (
    <>
      <PageHead
        title="Flow"
        lead="Traffic from clients through listeners to endpoints. Widths show the current throughput or number of active sessions."
        command={`${groupsCommand(CLIENTS, namespace)}\n${groupsCommand(ENDPOINTS, namespace)}`}
      >
        <Segments label="Metric" options={MEASURES} value={measure} onChange={(value) => replaceQuery({ by: value })} />
      </PageHead>
      <Fault error={endpoints.error ?? clients.error} what="Failed to load session totals." />
      <Warnings texts={endpoints.data?.warnings ?? []} />
      {isPending && <Loading what="the flow" />}
      {isDrawn && (
        <section className="card">
          <header>
            <h2 className="grow">Clients → listeners → endpoints</h2>
            <span className="small quiet">as of {moment(endpoints.data?.at)}</span>
          </header>
          <div className="body" ref={box}>
            {picture.blocks.length === 0 ? (
              <Empty title="No traffic">Traffic appears here when a client connects.</Empty>
            ) : (
              <Picture layout={picture} width={Math.max(280, width)} format={format} />
            )}
          </div>
        </section>
      )}
    </>
  );
}

function add(links: Link[], link: Link): void {
  const known = links.find((one) => one.from === link.from && one.to === link.to);
  if (known) known.value += link.value;
  else links.push(link);
}

function Picture({ layout: { blocks, bands, height }, width, format }: { layout: { blocks: Block[]; bands: Band[]; height: number }; width: number; format: (value: number) => string }) {
  const narrow = width < 760;
  // Addresses with their ports stand on the right, and are longer.
  const [left, right] = narrow ? [width * 0.28, width * 0.3] : [190, 230];
  const x = (column: number): number => [left, (left + width - right) / 2 - BLOCK / 2, width - right - BLOCK][column] ?? 0;
  // In a narrow diagram a listener's label stands above its block, where it has the width of both bands.
  const room = [left - PADDING, x(2) - x(narrow ? 0 : 1) - BLOCK - 2 * PADDING, right - PADDING];
  const listeners = blocks.filter((block) => block.column === 1).map((block) => block.name);
  const colour = (name: string) => colourOf(Math.max(0, listeners.indexOf(name)));
  return (
    <svg className="flow" width={width} height={height + 2 * MARGIN} viewBox={`0 ${-MARGIN} ${width} ${height + 2 * MARGIN}`} role="img" aria-label="Flow of traffic from clients through listeners to endpoints">
      {bands.map((band) => {
        const from = x(band.from.column) + BLOCK;
        const to = x(band.to.column);
        const bend = (to - from) / 2;
        const half = band.width / 2;
        return (
          <path
            key={`${band.from.column} ${band.from.name} ${band.to.name}`}
            d={[
              `M${from},${band.y0 - half} C${from + bend},${band.y0 - half} ${to - bend},${band.y1 - half} ${to},${band.y1 - half}`,
              `L${to},${band.y1 + half} C${to - bend},${band.y1 + half} ${from + bend},${band.y0 + half} ${from},${band.y0 + half} Z`,
            ].join(" ")}
            fill={colour(band.from.column === 1 ? band.from.name : band.to.name)}
            fillOpacity={0.38}
          >
            <title>{`${band.from.name} → ${band.to.name}: ${format(band.value)}`}</title>
          </path>
        );
      })}
      {blocks.map((block) => (
        <Label key={`${block.column} ${block.name}`} block={block} x={x(block.column)} room={room[block.column] ?? 0} colour={block.column === 1 ? colour(block.name) : "var(--text-quiet)"} format={format} narrow={narrow} />
      ))}
    </svg>
  );
}

const canvas = document.createElement("canvas").getContext("2d");

/** The width of a text in the font of `.flow text`. */
function textWidth(text: string): number {
  if (!canvas) return text.length * 8;
  canvas.font = `12px ${getComputedStyle(document.body).fontFamily}`;
  return canvas.measureText(text).width;
}

function Label({ block, x, room, colour, format, narrow }: { block: Block; x: number; room: number; colour: string; format: (value: number) => string; narrow: boolean }) {
  const left = block.column === 0;
  const above = narrow && block.column === 1;
  const at = above ? x + BLOCK / 2 : left ? x - PADDING : x + BLOCK + PADDING;
  const full = block.column === 1 ? block.name.split("/").slice(1).join("/") : block.name;
  const value = narrow ? 0 : textWidth(format(block.value)) + PADDING;
  // Addresses often differ only at their end.
  const name = truncated(full, room - value - 2, block.column === 1 || / /.test(full) ? "start" : "end", textWidth);
  const field = ["client", "listener", "endpoint"][block.column] ?? "";
  const filter = block.column === 1 ? `gateway=${block.name.split("/").slice(0, 2).join("/")} listener=${block.name.split("/")[2] ?? ""}` : `${field}=${block.name}`;
  const plain = / /.test(block.name);
  const text = (
    <text x={at} y={above ? block.y - 8 : block.y + block.height / 2} dominantBaseline="middle" textAnchor={above ? "middle" : left ? "end" : "start"}>
      {name}
      {!narrow && (
        <tspan className="quiet" dx={6}>
          {format(block.value)}
        </tspan>
      )}
    </text>
  );
  return (
    <g>
      <title>{`${block.name}: ${format(block.value)}`}</title>
      <rect x={x} y={block.y} width={BLOCK} height={block.height} rx={2} fill={colour} />
      {plain ? text : <a href={formatPlace(["sessions"], { filter })}>{text}</a>}
    </g>
  );
}
