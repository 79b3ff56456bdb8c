// The front page: whether anything is wrong with traffic, routes, addresses or nodes, and recent events.
import { useState } from "react";
import { ask } from "../api/http";
import { collection, path, resources } from "../api/resources";
import type { Drain, FloatingAddress, Node } from "../api/types";
import { FloatingAddresses } from "../parts/addresses";
import { Badge, Card, Empty, Fault, Loading, PageHead, Stat } from "../parts/basics";
import { KubernetesSources } from "../parts/kubernetes";
import { Spark } from "../parts/chart";
import { ActionDialog } from "../parts/dialog";
import { Problems } from "../parts/problems";
import { Timeline, type Told } from "../parts/timeline";
import { RouteProblems, TrafficCharts, TrafficTiles } from "../parts/traffic";
import { count, counted, moment, perSecond, rate } from "../state/format";
import { highlights } from "../state/highlights";
import { useEvents, useNodes, useWidest } from "../state/live";
import { announcedBy, ownAddress } from "../state/node-addresses";
import { useNamespace, useObjects } from "../state/objects";
import { useMay } from "../state/rights";
import { onObject, scope, yamlString } from "../state/shell";
import { totalsSelector, useTotals } from "../state/stats";

/** Events that are told here. */
const TOLD = 40;

export const drainOfNode = (drains: Drain[], name: string | undefined): Drain | undefined =>
  drains.find((drain) => drain.spec?.target?.node?.name === name);

export function ClusterPage() {
  const nodes = useNodes();
  const namespace = useWidest();
  const chosen = useNamespace();
  const events = useEvents(namespace);
  const drains = useObjects<Drain>(resources.drain);
  const floating = useObjects<FloatingAddress>(resources.floatingAddress).items;
  if (nodes.isPending) return <Loading what="the nodes" />;
  const all = nodes.data?.items ?? [];
  // The role of a node that does not answer is the one that it had.
  const leader = all.find((node) => node.status?.role === "leader" && answers(node));
  const lost = all.filter((node) => !node.status?.live);
  const silent = all.filter((node) => !answers(node));
  const ready = all.filter((node) => node.status?.conditions?.[0]?.status === "True");
  const telling = highlights(events.data?.items ?? [], TOLD).map(toTold);
  return (
    <>
      <PageHead title="Cluster" command={`kubectl get nodes.guideway.dev -o wide\nkubectl get trafficstats ${scope(chosen)} --field-selector ${totalsSelector(chosen)}`} />
      <Fault error={nodes.error} what="Failed to list nodes." />
      {all.length > 0 && silent.length * 2 >= all.length && (
        <div className="said bad" role="alert">
          <strong>{names(silent)}</strong> {silent.length === 1 ? "is" : "are"} unreachable. The other nodes keep forwarding traffic, but
          configuration changes need a quorum (more than half of the nodes). If the loss is permanent, see <code>guideway recover --help</code>
        </div>
      )}
      {lost.length > 0 && (
        <div className="said bad" role="alert">
          <strong>{names(lost)}</strong> {lost.length === 1 ? "is" : "are"} down. Other nodes continue forwarded sessions;
          the clients of any proxied connections reach the same endpoints when they reconnect.
        </div>
      )}
      {all.flatMap((node) =>
        (node.status?.hostProblems ?? []).map((problem) => (
          <div className="said bad" role="alert" key={`${node.metadata?.name}/${problem.reason}`}>
            <strong>{node.metadata?.name}</strong> has a host problem ({problem.reason}): {problem.message}.
          </div>
        )),
      )}
      <TrafficTiles>
        {nodes.data && (
          <Stat label="Nodes" bad={ready.length < all.length || !leader} note={lost.length > 0 ? `${lost.length} down` : silent.length > 0 ? `${silent.length} unreachable` : leader ? "all reachable" : "no leader: writes are unavailable"}>
            {ready.length} of {all.length}
          </Stat>
        )}
      </TrafficTiles>
      <Problems />
      <RouteProblems />
      <FloatingAddresses />
      <KubernetesSources />
      <TrafficCharts />
      {nodes.data && (
        <Card title="Nodes" flush>
          <div className="table-box">
            <table className="table cards nodes" aria-label="Nodes">
              <thead>
                <tr>
                  <th>Node</th>
                  <th>State</th>
                  <th>Role</th>
                  <th className="num">Lag</th>
                  <th className="num">Sessions</th>
                  <th className="num">Errors</th>
                  <th className="num">Throughput</th>
                  <th className="hide-phone">Trend</th>
                  <th>Address</th>
                  {floating.length > 0 && <th>Announces</th>}
                  <th>Version</th>
                  <th>
                    <span className="hidden-text">Actions</span>
                  </th>
                </tr>
              </thead>
              <tbody>
                {all.map((node) => (
                  <NodeRow key={node.metadata?.name} node={node} all={all} floating={floating} namespace={namespace} drain={drainOfNode(drains.items, node.metadata?.name)} />
                ))}
              </tbody>
            </table>
          </div>
        </Card>
      )}
      <Card title="Recent events" flush actions={<a href="#/events">all events</a>}>
        <Fault error={events.error} what="Failed to load events." />
        {events.data && telling.length === 0 && (
          <Empty title="No events">Node changes, elections, table updates, drains and closed sessions appear here.</Empty>
        )}
        <div className="recent">
          <Timeline told={telling} most={TOLD} />
        </div>
      </Card>
    </>
  );
}

