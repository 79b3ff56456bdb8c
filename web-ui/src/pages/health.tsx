// Endpoints that are checked: what is agreed on, what each node says, and why.
import { Fragment, useState } from "react";
import type { EndpointHealth } from "../api/types";
import { Badge, Card, Empty, Fault, Loading, PageHead, Segments, type Tone, Warnings } from "../parts/basics";
import { HealthBadge, objections } from "../parts/health-badge";
import { counted, duration, moment } from "../state/format";
import { useHealth, useHealths } from "../state/live";
import { useNamespace } from "../state/objects";
import { formatPlace, replaceQuery, usePlace } from "../state/route";
import { scope } from "../state/shell";

const EXAMPLE = `kubectl patch backend web --type merge -p '
spec:
  healthCheck:
    active:
      type: HTTP
      http: {path: /healthz}'`;

const SHOWN = [
  { value: "", text: "all" },
  { value: "down", text: "with trouble" },
] as const;

/** Rows that are drawn; the troubles come first. */
const MOST = 500;

/** Agreed to be down, or found down by a node alone. */
const hasTrouble = (one: EndpointHealth): boolean => one.status?.health === "Down" || objections(one).length > 0;

export function HealthPage() {
  const namespace = useNamespace();
  const { query } = usePlace();
  const shown = query.get("show") === "down" ? "down" : "";
  const healths = useHealths();
  const all = healths.data?.items ?? [];
  const down = all.filter((one) => one.status?.health === "Down");
  const found = [...all.filter(hasTrouble), ...(shown === "" ? all.filter((one) => !hasTrouble(one)) : [])];
  const place = scope(namespace);
  return (
    <>
      <PageHead
        title="Health"
        lead="Every node probes each endpoint that is to be checked. One that most live nodes find down gets no new sessions from anybody; what a node finds alone keeps only its own away."
        command={`kubectl get endpointhealths ${place}\nkubectl get endpointhealths ${place} --field-selector status.health=Down -o yaml`}
      >
        <Segments label="Show" options={SHOWN} value={shown} onChange={(show) => replaceQuery({ show })} />
      </PageHead>
      <Fault error={healths.error} what="The health of endpoints cannot be read at the moment." />
      {healths.isPending && <Loading what="endpoints" />}
      {healths.data && all.length === 0 && (
        <section className="card">
          <Empty title="No endpoint is checked" command={EXAMPLE}>
            Where a Backend or a BackendTrafficPolicy has a <code>healthCheck</code>, every node probes its endpoints. This asks for one:
          </Empty>
        </section>
      )}
      {all.length > 0 && (
        <Card title={`${counted(all.length, "checked endpoint")}, ${down.length === 0 ? "all up" : `${down.length} down`}`} flush>
          {found.length === 0 ? <Empty title="No trouble">Every node finds every endpoint up.</Empty> : <Endpoints found={found.slice(0, MOST)} />}
          {found.length > MOST && <p className="more quiet">{counted(found.length - MOST, "more endpoint")} without trouble: choose a namespace at the top.</p>}
        </Card>
      )}
    </>
  );
}

function Endpoints({ found }: { found: EndpointHealth[] }) {
  const [open, setOpen] = useState<string>();
  return (
    <div className="table-box">
      <table className="table cards">
        <thead>
          <tr>
            <th>Endpoint</th>
            <th>Health</th>
            <th className="hide-phone">Found down by</th>
            <th>Why</th>
            <th className="hide-phone">Since</th>
            <th className="hide-phone">Check</th>
            <th>
              <span className="hidden-text">Nodes</span>
            </th>
          </tr>
        </thead>
        <tbody>
          {found.map((one) => {
            const key = `${one.metadata?.namespace}/${one.metadata?.name}`;
            return (
              <Fragment key={key}>
                <EndpointRow health={one} open={open === key} onOpen={() => setOpen(open === key ? undefined : key)} />
                {open === key && (
                  <tr>
                    <td colSpan={7}>
                      <Votes name={one.metadata?.name ?? ""} namespace={one.metadata?.namespace ?? ""} />
                    </td>
                  </tr>
                )}
              </Fragment>
            );
          })}
        </tbody>
      </table>
    </div>
  );
}

function EndpointRow({ health, open, onOpen }: { health: EndpointHealth; open: boolean; onOpen: () => void }) {
  const { spec, status } = health;
  const against = objections(health);
  const votes = status?.nodes?.length ?? 0;
  const check = spec?.check;
  return (
    <tr data-endpoint={spec?.endpoint}>
      <td className="nowrap">
        <a className="mono" href={formatPlace(["sessions"], { filter: `endpoint=${spec?.endpoint}` })}>
          {spec?.endpoint}
        </a>
        <div className="small quiet">
          {spec?.routeKind} {spec?.route}
        </div>
      </td>
      <td className="nowrap">
        <HealthBadge health={health} />
      </td>
      <td className="hide-phone">{against.length === 0 ? <span className="quiet">nobody</span> : `${against.map((node) => node.name).join(", ")} (${against.length} of ${votes})`}</td>
      <td>{status?.reason ?? against[0]?.reason ?? <span className="quiet">–</span>}</td>
      <td className="nowrap hide-phone">{moment(status?.since)}</td>
      <td className="small nowrap hide-phone" title={`to ${check?.target}; down after ${check?.unhealthyThreshold} that fail, up after ${check?.healthyThreshold} that pass`}>
        {check?.type} every {check?.intervalMs} ms
      </td>
      <td className="num">
        <button type="button" className="button tiny" aria-expanded={open} onClick={onOpen} aria-label={`What each node says of ${spec?.endpoint}`}>
          Nodes
        </button>
      </td>
    </tr>
  );
}

const VOTES: Record<string, [Tone, string]> = {
  Up: ["good", "finds it up"],
  NoObjection: ["good", "finds it up"],
  Down: ["bad", "finds it down"],
  Unknown: ["warn", "does not know yet"],
};

/** Every node is asked for its last probe, so only of what is opened. */
function Votes({ name, namespace }: { name: string; namespace: string }) {
  const { data, error, isPending } = useHealth(name, namespace);
  const status = data?.health.status;
  return (
    <div className="stack tight">
      <Fault error={error} what="The nodes could not be asked." />
      <Warnings texts={data?.warnings ?? []} />
      {isPending && <span className="pulse quiet">Asking the nodes…</span>}
      {status?.nodes?.map((node) => {
        const [tone, text] = VOTES[node.vote ?? ""] ?? ["plain", node.vote ?? ""];
        const probe = node.lastProbe;
        return (
          <div key={node.name} className="row">
            <strong>{node.name}</strong>
            <Badge tone={tone} dot>
              {text}
            </Badge>
            {node.since && <span className="small quiet">since {moment(node.since)}</span>}
            {node.reason && <span>{node.reason}</span>}
            <span className="small quiet">
              {probe
                ? `last probe ${probe.passed ? "passed" : probe.reason === node.reason ? "failed too" : `failed: ${probe.reason ?? ""}`}, took ${((probe.tookUs ?? 0) / 1000).toFixed(1)} ms, ${duration((probe.ageMs ?? 0) / 1000)} ago`
                : "no probe is over yet"}
            </span>
          </div>
        );
      })}
      {(status?.relapses ?? 0) > 0 && (
        <p className="small">
          It went down again soon after coming up, {counted(status?.relapses ?? 0, "time")} in a row
          {status?.returnsAt ? `, so it stays down until ${moment(status.returnsAt)} at least` : ""}.
        </p>
      )}
    </div>
  );
}
