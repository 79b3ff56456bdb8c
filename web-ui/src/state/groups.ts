// Groups of sessions: which belong together, and what they say where something is missing.
import { collection, resources } from "../api/resources";
import type { SessionGroup } from "../api/types";
import { quoted } from "./shell";

/** What sessions can have in common. */
export type Common = "client" | "endpoint" | "listener" | "node" | "protocol" | "route";

export type Rank = "sessions" | "throughput";

/** Bytes a second, both ways together. */
export const passing = ({ status }: SessionGroup): number => (status?.rates?.bytesFromClient ?? 0) + (status?.rates?.bytesFromEndpoint ?? 0);

/** Those through which most passes come first. */
export const byThroughput = (groups: SessionGroup[]): SessionGroup[] =>
  [...groups].sort((one, other) => passing(other) - passing(one) || (other.status?.sessions ?? 0) - (one.status?.sessions ?? 0));

/** Most sessions first. Ties are ordered by name, so that rows do not move with their throughput. */
export const bySessions = (groups: SessionGroup[]): SessionGroup[] =>
  groups.toSorted((one, other) => (other.status?.sessions ?? 0) - (one.status?.sessions ?? 0) || JSON.stringify(one.spec).localeCompare(JSON.stringify(other.spec)));

/** One group for each value of one of the fields by which they were grouped. */
export function merged(groups: SessionGroup[], by: Common): SessionGroup[] {
  const found = new Map<string, SessionGroup>();
  for (const group of groups) {
    const value = group.spec?.[by] ?? "";
    const before = found.get(value);
    found.set(value, before ? { ...before, status: added(before.status, group.status) } : group);
  }
  return [...found.values()];
}

type Sums = NonNullable<SessionGroup["status"]>;

function added(one: Sums = {}, other: Sums = {}): Sums {
  const sum = (read: (sums: Sums) => number | undefined) => (read(one) ?? 0) + (read(other) ?? 0);
  return {
    sessions: sum((sums) => sums.sessions),
    bytesFromClient: sum((sums) => sums.bytesFromClient),
    bytesFromEndpoint: sum((sums) => sums.bytesFromEndpoint),
    rates: { bytesFromClient: sum((sums) => sums.rates?.bytesFromClient), bytesFromEndpoint: sum((sums) => sums.rates?.bytesFromEndpoint) },
  };
}

/**
 * A sum over some groups of a look. What the look lacks may belong to any of them: then there is at least what was found, and
 * where that is nothing, nothing is known.
 */
export function told(sum: number, look: { warnings: string[] } | undefined, format: (value: number) => string): string {
  if (!look) return "–";
  if (look.warnings.length === 0) return format(sum);
  return sum > 0 ? `≥ ${format(sum)}` : "–";
}

/** Shows the same groups in a terminal. `kubectl get sessiongroups` has no way to say by what to group. */
export function groupsCommand(by: Common, rank: Rank, namespace: string | undefined, fieldSelector = ""): string {
  // In quotes of a shell.
  const selected = fieldSelector ? `&fieldSelector=${encodeURIComponent(fieldSelector).replaceAll("'", "%27")}` : "";
  return `kubectl get --raw ${quoted(`${collection(resources.sessionGroup, namespace)}?groupBy=${by}&rankBy=${rank}&acrossNamespaces=true${selected}`)}`;
}