/** Whether the node tells anything of itself. */
const answers = (node: Node): boolean => node.status?.live === true && node.status.conditions?.[0]?.status !== "Unknown";

const names = (nodes: Node[]): string => nodes.map((node) => node.metadata?.name).join(", ");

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
  floating: FloatingAddress[];
  namespace: string | undefined;
  drain: Drain | undefined;
}

function NodeRow({ node, all, floating, namespace, drain }: NodeRowProps) {
  const name = node.metadata?.name ?? "";
  const status = node.status;
  const ready = status?.conditions?.[0];
  const most = Math.max(0, ...all.map((one) => one.status?.appliedIndex ?? 0));
  const behind = status?.appliedIndex === undefined ? undefined : most - status.appliedIndex;
  const totals = useTotals(namespace, "5m", name, answers(node));
  const traffic = answers(node) ? totals.data?.items[0]?.status : undefined;
  const rates = traffic?.total?.rates;
  const announced = announcedBy(name, floating);
  const lately = (traffic?.history?.bytesFromClient ?? []).map((received, step) => received + (traffic?.history?.bytesFromEndpoint?.[step] ?? 0));
  return (
    <tr>
      <td className="wraps">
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
      <td className="num" data-label="Lag" title="Raft log entries by which this node trails the most up-to-date node">
        {count(behind)}
      </td>
      <td className="num" data-label="Sessions">
        <a href={`#/sessions?filter=${encodeURIComponent(`node=${name}`)}`}>{count(status?.sessions)}</a>
      </td>
      <td className="num" data-label="Errors">
        {perSecond(rates?.errors)}
      </td>
      <td className="num" data-label="Throughput" title={rates && `${rate(rates.bytesFromClient)} from clients, ${rate(rates.bytesFromEndpoint)} from endpoints`}>
        {rate(rates && (rates.bytesFromClient ?? 0) + (rates.bytesFromEndpoint ?? 0))}
      </td>
      <td className="hide-phone">
        <Spark values={lately} width={56} label={`Throughput of ${name} over the last 5 minutes`} />
      </td>
      <td className="mono wraps" data-label="Address">{ownAddress(node)}</td>
      {floating.length > 0 && (
        <td className="mono wraps" data-label="Announces">
          {announced.length === 0 ? "–" : announced.map((line) => <div key={line}>{line}</div>)}
        </td>
      )}
      <td data-label="Version">{status?.version}</td>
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
