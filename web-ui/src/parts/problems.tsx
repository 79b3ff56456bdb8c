// The front page's list of what does not serve, and why.
import { resources } from "../api/resources";
import type { TrafficStats } from "../api/types";
import { counted } from "../state/format";
import { useNamespace } from "../state/objects";
import { useMayWrite } from "../state/rights";
import { statsKey } from "../state/serving";
import { usePolledList } from "../state/stats";
import { problemsFirst } from "../state/stats-table";
import { Card, Fault } from "./basics";
import { ConfirmButton, UndoButton } from "./revision-actions";

/** Problems that are listed, and objects that each names; the others are counted. */
const MAX_PROBLEMS = 10;
const MAX_NAMED = 3;

type Problem = NonNullable<NonNullable<TrafficStats["status"]>["problems"]>[number] & { affected: TrafficStats[] };

/** A listener and its routes often report the same problem. Problems with a revision come first, since no other page has them. */
function problemsOf(items: TrafficStats[]): Problem[] {
  const problems = new Map<string, Problem>();
  for (const stats of items.toSorted(problemsFirst)) {
    for (const problem of stats.status?.problems ?? []) {
      const key = JSON.stringify(problem);
      const known = problems.get(key) ?? { ...problem, affected: [] };
      known.affected.push(stats);
      problems.set(key, known);
    }
  }
  return [...problems.values()].sort((one, other) => (other.revision ?? 0) - (one.revision ?? 0));
}

function nameOf(stats: TrafficStats): string {
  if (stats.spec?.listener) return `Listener ${statsKey(stats)}`;
  return stats.spec?.route ? `${stats.spec.routeKind ?? "Route"} ${stats.spec.route}` : `Namespace ${stats.metadata?.namespace}`;
}

/** Renders nothing without problems. */
export function Problems() {
  const { data, error } = usePolledList<TrafficStats>(resources.trafficStats, useNamespace(), { fieldSelector: "spec.scope!=Endpoint,spec.scope!=Cluster" });
  const problems = problemsOf(data?.items ?? []);
  return (
    <>
      <Fault error={error} what="Failed to check for problems." />
      {problems.length > 0 && (
        <Card title={counted(problems.length, "problem")} actions={<a href="#/routes">{problems.length > MAX_PROBLEMS ? `${problems.length - MAX_PROBLEMS} more` : "details"}</a>}>
          <ul className="stack tight" aria-label="Problems">
            {problems.slice(0, MAX_PROBLEMS).map((problem) => (
              <Row key={`${problem.reason} ${problem.message} ${problem.revision}`} problem={problem} />
            ))}
          </ul>
        </Card>
      )}
    </>
  );
}

function Row({ problem: { reason, message, revision, affected } }: { problem: Problem }) {
  const mayWrite = useMayWrite(affected[0]?.metadata?.namespace);
  const isOutage = revision !== undefined || affected.some(({ status }) => status?.state === "Down");
  return (
    <li className={isOutage ? "problem row said bad" : "problem row said"}>
      <div className="grow">
        <strong>{reason}</strong> · {affected.slice(0, MAX_NAMED).map(nameOf).join(", ")}
        {affected.length > MAX_NAMED && ` and ${affected.length - MAX_NAMED} more`}
        <div>{message}</div>
      </div>
      {revision !== undefined && mayWrite && <UndoButton revision={revision} />}
      {revision !== undefined && mayWrite && <ConfirmButton revision={revision} verb="Keep" />}
    </li>
  );
}
