// The layout of the flow picture: three columns, bands as wide as what passes.

export interface Link {
  from: string;
  to: string;
  value: number;
}

export interface Block {
  name: string;
  column: number;
  value: number;
  y: number;
  height: number;
}

export interface Band {
  from: Block;
  to: Block;
  value: number;
  /** Middle of the band at either end, and its width. */
  y0: number;
  y1: number;
  width: number;
}

export interface Layout {
  blocks: Block[];
  bands: Band[];
}

/** A line of text fits between two blocks, so the labels of a column cannot overlap. */
const GAP = 18;
const LEAST = 3;
/** Height that remains for the bands of the fullest column. */
const BANDS = 240;

/** The height that the fullest column needs. */
export function heightFor(left: Link[], right: Link[]): number {
  const columns = [left.map((link) => link.from), [...left.map((link) => link.to), ...right.map((link) => link.from)], right.map((link) => link.to)];
  return BANDS + (GAP + LEAST) * Math.max(...columns.map((names) => unique(names).length));
}

/** Shortens a label with an ellipsis until `measure` says that it fits. */
export function truncated(text: string, room: number, keep: "start" | "end", measure: (text: string) => number): string {
  let label = text;
  for (let length = text.length - 1; length > 0 && measure(label) > room; length -= 1) {
    label = keep === "start" ? `${text.slice(0, length)}…` : `…${text.slice(-length)}`;
  }
  return label;
}

/** Keeps the greatest names of one side, and makes one of the others. */
export function folded(links: Link[], side: "from" | "to", most: number, rest: (count: number) => string): Link[] {
  const sums = new Map<string, number>();
  for (const link of links) sums.set(link[side], (sums.get(link[side]) ?? 0) + link.value);
  if (sums.size <= most) return links;
  const kept = new Set([...sums].sort((one, other) => other[1] - one[1]).slice(0, most - 1).map(([name]) => name));
  const name = rest(sums.size - kept.size);
  const merged = new Map<string, Link>();
  for (const link of links) {
    const own = kept.has(link[side]) ? link : { ...link, [side]: name };
    const key = `${own.from}\n${own.to}`;
    const before = merged.get(key);
    merged.set(key, before ? { ...before, value: before.value + own.value } : own);
  }
  return [...merged.values()];
}

/** Links from the left for all that passes on the right: what they lack comes from `rest`, which stands for all that they leave out. */
export function completed(left: Link[], right: Link[], rest: string): Link[] {
  const known = left.filter((link) => link.from !== rest);
  const missing = new Map<string, number>();
  for (const { from, value } of right) missing.set(from, (missing.get(from) ?? 0) + value);
  for (const { to, value } of known) missing.set(to, (missing.get(to) ?? 0) - value);
  return [...known, ...[...missing].filter(([, value]) => value > 0).map(([to, value]) => ({ from: rest, to, value }))];
}

/** `left` leads from the first column to the second, `right` from the second to the third. */
export function layout(left: Link[], right: Link[], height: number): Layout {
  const names: [string[], string[], string[]] = [
    unique(left.map((link) => link.from)),
    unique([...left.map((link) => link.to), ...right.map((link) => link.from)]),
    unique(right.map((link) => link.to)),
  ];
  const value = (column: number, name: string): number => {
    const sum = (links: Link[], side: "from" | "to") => links.filter((link) => link[side] === name).reduce((all, link) => all + link.value, 0);
    if (column === 0) return sum(left, "from");
    if (column === 2) return sum(right, "to");
    return Math.max(sum(left, "to"), sum(right, "from"));
  };
  const sized = names.map((column, index) => column.map((name) => ({ name, column: index, value: value(index, name) })));
  const scale = Math.min(
    ...sized.map((column) => {
      const total = column.reduce((sum, block) => sum + block.value, 0);
      return total > 0 ? Math.max(0, height - GAP * (column.length - 1) - LEAST * column.length) / total : Number.POSITIVE_INFINITY;
    }),
  );
  const usable = Number.isFinite(scale) ? scale : 0;
  const placed = sized.map((column) => {
    const ordered = column.sort((one, other) => other.value - one.value || one.name.localeCompare(other.name));
    const total = ordered.reduce((sum, block) => sum + Math.max(LEAST, block.value * usable), 0) + GAP * (ordered.length - 1);
    let y = Math.max(0, (height - total) / 2);
    return ordered.map((block): Block => {
      const at = y;
      const size = Math.max(LEAST, block.value * usable);
      y += size + GAP;
      return { ...block, y: at, height: size };
    });
  });
  return { blocks: placed.flat(), bands: [...bandsOf(left, placed[0] ?? [], placed[1] ?? [], usable), ...bandsOf(right, placed[1] ?? [], placed[2] ?? [], usable)] };
}

function bandsOf(links: Link[], from: Block[], to: Block[], scale: number): Band[] {
  const left = new Map(from.map((block) => [block.name, { block, used: 0 }]));
  const right = new Map(to.map((block) => [block.name, { block, used: 0 }]));
  const order = (link: Link): [number, number] => [left.get(link.from)?.block.y ?? 0, right.get(link.to)?.block.y ?? 0];
  const sorted = [...links].sort((one, other) => {
    const [a, b] = [order(one), order(other)];
    return a[0] - b[0] || a[1] - b[1];
  });
  return sorted.flatMap((link) => {
    const source = left.get(link.from);
    const target = right.get(link.to);
    if (!source || !target) return [];
    const width = link.value * scale;
    const band = { from: source.block, to: target.block, value: link.value, y0: source.block.y + source.used + width / 2, y1: target.block.y + target.used + width / 2, width: Math.max(1, width) };
    source.used += width;
    target.used += width;
    return [band];
  });
}

const unique = (names: string[]): string[] => [...new Set(names)];
