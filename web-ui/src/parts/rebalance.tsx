// Rebalancing a route's connections: the preview, the progress and the result.
import { useQuery } from "@tanstack/react-query";
import { useState } from "react";
import { ask } from "../api/http";
import { type Resource, apiVersion, collection, path, resources } from "../api/resources";
import type { Rebalance } from "../api/types";
import { count, counted, duration } from "../state/format";
import { useMay } from "../state/rights";
import { word } from "../state/shell";
import type { AnyRoute } from "../state/topology";
import { Badge, Command, Fault } from "./basics";
import { Strip, colourOf } from "./before-after";
import { Dialog } from "./dialog";
import { Message } from "./message";
import { Endpoint } from "./endpoint";

const TONES = { Pending: "info", Running: "info", Balanced: "good", Stopped: "warn" } as const;

interface Target {
  route: AnyRoute;
  resource: Resource;
  /** The route's running Rebalance, or else its newest. */
  last: Rebalance | undefined;
}

const isRunning = (rebalance: Rebalance): boolean =>
  rebalance.status?.phase !== "Balanced" && rebalance.status?.phase !== "Stopped";

export function lastRebalance(all: Rebalance[], resource: Resource, route: AnyRoute): Rebalance | undefined {
  const own = all.filter(
    ({ metadata, spec }) =>
      metadata?.namespace === route.metadata?.namespace &&
      spec.targetRef.kind === resource.kind &&
      spec.targetRef.name === route.metadata?.name,
  );
  const created = (rebalance: Rebalance) => rebalance.metadata?.creationTimestamp ?? "";
  return own.find(isRunning) ?? own.sort((one, other) => created(other).localeCompare(created(one)))[0];
}

export function RebalanceButton(target: Target) {
  const [open, setOpen] = useState(false);
  const { namespace, name } = target.route.metadata ?? {};
  const mayCreate = useMay("create", resources.rebalance, namespace);
  return (
    <>
      {mayCreate && !(target.last && isRunning(target.last)) && (
        <button
          type="button"
          className="button tiny"
          onClick={() => setOpen(true)}
          aria-label={`Rebalance ${namespace}/${name}`}
        >
          Rebalance…
        </button>
      )}
      {open && <RebalanceDialog {...target} onClose={() => setOpen(false)} />}
    </>
  );
}

function RebalanceDialog({ route, resource, last, onClose }: Target & { onClose: () => void }) {
  const [rate, setRate] = useState(50);
  const [busy, setBusy] = useState(false);
  const [fault, setFault] = useState<unknown>();
  const { namespace = "", name = "" } = route.metadata ?? {};
  const kind = resource.kind.toLowerCase();
  // As `guideway rebalance` names it.
  const objectName = `${kind}-${name}`.slice(0, 250).replace(/[-.]+$/, "");
  const url = collection(resources.rebalance, namespace);
  const manifest = (metadata: object) => ({
    apiVersion: apiVersion(resources.rebalance),
    kind: resources.rebalance.kind,
    metadata,
    spec: { targetRef: { kind: resource.kind, name }, pace: { sessionsPerSecond: rate } },
  });
  const preview = useQuery({
    queryKey: ["dry", "rebalance", namespace, objectName],
    queryFn: ({ signal }) =>
      ask<Rebalance>(url, {
        method: "POST",
        body: manifest({ generateName: `${objectName}-` }),
        query: { dryRun: "All" },
        signal,
      }),
    retry: false,
    staleTime: 0,
    gcTime: 0,
  });
  const status = preview.data?.body.status;
  const closes = status?.phase === "Running" ? (status.minimum ?? 0) : 0;
  const start = async () => {
    setBusy(true);
    setFault(undefined);
    try {
      if (last?.metadata?.name === objectName && !isRunning(last))
        await ask(path(resources.rebalance, objectName, namespace), { method: "DELETE" });
      await ask(url, { method: "POST", body: manifest({ name: objectName }) });
      onClose();
    } catch (error) {
      setFault(error);
      setBusy(false);
    }
  };
  return (
    <Dialog
      title={`Rebalance ${namespace}/${name}`}
      onClose={onClose}
      footer={
        <>
          <button type="button" className="button" onClick={onClose}>
            Cancel
          </button>
          <button type="button" className="button primary" disabled={busy || closes === 0} onClick={() => void start()}>
            {busy ? "Working…" : "Start the rebalance"}
          </button>
        </>
      }
    >
      <label className="row">
        <span>Connections to close per second</span>
        <select className="input" value={rate} onChange={(event) => setRate(Number(event.target.value))}>
          {[1, 10, 50, 200, 1000].map((value) => (
            <option key={value}>{value}</option>
          ))}
        </select>
      </label>
      {!preview.isError && (
        <div className="blast" role="status">
          <h3>Impact</h3>
          {preview.isPending && <span className="quiet pulse">Querying all nodes…</span>}
          {closes > 0 ? (
            `Closes ${counted(closes, "connection")}, idle ones first, in at least ${duration(Math.ceil(closes / rate))}. Their clients must reconnect.`
          ) : (
            <Message text={status?.message} />
          )}
        </div>
      )}
      {preview.data && <Connections rebalance={preview.data.body} />}
      <Fault error={preview.error} what="Dry run failed." />
      <Fault error={fault} what="The request failed." />
      <Command text={`guideway rebalance ${word(`${kind}/${name}`)} -n ${word(namespace)} --rate ${rate}`} />
    </Dialog>
  );
}

