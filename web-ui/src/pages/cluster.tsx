// The nodes: who leads, who is behind, who carries how much; and what has happened.
import { useMemo, useState } from "react";
import { ask } from "../api/http";
import { collection, path, resources } from "../api/resources";
import type { Drain, Node } from "../api/types";
import { FloatingAddresses } from "../parts/addresses";
import { KubernetesSources } from "../parts/kubernetes";
import { Badge, Card, Empty, Fault, Loading, PageHead, Stat, Warnings } from "../parts/basics";
import { Chart, Spark } from "../parts/chart";
import { ActionDialog } from "../parts/dialog";
import { Timeline, type Told } from "../parts/timeline";
import { bytes, count, counted, duration, moment, rate } from "../state/format";
import { groupsCommand } from "../state/groups";
import { highlights } from "../state/highlights";
import { type Point, columns, useHistory } from "../state/history";
import { useEvents, useGroups, useNodes, useWidest } from "../state/live";
import { useObjects } from "../state/objects";
import { useMay } from "../state/rights";
import { onObject, yamlString } from "../state/shell";

/** Events that are told here. */
const TOLD = 40;

export const drainOfNode = (drains: Drain[], name: string | undefined): Drain | undefined =>
  drains.find((drain) => drain.spec?.target?.node?.name === name);

interface Carried {
  sessions: number;
  received: number;
  sent: number;
}

const NOTHING: Carried = { sessions: 0, received: 0, sent: 0 };

export function ClusterPage() {
  const nodes = useNodes();
  const namespace = useWidest();
  const groups = useGroups({ by: ["node"], namespace });
  const events = useEvents(namespace);
  const drains = useObjects<Drain>(resources.drain);
  const carried = useMemo(() => {
    const all = new Map<string, Carried>();
    for (const group of groups.data?.items ?? []) {
      const name = group.spec?.node ?? "";
      const before = all.get(name) ?? { sessions: 0, received: 0, sent: 0 };
      const rates = group.status?.rates;
      all.set(name, {
        sessions: before.sessions + (group.status?.sessions ?? 0),
        received: before.received + (rates?.bytesFromClient ?? 0),
        sent: before.sent + (rates?.bytesFromEndpoint ?? 0),
      });
    }
    return all;
  }, [groups.data]);
  const values = useMemo(() => {
    const sums: Record<string, number> = { received: 0, sent: 0, sessions: 0 };
    for (const [name, one] of carried) {
      sums["received"] = (sums["received"] ?? 0) + one.received;
      sums["sent"] = (sums["sent"] ?? 0) + one.sent;
      sums["sessions"] = (sums["sessions"] ?? 0) + one.sessions;
      sums[`node ${name}`] = one.received + one.sent;
    }
    return sums;
  }, [carried]);
  const history = useHistory(`cluster ${namespace ?? ""}`, groups.data?.at, values);
  const throughput = useMemo(() => columns(history, ["received", "sent"]), [history]);
  const sessions = useMemo(() => columns(history, ["sessions"]), [history]);
  if (nodes.isPending) return <Loading what="the nodes" />;
  const all = nodes.data?.items ?? [];
  // The role of a node that does not answer is the one that it had.
  const leader = all.find((node) => node.status?.role === "leader" && answers(node));
  const lost = all.filter((node) => !node.status?.live);
  const silent = all.filter((node) => !answers(node));
  const ready = all.filter((node) => node.status?.conditions?.[0]?.status === "True");
  const now = history[history.length - 1]?.values;
  const through = namespace ? `active sessions in ${namespace}` : "active sessions";
  // Of a node without a session there is no group.
  const carriedBy = (node: Node) => carried.get(node.metadata?.name ?? "") ?? (groups.data && answers(node) ? NOTHING : undefined);
  const telling = highlights(events.data?.items ?? [], TOLD).map(toTold);
  return (
    <>
      <PageHead title="Cluster" command={`kubectl get nodes.guideway.dev -o wide\n${groupsCommand(["node"], namespace)}`} />
      <Fault error={nodes.error} what="Failed to list nodes." />
      {all.length > 0 && silent.length * 2 >= all.length && (
        <div className="said bad" role="alert">
          <strong>{names(silent)}</strong> {silent.length === 1 ? "is" : "are"} unreachable. The other nodes keep forwarding traffic, but
          configuration changes need a quorum (more than half of the nodes). If the loss is permanent, see <code>guideway recover --help</code>
        </div>
      )}
      {lost.length > 0 && (
        <div className="said bad" role="alert">
          <strong>{names(lost)}</strong> {lost.length === 1 ? "is" : "are"} down. Connections through a failed node
          are lost; clients that reconnect reach the same endpoints through the other nodes.
        </div>
      )}
      {nodes.data && (
        <>
          <div className="stats">
            <Stat label="Nodes" note={lost.length > 0 ? `${lost.length} down` : silent.length > 0 ? `${silent.length} unreachable` : "all reachable"}>
              {ready.length} of {all.length}
            </Stat>
            <Stat label="Leader" note={leader ? `term ${count(leader.status?.term)}, log index ${count(leader.status?.appliedIndex)}` : "no leader: writes are unavailable"}>
              {leader?.metadata?.name ?? "none"}
            </Stat>
            <Stat label="Sessions" note={silent.length > 0 ? "active, on reachable nodes" : "active, on all nodes"}>
              {count(all.filter(answers).reduce((sum, node) => sum + (node.status?.sessions ?? 0), 0))}
            </Stat>
            <Stat label="From clients" note={through}>
              {rate(now?.["received"])}
            </Stat>
            <Stat label="From endpoints" note={through}>
              {rate(now?.["sent"])}
            </Stat>
            <Stat label="Tables" note={preparing(all)}>
              gen. {count(Math.max(0, ...all.map((node) => node.status?.activeGeneration ?? 0)))}
            </Stat>
          </div>
          <FloatingAddresses />
          <KubernetesSources />
          <Card title="Nodes" flush>
            <div className="table-box">
              <table className="table">
                <thead>
                  <tr>
                    <th>Node</th>
                    <th>State</th>
                    <th>Role</th>
                    <th className="num">Lag</th>
                    <th className="num">Sessions</th>
                    <th className="num">Throughput</th>
                    <th className="hide-phone">Trend</th>
                    <th>Addresses</th>
                    <th>Version</th>
                    <th>
                      <span className="hidden-text">Actions</span>
                    </th>
                  </tr>
                </thead>
                <tbody>
                  {all.map((node) => (
                    <NodeRow key={node.metadata?.name} node={node} all={all} carried={carriedBy(node)} history={history} drain={drainOfNode(drains.items, node.metadata?.name)} />
                  ))}
                </tbody>
              </table>
            </div>
          </Card>
        </>
      )}
      <div className="grid-main">
        <div className="stack">
          <Card title="Throughput of active sessions">
            <Chart label="Recent throughput" data={throughput} binary format={rate} series={[{ label: "from clients", colour: 1 }, { label: "from endpoints", colour: 2 }]} />
          </Card>
          <Card title="Active sessions">
            <Chart label="Recent session count" data={sessions} format={(value) => count(Math.round(value))} height={140} series={[{ label: "sessions", colour: 3 }]} />
          </Card>
          <Warnings texts={groups.data?.warnings ?? []} />
          <Fault error={groups.error} what="Failed to load session totals." />
        </div>
        <Card title="Recent events" flush actions={<a href="#/events">all events</a>}>
          <Fault error={events.error} what="Failed to load events." />
          {events.data && telling.length === 0 && (
            <Empty title="No events">Node changes, elections, table updates, drains and closed sessions appear here.</Empty>
          )}
          <Timeline told={telling} most={TOLD} />
        </Card>
      </div>
    </>
  );
}

