// Time series, drawn by uPlot. It follows the width of its place and the colours of the theme.
import { useEffect, useRef } from "react";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";
import { clock, moment } from "../state/format";
import { systemIsDark, theme } from "../state/theme";
import { useStore } from "../state/store";

export interface Series {
  label: string;
  /** Number of the colour token, from 1. */
  colour: number;
}

export interface ChartProps {
  /** Seconds since 1970, then one array for each series. */
  data: (number | null)[][];
  series: Series[];
  format: (value: number) => string;
  height?: number;
  /** Whether values are bytes: then the lines of the grid are at powers of two. */
  binary?: boolean;
  label: string;
}

const POWERS = Array.from({ length: 50 }, (_, power) => 2 ** power);

/** Seconds that a chart covers at least, so that the first points have a place. */
const LEAST_SPAN = 20;

/** The data from the step before its first value. One point alone has no line, so it gets an empty one before it. */
function drawable(data: (number | null)[][]): (number | null)[][] {
  const first = (data[0] ?? []).findIndex((_, index) => data.slice(1).some((values) => values[index]));
  const fitted = data.map((values) => values.slice(Math.max(0, first - 1)));
  const times = fitted[0] ?? [];
  if (times.length > 1) return fitted;
  const end = times[0] ?? Date.now() / 1000;
  return [[end - LEAST_SPAN, end], ...fitted.slice(1).map((values) => [null, values[0] ?? null])];
}

/** A legend shows the value under the cursor, and the latest one without a cursor. */
const legend = (format: (value: number) => string) => (chart: uPlot, value: number | null, series: number, index: number | null) => {
  const shown = index === null ? chart.data[series]?.at(-1) : value;
  return shown === null || shown === undefined ? "–" : format(shown);
};

export function Chart({ data, series, format, height = 180, binary = false, label }: ChartProps) {
  const place = useRef<HTMLDivElement>(null);
  const chart = useRef<uPlot>(undefined);
  const colours = `${useStore(theme)} ${useStore(systemIsDark)}`;
  const names = series.map((one) => one.label).join();
  const latest = useRef(data);
  latest.current = drawable(data);
  const formatter = useRef(format);
  formatter.current = format;

  useEffect(() => {
    const box = place.current;
    if (!box) return;
    const style = getComputedStyle(document.documentElement);
    const colour = (name: string) => style.getPropertyValue(`--${name}`).trim();
    const axis = { stroke: colour("text-quiet"), grid: { stroke: colour("line"), width: 1 }, ticks: { stroke: colour("line"), width: 1 }, font: "11px system-ui" };
    const made = new uPlot(
      {
        width: box.clientWidth,
        height,
        cursor: { drag: { x: false, y: false } },
        scales: {
          x: { range: (_chart, least, most) => [Math.min(least ?? most, most - LEAST_SPAN), most] },
          y: { range: (_chart, _least, most) => [0, Math.max(1, most * 1.15)] },
        },
        axes: [{ ...axis, space: 90, values: (_chart, ticks) => ticks.map((tick) => clock(tick * 1000)) }, { ...axis, size: 78, ...(binary ? { incrs: POWERS } : {}), values: (_chart, ticks) => ticks.map((tick) => formatter.current(tick)) }],
        series: [
          { label: "at", value: legend((at) => moment(at * 1000)) },
          ...series.map((one) => ({
            label: one.label,
            stroke: colour(`series-${one.colour}`),
            width: 2,
            fill: `color-mix(in srgb, ${colour(`series-${one.colour}`)} 10%, transparent)`,
            // A single value has no line.
            points: { show: (drawn: uPlot, index: number) => Array.from(drawn.data[index] ?? []).filter((value) => value !== null).length === 1 },
            value: legend((value) => formatter.current(value)),
          })),
        ],
      },
      latest.current as uPlot.AlignedData,
      box,
    );
    chart.current = made;
    const resize = new ResizeObserver(() => made.setSize({ width: box.clientWidth, height }));
    resize.observe(box);
    return () => {
      resize.disconnect();
      made.destroy();
    };
    // A chart is made anew only for other series or colours; new data is set below.
  }, [names, height, colours]);

  useEffect(() => {
    chart.current?.setData(drawable(data) as uPlot.AlignedData);
    chart.current?.setLegend({});
  }, [data]);

  return <div ref={place} role="img" aria-label={label} data-points={data[0]?.length} />;
}

/** A line of a few last values, small enough for a cell. */
export function Spark({ values, errors = [], width = 88, label }: { values: number[]; errors?: number[]; width?: number; label: string }) {
  const line = (series: number[], colour: string) => {
    const most = Math.max(1, ...series);
    const points = series.map((value, index) => `${((index / Math.max(1, series.length - 1)) * width).toFixed(1)},${(20 - (value / most) * 18).toFixed(1)}`);
    return points.length > 1 && <polyline points={points.join(" ")} fill="none" stroke={`var(--${colour})`} strokeWidth="1.600" strokeLinejoin="round" />;
  };
  return (
    <svg width={width} height="22" role="img" aria-label={label} className="spark">
      {line(values, "accent")}
      {errors.some((value) => value > 0) && line(errors, "bad")}
    </svg>
  );
}