/** The progress or result of a Rebalance, until it is deleted. */
export function RebalancePanel({ rebalance, route }: { rebalance: Rebalance; route: string }) {
  const [fault, setFault] = useState<unknown>();
  const { namespace, name = "" } = rebalance.metadata ?? {};
  const mayDelete = useMay("delete", resources.rebalance, namespace);
  const phase = rebalance.status?.phase ?? "Pending";
  const running = isRunning(rebalance);
  return (
    <section className="stack tight" style={{ padding: "0 12px 10px" }} aria-label={`Rebalance ${namespace}/${name}`}>
      <div className="row">
        <Badge tone={TONES[phase]}>Rebalance: {phase}</Badge>
        <span className="small grow">
          <Message text={rebalance.status?.message} route={route} />
        </span>
        {mayDelete && (
          <button
            type="button"
            className="button tiny"
            onClick={() => void ask(path(resources.rebalance, name, namespace), { method: "DELETE" }).catch(setFault)}
          >
            {running ? "Cancel the rebalance" : "Dismiss"}
          </button>
        )}
      </div>
      <Fault error={fault} what="The request failed." />
      <Connections rebalance={rebalance} showsCurrent={running} />
    </section>
  );
}

function Connections({ rebalance, showsCurrent = false }: { rebalance: Rebalance; showsCurrent?: boolean }) {
  const endpoints = rebalance.status?.endpoints ?? [];
  if (endpoints.length === 0) return null;
  const columns = [
    ["Before", "before"],
    ...(showsCurrent ? [["Now", "current"] as const] : []),
    ["After", "after"],
  ] as const;
  return (
    <div className="stack tight">
      {columns.map(([label, field]) => (
        <Strip
          key={label}
          label={label}
          unit="connections"
          whole={endpoints.reduce((sum, one) => sum + one[field], 0)}
          parts={endpoints.map((one) => ({ name: one.address, rows: one[field] }))}
        />
      ))}
      <div className="table-box">
        <table className="table cards">
          <thead>
            <tr>
              <th>Endpoint</th>
              <th className="num">Share</th>
              {columns.map(([label]) => (
                <th key={label} className="num">
                  {label}
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {endpoints.map((one, index) => (
              <tr key={one.address}>
                <td className="mono">
                  <span className="swatch" style={{ background: colourOf(index) }} /> <Endpoint address={one.address} />
                </td>
                <td className="num" data-label="Share">
                  {count(one.target)}
                </td>
                {columns.map(([label, field]) => (
                  <td key={label} className="num" data-label={label}>
                    {count(one[field])}
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </div>
  );
}
