// The nodes, floating addresses and Kubernetes sources.
import { useState } from "react";
import { ask } from "../api/http";
import { collection, path, resources } from "../api/resources";
import type { Drain, FloatingAddress, Node } from "../api/types";
import { FloatingAddresses } from "../parts/addresses";
import { Badge, Card, Fault, Loading, PageHead } from "../parts/basics";
import { Problems } from "../parts/problems";
import { KubernetesSources } from "../parts/kubernetes";
import { Spark } from "../parts/chart";
import { ActionDialog } from "../parts/dialog";
import { useDrainOptions } from "../parts/drain-options";
import { Listing } from "../parts/listing";
import { count, counted, moment, perSecond, rate } from "../state/format";
import { useNodes, useWidest } from "../state/live";
import { announcedBy, ownAddress } from "../state/node-addresses";
import { answers } from "../state/node-health";
import { useObjects } from "../state/objects";
import { useMay } from "../state/rights";
import { word } from "../state/shell";
import { useTotals } from "../state/stats";

export const drainOfNode = (drains: Drain[], name: string | undefined): Drain | undefined =>
  drains.find((drain) => drain.spec?.target?.node?.name === name);

export function ClusterPage() {
  const nodes = useNodes();
  const namespace = useWidest();
  const drains = useObjects<Drain>(resources.drain);
  const floating = useObjects<FloatingAddress>(resources.floatingAddress).items;
  if (nodes.isPending) return <Loading what="the nodes" />;
  const all = nodes.data?.items ?? [];
  return (
    <>
      <PageHead title="Cluster" command={"guideway status\nguideway address list"} />
      <Fault error={nodes.error} what="Failed to list nodes." />
      <Problems kinds={["Cluster", "Node"]} />
      {nodes.data && (
        <Card title="Nodes" flush>
          <Listing items={all} what="nodes" text={(node) => `${node.metadata?.name} ${ownAddress(node)}`}>
            {(shown) => (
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
                    {shown.map((node) => (
                      <NodeRow key={node.metadata?.name} node={node} all={all} floating={floating} namespace={namespace} drain={drainOfNode(drains.items, node.metadata?.name)} />
                    ))}
                  </tbody>
                </table>
              </div>
            )}
          </Listing>
        </Card>
      )}
      <FloatingAddresses />
      <KubernetesSources />
    </>
  );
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
      <td>{!answers(node) ? "–" : status?.role === "leader" ? <Badge tone="accent">leader</Badge> : status?.witness ? "witness" : status?.role}</td>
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

export function nodeDrain(name: string, options: Record<string, string>) {
  return { apiVersion: "guideway.dev/v1alpha1", kind: "Drain", metadata: { name }, spec: { target: { node: { name } }, ...options } };
}

function NodeActions({ name, drain, sessions }: { name: string; drain: Drain | undefined; sessions: number }) {
  // What the dialog is about stays as it was opened, whatever others begin and end meanwhile.
  const [opened, setOpened] = useState<{ drain: Drain | undefined }>();
  const options = useDrainOptions("node");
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
          dryKey={["drain-node", name, options.flags]}
          dry={(signal) => ask(collection(resources.drain), { method: "POST", body: nodeDrain(name, options.spec), query: { dryRun: "All" }, signal })}
          act={() => ask(collection(resources.drain), { method: "POST", body: nodeDrain(name, options.spec) })}
          done={`${name} is being drained`}
          quiet={`${options.flags ? `Of ${counted(sessions, "session")} on this node, proxied connections are closed as chosen` : `No session moves or is closed. ${counted(sessions, "session")} on this node can finish normally`}; leadership is transferred, and /readyz fails.`}
          command={`guideway drain ${word(name)}${options.flags}`}
          onClose={() => setOpened(undefined)}
        >
          <p>Routers and load balancers that check the node’s readiness stop sending it new sessions. Delete the Drain to undo this.</p>
          {options.fields}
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
          command={`guideway undrain ${word(name)}`}
          onClose={() => setOpened(undefined)}
        />
      )}
    </>
  );
}
