// Endpoints that are checked: what is agreed on, what each node says, and why.
import { Fragment, useState } from "react";
import type { EndpointHealth } from "../api/types";
import { Badge, Card, Empty, Fault, Loading, PageHead, Segments, type Tone, Warnings } from "../parts/basics";
import { Endpoint } from "../parts/endpoint";
import { HealthBadge, objections } from "../parts/health-badge";
import { Listing } from "../parts/listing";
import { Writers } from "../parts/writers";
import { counted, duration, moment } from "../state/format";
import { useHealth, useHealths } from "../state/live";
import { useNamespace } from "../state/objects";
import { formatPlace, replaceQuery, usePlace } from "../state/route";
import { useEndpointLabels } from "../state/server-names";
import { scope } from "../state/shell";

const EXAMPLE = `kubectl patch backend web --type merge -p '
spec:
  healthCheck:
    active:
      type: HTTP
      http: {path: /healthz}'`;

const SHOWN = [
  { value: "", text: "all" },
  { value: "down", text: "failing" },
] as const;

/** Agreed to be down, or found down by a node alone. */
const hasTrouble = (one: EndpointHealth): boolean => one.status?.health === "Down" || objections(one).length > 0;

export function HealthPage() {
  const namespace = useNamespace();
  const { query } = usePlace();
  const shown = query.get("show") === "down" ? "down" : "";
  const healths = useHealths();
  const labelOf = useEndpointLabels();
  const all = healths.data?.items ?? [];
  const down = all.filter((one) => one.status?.health === "Down");
  const found = [...all.filter(hasTrouble), ...(shown === "" ? all.filter((one) => !hasTrouble(one)) : [])];
  const place = scope(namespace);
  return (
    <>
      <PageHead
        title="Health"
        lead="Every node probes each endpoint that has a health check. An endpoint that is down on a majority of live nodes gets no new sessions; otherwise only the nodes whose checks fail avoid it."
        command={`guideway get endpointhealths ${place}\nguideway get endpointhealths ${place} --field-selector status.health=Down -o yaml`}
      >
        <Segments label="Show" options={SHOWN} value={shown} onChange={(show) => replaceQuery({ show })} />
      </PageHead>
      <Fault error={healths.error} what="Failed to load endpoint health." />
      <Writers />
      {healths.isPending && <Loading what="endpoints" />}
      {healths.data && all.length === 0 && (
        <section className="card">
          <Empty title="No health checks configured" command={EXAMPLE}>
            Where a Backend or a BackendTrafficPolicy has a <code>healthCheck</code>, every node probes its endpoints. For example:
          </Empty>
        </section>
      )}
      {all.length > 0 && (
        <Card title={`${counted(all.length, "checked endpoint")}, ${down.length === 0 ? "none down" : `${down.length} down`}`} flush>
          {found.length === 0 ? (
            <Empty title="No failing endpoints">Every endpoint is up on every node.</Empty>
          ) : (
            <Listing items={found} what="endpoints" text={({ spec }) => `${labelOf(spec?.endpoint, spec?.route)} ${spec?.route}`} main>
              {(page) => <Endpoints found={page} />}
            </Listing>
          )}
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
            <th className="hide-phone">Down on</th>
            <th>Reason</th>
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
      <td className="socket wraps">
        <a className="mono" href={formatPlace(["sessions"], { filter: `endpoint=${spec?.endpoint}` })}>
          <Endpoint address={spec?.endpoint} route={spec?.route} />
        </a>
        <div className="small quiet">
          {spec?.routeKind} {spec?.route}
        </div>
      </td>
      <td className="nowrap">
        <HealthBadge health={health} />
      </td>
      <td className="hide-phone">{against.length === 0 ? <span className="quiet">none</span> : `${against.map((node) => node.name).join(", ")} (${against.length} of ${votes})`}</td>
      <td className="wraps">{status?.reason ?? against[0]?.reason ?? <span className="quiet">–</span>}</td>
      <td className="nowrap hide-phone">{moment(status?.since)}</td>
      {check?.type === "Passive" ? (
        <td className="small nowrap hide-phone">Passive</td>
      ) : (
        <td className="small nowrap hide-phone" title={`Target ${check?.target}; down after ${check?.unhealthyThreshold} failed probes, up after ${check?.healthyThreshold} successful probes`}>
          {check?.type} every {check?.intervalMs} ms
        </td>
      )}
      <td className="num">
        <button type="button" className="button tiny" aria-expanded={open} onClick={onOpen} aria-label={`Nodes that check ${spec?.endpoint}`}>
          Nodes
        </button>
      </td>
    </tr>
  );
}

const VOTES: Record<string, [Tone, string]> = {
  Up: ["good", "up"],
  NoObjection: ["good", "up"],
  Down: ["bad", "down"],
  Unknown: ["warn", "unknown"],
};

/** Every node is asked for its last probe, so only of what is opened. */
function Votes({ name, namespace }: { name: string; namespace: string }) {
  const { data, error, isPending } = useHealth(name, namespace);
  const status = data?.health.status;
  return (
    <div className="stack tight">
      <Fault error={error} what="Failed to query the nodes." />
      <Warnings texts={data?.warnings ?? []} />
      {isPending && <span className="pulse quiet">Querying the nodes…</span>}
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
                ? `last probe ${probe.passed ? "passed" : probe.reason === node.reason ? "failed" : `failed: ${probe.reason ?? ""}`}, took ${((probe.tookUs ?? 0) / 1000).toFixed(1)} ms, ${duration((probe.ageMs ?? 0) / 1000)} ago`
                : "no probe has completed yet"}
            </span>
          </div>
        );
      })}
      {(status?.relapses ?? 0) > 0 && (
        <p className="small">
          Flapping: it went down again soon after coming up, {counted(status?.relapses ?? 0, "time")} in a row
          {status?.returnsAt ? `, so it is held down until at least ${moment(status.returnsAt)}` : ""}.
        </p>
      )}
    </div>
  );
}