/** Whether the node tells anything of itself. */
const answers = (node: Node): boolean => node.status?.live === true && node.status.conditions?.[0]?.status !== "Unknown";

const names = (nodes: Node[]): string => nodes.map((node) => node.metadata?.name).join(", ");

function preparing(nodes: Node[]): string {
  const prepared = nodes.find((node) => node.status?.preparedGeneration !== undefined)?.status?.preparedGeneration;
  return prepared === undefined ? "active on all nodes" : `generation ${prepared} is being prepared`;
}

export function toTold(event: import("../api/types").Event): Told {
  const about = event.involvedObject;
  return {
    key: event.metadata?.uid ?? "",
    at: event.lastTimestamp ?? "",
    tone: event.type === "Warning" ? "warn" : ["LeaderElected", "NodeLive"].includes(event.reason ?? "") ? "good" : "info",
    title: `${event.reason ?? ""} · ${about?.kind ?? ""} ${about?.namespace ? `${about.namespace}/` : ""}${about?.name ?? ""}`,
    text: `${event.message ?? ""}${(event.count ?? 1) > 1 ? ` (${event.count} times)` : ""}`,
  };
}

interface NodeRowProps {
  node: Node;
  all: Node[];
  carried: Carried | undefined;
  history: Point[];
  drain: Drain | undefined;
}

