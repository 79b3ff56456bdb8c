// What is being emptied, how far it is, and how it ends.
import { useMemo, useState } from "react";
import { ask } from "../api/http";
import { path, resources } from "../api/resources";
import type { Condition, Drain } from "../api/types";
import { Badge, Card, Empty, Fault, Loading, Meter, PageHead } from "../parts/basics";
import { Troubles } from "../parts/conditions";
import { ActionDialog } from "../parts/dialog";
import { Endpoint } from "../parts/endpoint";
import { Listing } from "../parts/listing";
import { count, counted, duration, moment } from "../state/format";
import { useObjects } from "../state/objects";
import { beginning } from "../state/progress";
import { useMay } from "../state/rights";
import { formatPlace } from "../state/route";
import { useEndpointLabels } from "../state/server-names";
import { socket } from "../state/topology";
import { onObject } from "../state/shell";

const EXAMPLE = "guideway drain 10.0.0.11:80 --close-after 30m";

export function targetOf(drain: Drain): { kind: string; name: string; filter: string } {
  const { endpoint, backend, server, node } = drain.spec?.target ?? {};
  if (endpoint) {
    const name = socket(endpoint.ip, endpoint.port);
    return { kind: "endpoint", name, filter: `endpoint=${name}` };
  }
  if (backend) return { kind: "Backend", name: `${backend.namespace}/${backend.name}`, filter: "" };
  if (server) return { kind: "server", name: server.namespace ? `${server.namespace}/${server.name}` : server.name, filter: `endpoint=${server.name}` };
  return { kind: "node", name: node?.name ?? "", filter: `node=${node?.name ?? ""}` };
}

export const left = (drain: Drain): number | undefined =>
  drain.status?.reportedAt ? (drain.status.remaining ?? []).reduce((sum, one) => sum + one.sessions, 0) : undefined;

export function DrainsPage() {
  const drains = useObjects<Drain>(resources.drain);
  const labelOf = useEndpointLabels();
  return (
    <>
      <PageHead title="Drains" lead="A drain stops new sessions to a server, an endpoint, a Backend or a node. Existing sessions finish normally or end at the deadline. Delete the Drain to undo it." command="guideway get drains -o wide" />
      <Fault error={drains.error} what="Failed to watch Drains." />
      {drains.state === "loading" && <Loading what="drains" />}
      {drains.state === "live" && drains.items.length === 0 && (
        <Card>
          <Empty title="No drains" command={EXAMPLE}>
            Start one from <a href="#/services">a service’s endpoint</a> or <a href="#/cluster">a node</a>, or apply one:
          </Empty>
        </Card>
      )}
      {drains.items.length > 0 && (
        <Listing items={drains.items} what="drains" text={(drain) => `${drain.metadata?.name} ${labelOf(targetOf(drain).name)}`} size={10} main>
          {(shown) => shown.map((drain) => <DrainBox key={drain.metadata?.name} drain={drain} />)}
        </Listing>
      )}
    </>
  );
}

function DrainBox({ drain }: { drain: Drain }) {
  const [open, setOpen] = useState(false);
  const mayEnd = useMay("delete", resources.drain);
  const name = drain.metadata?.name ?? "";
  const target = targetOf(drain);
  const status = drain.status;
  const remaining = left(drain);
  const began = useMemo(() => beginning(drain.metadata?.uid ?? name, remaining ?? 0), [drain.metadata?.uid, name, remaining]);
  const done = status?.phase === "Drained";
  const gone = began > 0 && remaining !== undefined ? (began - remaining) / began : done ? 1 : 0;
  return (
    <Card
      title={
        <span className="row">
          {target.kind} <span className="mono"><Endpoint address={target.name} /></span>
          <Badge tone={done ? "good" : "warn"} dot={!done}>
            {status?.phase ?? "Draining"}
          </Badge>
          <span className="small quiet">Drain {name}</span>
        </span>
      }
      actions={
        mayEnd && (
          <button type="button" className="button tiny" onClick={() => setOpen(true)}>
            {done ? "Undo" : "Cancel"}
          </button>
        )
      }
    >
      <div className="stack">
        <Troubles conditions={(status?.conditions ?? []).filter((one) => one.type === "Accepted") as Condition[]} of={`Drain ${name}`} />
        <div className="row">
          <div className="grow">
            <Meter value={gone} label={`${count(remaining)} of ${count(began)} sessions remaining`} />
          </div>
          <strong data-testid="remaining">{remaining === undefined ? "counting…" : `${counted(remaining, "session")} left`}</strong>
          {target.filter && (
            <a className="small" href={formatPlace(["sessions"], { filter: target.filter })}>
              view sessions
            </a>
          )}
        </div>
        <dl className="facts">
          {status?.phase === "Draining" && remaining !== undefined && (
            <>
              <dt>Waiting for</dt>
              <dd data-testid="awaited">{status.conditions?.find((one) => one.type === "Drained")?.message}</dd>
            </>
          )}
          <dt>Started</dt>
          <dd>{moment(status?.startedAt ?? drain.metadata?.creationTimestamp)}</dd>
          <dt>Deadline</dt>
          <dd>
            {status?.deadlineAt ? moment(status.deadlineAt) : "none (waits indefinitely)"}
            {status?.deadlineAt && <span className="quiet"> · remaining sessions then {drain.spec?.atDeadline === "Close" ? "are closed" : "stay open"}</span>}
          </dd>
          <dt>Close rate</dt>
          <dd>{drain.spec?.pace?.sessionsPerSecond ? `${counted(drain.spec.pace.sessionsPerSecond, "session")} per second` : "–"}</dd>
          <dt>Estimated end</dt>
          <dd>{done ? "complete" : status?.estimatedEnd ? `${moment(status.estimatedEnd)}, in ${duration((new Date(status.estimatedEnd).getTime() - Date.now()) / 1000)}` : "unknown"}</dd>
          {(status?.remaining ?? []).length > 0 && (
            <>
              <dt>By node</dt>
              <dd>{(status?.remaining ?? []).map((one) => `${one.node} ${count(one.sessions)}`).join(" · ")}</dd>
            </>
          )}
        </dl>
      </div>
      {open && (
        <ActionDialog
          title={`End the drain ${name}`}
          verb={done ? "Undo the drain" : "Cancel the drain"}
          dryKey={["end-drain", name]}
          dry={(signal) => ask(path(resources.drain, name), { method: "DELETE", query: { dryRun: "All" }, signal })}
          act={() => ask(path(resources.drain, name), { method: "DELETE" })}
          done={`${target.name} accepts new sessions again`}
          command={onObject("delete", "drain", name)}
          onClose={() => setOpen(false)}
        >
          <p>
            New sessions go to {target.kind} <code>{target.name}</code> again.
          </p>
        </ActionDialog>
      )}
    </Card>
  );
}
