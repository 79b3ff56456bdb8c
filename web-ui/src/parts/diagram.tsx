// A diagram of three columns. The boxes are an HTML list, so they work with a keyboard and a screen reader; the bands are SVG behind it.
import type { CSSProperties, ReactNode } from "react";

/** Shares of the diagram's width. */
const BOX_PERCENT = 28;
const STEP_PERCENT = (100 - BOX_PERCENT) / 2;
const MIN_BAND_PX = 2;
const MAX_BAND_PX = 30;

export interface Position {
  key: string;
  column: number;
  /** Can be halfway between two rows. */
  row: number;
}

export interface Band {
  from: Position;
  to: Position;
  value: number;
  tone: string;
  isIdle: boolean;
}

export function Diagram({
  label,
  rows,
  bands,
  children,
}: {
  label: string;
  rows: number;
  bands: Band[];
  children: ReactNode;
}) {
  const largest = Math.max(...bands.map(({ value }) => value));
  return (
    <div
      className="flow"
      style={{ "--rows": rows, "--box": `${BOX_PERCENT}%`, "--step": `${STEP_PERCENT}%` } as CSSProperties}
    >
      <svg viewBox={`0 0 100 ${rows}`} preserveAspectRatio="none" aria-hidden="true">
        {bands.map((band) => (
          <Curve key={`${band.from.key} ${band.to.key}`} band={band} largest={largest} />
        ))}
      </svg>
      <ul aria-label={label}>{children}</ul>
    </div>
  );
}

function Curve({ band: { from, to, value, tone, isIdle }, largest }: { band: Band; largest: number }) {
  const [left, right] = [from.column * STEP_PERCENT + BOX_PERCENT, to.column * STEP_PERCENT];
  const middle = (left + right) / 2;
  const [start, end] = [from.row + 0.5, to.row + 0.5];
  const width = value > 0 ? Math.max(MIN_BAND_PX, (MAX_BAND_PX * value) / largest) : MIN_BAND_PX;
  return (
    <path
      className={tone}
      d={`M${left},${start} C${middle},${start} ${middle},${end} ${right},${end}`}
      strokeWidth={width}
      strokeDasharray={isIdle ? "4 4" : undefined}
    />
  );
}

/** `indent` is the box's depth in the list that replaces the columns on a narrow screen. */
export function DiagramBox({
  at,
  tone,
  label,
  indent = at.column,
  children,
}: {
  at: Position;
  tone: string;
  label: string;
  indent?: number;
  children: ReactNode;
}) {
  return (
    <li
      className={tone}
      style={{ "--column": at.column, "--row": at.row, "--indent": indent } as CSSProperties}
      aria-label={label}
    >
      {children}
    </li>
  );
}