function NodeRow({ node, all, carried, history, drain }: NodeRowProps) {
  const name = node.metadata?.name ?? "";
  const status = node.status;
  const ready = status?.conditions?.[0];
  const most = Math.max(0, ...all.map((one) => one.status?.appliedIndex ?? 0));
  const behind = status?.appliedIndex === undefined ? undefined : most - status.appliedIndex;
  const points = history.slice(-40);
  const lately = points.map((point) => point.values[`node ${name}`] ?? 0);
  const span = ((points[points.length - 1]?.at ?? 0) - (points[0]?.at ?? 0)) / 1000;
  return (
    <tr>
      <td className="nowrap">
        <strong>{name}</strong>
      </td>
      <td>
        <div className="row tight">
          <Badge tone={ready?.status === "True" ? "good" : ready?.status === "Unknown" ? "warn" : "bad"} dot title={`${ready?.message ?? ""}; since ${moment(ready?.lastTransitionTime)}`}>
            {ready?.status === "True" ? "live" : status?.live ? (ready?.reason ?? "unknown") : "down"}
          </Badge>
          {drain && (
            <a href="#/drains">
              <Badge tone="warn">{drain.status?.phase === "Drained" ? "drained" : "draining"}</Badge>
            </a>
          )}
        </div>
      </td>
      <td>{!answers(node) ? "–" : status?.role === "leader" ? <Badge tone="accent">leader</Badge> : status?.role}</td>
      <td className="num" title="Raft log entries by which this node trails the most up-to-date node">
        {count(behind)}
      </td>
      <td className="num">
        <a href={`#/sessions?filter=${encodeURIComponent(`node=${name}`)}`}>{count(status?.sessions)}</a>
      </td>
      <td className="num" title={carried ? `${bytes(carried.received)}/s from clients, ${bytes(carried.sent)}/s from endpoints` : undefined}>
        {rate(carried && carried.received + carried.sent)}
      </td>
      <td className="hide-phone">
        <Spark values={lately} label={`Throughput of ${name} over the last ${duration(span)}`} />
      </td>
      <td className="mono nowrap">{status?.addresses?.map(({ address }) => address).join(", ") || "all"}</td>
      <td>{status?.version}</td>
      <td className="num">
        <NodeActions name={name} drain={drain} sessions={status?.sessions ?? 0} />
      </td>
    </tr>
  );
}

export function nodeDrain(name: string) {
  return { apiVersion: "guideway.dev/v1alpha1", kind: "Drain", metadata: { name }, spec: { target: { node: { name } } } };
}

function NodeActions({ name, drain, sessions }: { name: string; drain: Drain | undefined; sessions: number }) {
  // What the dialog is about stays as it was opened, whatever others begin and end meanwhile.
  const [opened, setOpened] = useState<{ drain: Drain | undefined }>();
  const mayDrain = useMay("create", resources.drain);
  const mayEnd = useMay("delete", resources.drain);
  if (!(drain ? mayEnd : mayDrain)) return null;
  const drainName = opened?.drain?.metadata?.name ?? name;
  return (
    <>
      <button type="button" className="button tiny" onClick={() => setOpened({ drain })}>
        {drain ? "End drain" : "Drain"}
      </button>
      {opened && !opened.drain && (
        <ActionDialog
          title={`Drain ${name}`}
          verb="Drain the node"
          dryKey={["drain-node", name]}
          dry={(signal) => ask(collection(resources.drain), { method: "POST", body: nodeDrain(name), query: { dryRun: "All" }, signal })}
          act={() => ask(collection(resources.drain), { method: "POST", body: nodeDrain(name) })}
          done={`${name} is being drained`}
          quiet={`No session moves or is closed. ${counted(sessions, "session")} on this node can finish normally; leadership is transferred, and /readyz fails.`}
          command={`kubectl apply -f - <<'EOF'\napiVersion: guideway.dev/v1alpha1\nkind: Drain\nmetadata: {name: ${yamlString(name)}}\nspec: {target: {node: {name: ${yamlString(name)}}}}\nEOF`}
          onClose={() => setOpened(undefined)}
        >
          <p>Routers and load balancers that check the node’s readiness stop sending it new sessions. Delete the Drain to undo this.</p>
        </ActionDialog>
      )}
      {opened?.drain && (
        <ActionDialog
          title={`End the drain of ${name}`}
          verb="End the drain"
          dryKey={["undrain-node", drainName]}
          dry={(signal) => ask(path(resources.drain, drainName), { method: "DELETE", query: { dryRun: "All" }, signal })}
          act={() => ask(path(resources.drain, drainName), { method: "DELETE" })}
          done={`${name} accepts new sessions again`}
          command={onObject("delete", "drain", drainName)}
          onClose={() => setOpened(undefined)}
        />
      )}
    </>
  );
}
