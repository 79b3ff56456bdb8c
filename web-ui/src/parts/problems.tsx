// The API's list of problems, as `guideway status` prints it.
import { Fragment } from "react";
import { resources } from "../api/resources";
import type { Problem } from "../api/types";
import { counted, moment } from "../state/format";
import { useNamespace } from "../state/objects";
import { useMay } from "../state/rights";
import { formatPlace } from "../state/route";
import { serviceUrl, useListenerLabels } from "../state/services";
import { usePolledList } from "../state/stats";
import { Card, Fault } from "./basics";
import { Listing } from "./listing";
import { Message } from "./message";
import { ConfirmButton, UndoButton } from "./revision-actions";

const PAGE_SIZE = 10;
/** The objects that a row names; the others are counted. */
const MAX_NAMED = 3;

const TONES = { Critical: "bad", Error: "bad", Warning: "", Info: "info" };

/** The pages of the kinds that have no link of their own. */
const PAGES: Record<string, string | undefined> = {
  Drain: "drains",
  Secret: "certificates",
  ConfigMap: "certificates",
  ACMECertificate: "certificates",
  Gateway: "gateways",
  ListenerSet: "gateways",
  Endpoint: "health",
};

/** The problems of the selected namespace. Those of nodes and addresses concern every namespace, so whoever may see them gets them too. */
export function useProblems(): { problems: Problem[] | undefined; error: Error | null } {
  const selected = useNamespace();
  const { data, error } = usePolledList<Problem>(
    resources.problem,
    useMay("list", resources.problem) ? undefined : selected,
  );
  return {
    problems: data?.items.filter(
      ({ metadata }) => !selected || !metadata?.namespace || metadata.namespace === selected,
    ),
    error,
  };
}

/** One row for each cause, with the problems of all objects that have it. */
function byCause(problems: Problem[]): Problem[][] {
  const rows = new Map<string, Problem[]>();
  for (const problem of problems) {
    // Each node has its own remedy and time.
    const node = problem.object?.kind === "Node" && problem.object.name;
    const key = JSON.stringify([problem.severity, problem.reason, problem.cause, problem.revision, node]);
    const row = rows.get(key) ?? [];
    row.push(problem);
    rows.set(key, row);
  }
  return [...rows.values()];
}

/** The name of what has a problem, and the page with its details. */
function subjectOf(
  { object, reason, revision }: Problem,
  labelOf: (listener: string) => string,
): { name: string; href: string } {
  const { kind = "", namespace, name = "" } = object ?? {};
  const qualified = namespace && kind !== "Namespace" ? `${namespace}/${name}` : name;
  const label = `${kind} ${kind === "Listener" ? labelOf(qualified) : qualified}`.trim();
  if (kind.endsWith("Route")) return { name: label, href: serviceUrl(qualified, kind) };
  if (kind === "Listener") return { name: label, href: formatPlace(["gateways"], { search: qualified }) };
  if (revision) return { name: label, href: formatPlace(["history"], { search: String(revision) }) };
  const page = PAGES[kind];
  return {
    name: label,
    href: page ? formatPlace([page], { search: name }) : reason === "AllClientsBanned" ? "#/bans" : "#/cluster",
  };
}

/** Renders nothing without problems. `kinds` narrows the list to the cluster's objects of those kinds. */
export function Problems({ kinds }: { kinds?: string[] }) {
  const { problems: all = [], error } = useProblems();
  const labelOf = useListenerLabels();
  const problems = all.filter(({ object }) => kinds?.includes(object?.kind ?? "") ?? true);
  return (
    <>
      <Fault error={error} what="Failed to check for problems." />
      {problems.length > 0 && (
        <Card title={counted(problems.length, "problem")}>
          <Listing
            items={byCause(problems)}
            what="problems"
            text={(row) => row.flatMap((one) => [one.reason, one.cause, subjectOf(one, labelOf).name]).join(" ")}
            size={PAGE_SIZE}
          >
            {(shown) => (
              <ul className="stack tight" aria-label="Problems">
                {shown.map((row) => (
                  <Row key={`${row[0]?.metadata?.uid} ${row[0]?.cause}`} problems={row} labelOf={labelOf} />
                ))}
              </ul>
            )}
          </Listing>
        </Card>
      )}
    </>
  );
}

function Row({ problems, labelOf }: { problems: Problem[]; labelOf: (listener: string) => string }) {
  const { object, reason, cause, remedy = "", severity = "Error", since, revision } = problems[0] ?? {};
  const mayWrite = useMay("patch", resources.backend, object?.namespace);
  const route =
    problems.length === 1 && object?.kind?.endsWith("Route") ? `${object.namespace}/${object.name}` : undefined;
  return (
    <li className={`problem row said ${TONES[severity]}`}>
      <div className="grow">
        <strong>{reason}</strong>
        {problems.slice(0, MAX_NAMED).map((problem, index) => {
          const { name, href } = subjectOf(problem, labelOf);
          return (
            <Fragment key={name}>
              {index === 0 ? " · " : ", "}
              <a href={href}>{name}</a>
            </Fragment>
          );
        })}
        {problems.length > MAX_NAMED && ` and ${problems.length - MAX_NAMED} more`}
        <span className="small">{` · ${severity.toLowerCase()}${since ? ` since ${moment(since)}` : ""}`}</span>
        <div>
          <Message text={`${cause}; ${remedy}`} route={route} />
        </div>
      </div>
      {revision !== undefined && mayWrite && <UndoButton revision={revision} />}
      {revision !== undefined && mayWrite && <ConfirmButton revision={revision} verb="Keep" />}
    </li>
  );
}
