// The front page's list of what does not serve, and why.
import { Fragment } from "react";
import { resources } from "../api/resources";
import type { TrafficStats } from "../api/types";
import { counted } from "../state/format";
import { useNamespace } from "../state/objects";
import { useMayConfigure } from "../state/rights";
import { formatPlace } from "../state/route";
import { serviceUrl, useListenerLabels } from "../state/services";
import { statsKey } from "../state/serving";
import { usePolledList } from "../state/stats";
import { problemsFirst } from "../state/stats-table";
import { Card, Fault } from "./basics";
import { Listing } from "./listing";
import { Message } from "./message";
import { ConfirmButton, UndoButton } from "./revision-actions";

const PAGE_SIZE = 10;
/** Objects that a problem names; the others are counted. */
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

/** The name of what has a problem, and the page with its details. */
function subjectOf(stats: TrafficStats, labelOf: (listener: string) => string, revision?: number): { name: string; href: string } {
  const { listener, route, routeKind } = stats.spec ?? {};
  if (listener) return { name: `Listener ${labelOf(statsKey(stats))}`, href: formatPlace(["gateways"], { search: listener.gateway === "*" ? listener.name?.slice(1) : statsKey(stats) }) };
  if (route) return { name: `${routeKind ?? "Route"} ${route}`, href: serviceUrl(route, routeKind) };
  if (stats.spec?.scope === "Cluster") return { name: "Cluster", href: revision ? formatPlace(["history"], { search: String(revision) }) : "#/bans" };
  const namespace = stats.metadata?.namespace;
  return { name: `Namespace ${namespace}`, href: formatPlace([revision ? "history" : "certificates"], { search: `${namespace}/` }) };
}

/** Renders nothing without problems. */
export function Problems() {
  const { data, error } = usePolledList<TrafficStats>(resources.trafficStats, useNamespace(), { fieldSelector: "spec.scope!=Endpoint" });
  const labelOf = useListenerLabels();
  const problems = problemsOf(data?.items ?? []);
  return (
    <>
      <Fault error={error} what="Failed to check for problems." />
      {problems.length > 0 && (
        <Card title={counted(problems.length, "problem")}>
          <Listing items={problems} what="problems" text={({ reason, message, affected }) => [reason, message, ...affected.map((stats) => subjectOf(stats, labelOf).name)].join(" ")} size={PAGE_SIZE}>
            {(shown) => (
              <ul className="stack tight" aria-label="Problems">
                {shown.map((problem) => (
                  <Row key={`${problem.reason} ${problem.message} ${problem.revision}`} problem={problem} labelOf={labelOf} />
                ))}
              </ul>
            )}
          </Listing>
        </Card>
      )}
    </>
  );
}

function Row({ problem: { reason, message, revision, affected }, labelOf }: { problem: Problem; labelOf: (listener: string) => string }) {
  const subjects = affected.slice(0, MAX_NAMED).map((stats) => subjectOf(stats, labelOf, revision));
  const mayWrite = useMayConfigure(affected[0]?.metadata?.namespace);
  const routes = affected.flatMap(({ spec }) => spec?.route ?? []);
  const isOutage = revision !== undefined || affected.some(({ status }) => status?.state === "Down");
  return (
    <li className={isOutage ? "problem row said bad" : "problem row said"}>
      <div className="grow">
        <strong>{reason}</strong>
        {subjects.map(({ name, href }, index) => (
          <Fragment key={href}>
            {index === 0 ? " · " : ", "}
            <a href={href}>{name}</a>
          </Fragment>
        ))}
        {affected.length > MAX_NAMED && ` and ${affected.length - MAX_NAMED} more`}
        <div>
          <Message text={message} route={routes.length === 1 ? routes[0] : undefined} />
        </div>
      </div>
      {revision !== undefined && mayWrite && <UndoButton revision={revision} />}
      {revision !== undefined && mayWrite && <ConfirmButton revision={revision} verb="Keep" />}
    </li>
  );
}
