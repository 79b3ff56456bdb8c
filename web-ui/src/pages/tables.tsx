// The Maglev table of each pool: who has how much of it, and what a change would move.
import { useQuery } from "@tanstack/react-query";
import { useMemo, useState } from "react";
import { ask } from "../api/http";
import { collection, resources } from "../api/resources";
import type { Backend, Pool, PoolReview } from "../api/types";
import { Badge, Empty, Fault, Loading, PageHead } from "../parts/basics";
import { BeforeAfter, Strip, colourOf } from "../parts/before-after";
import { Listing } from "../parts/listing";
import { count, share, withServer } from "../state/format";
import { usePools } from "../state/live";
import { useNamespace, useObjects } from "../state/objects";
import { useMay } from "../state/rights";
import { type AnyRoute, endpointShares, socket } from "../state/topology";
import { scope } from "../state/shell";

export function TablesPage() {
  const namespace = useNamespace();
  const pools = usePools();
  const backends = useObjects<Backend>(resources.backend);
  const tcp = useObjects<AnyRoute>(resources.tcpRoute);
  const udp = useObjects<AnyRoute>(resources.udpRoute);
  const tls = useObjects<AnyRoute>(resources.tlsRoute);
  const routes = [...tcp.items, ...udp.items, ...tls.items];
  return (
    <>
      <PageHead
        title="Tables"
        lead="Each route has a Maglev lookup table, identical on every node. By default a connection’s hash selects a row, and the row selects the endpoint, so an endpoint’s share of the rows is its share of new connections. With Maglev, any node selects the same endpoint after a node is lost."
        command={`guideway get pools ${scope(namespace)} -o wide`}
      />
      <Fault error={pools.error} what="Failed to load tables." />
      {pools.isPending && <Loading what="tables" />}
      {pools.data?.items.length === 0 && (
        <section className="card">
          <Empty title="No tables">Every route attached to a listener has one; <a href="#/services">Services</a> shows what is missing.</Empty>
        </section>
      )}
      {pools.data && pools.data.items.length > 0 && (
        <Listing items={pools.data.items} what="tables" text={({ spec, status }) => [spec?.route, ...(status?.endpoints ?? []).map(withServer)].join(" ")} size={10} main>
          {(shown) =>
            shown.map((pool) => (
              <PoolBox key={pool.metadata?.uid} pool={pool} backends={backends.items} route={routes.find((one) => `${one.metadata?.namespace}/${one.metadata?.name}` === pool.spec?.route && one.kind === pool.spec?.routeKind)} />
            ))
          }
        </Listing>
      )}
    </>
  );
}

function PoolBox({ pool, backends, route }: { pool: Pool; backends: Backend[]; route: AnyRoute | undefined }) {
  const rows = pool.status?.rows ?? 0;
  const endpoints = pool.status?.endpoints ?? [];
  const shares = route ? endpointShares(route, pool, backends) : [];
  const next = pool.status?.preparedGeneration;
  const rejected = pool.status?.rejected ?? [];
  return (
    <section className="card" aria-label={`Table of ${pool.spec?.route}`}>
      <header>
        <h2>{pool.spec?.route}</h2>
        <span className="small quiet">{pool.spec?.routeKind}</span>
        <Badge tone="accent">{pool.status?.loadBalancer}</Badge>
        <Badge>{count(rows)} rows</Badge>
        <Badge>generation {count(pool.status?.generation)}</Badge>
        {next !== undefined && <Badge tone="warn">generation {count(next)} is being prepared</Badge>}
      </header>
      <div className="body stack">
        {(pool.status?.notes ?? []).map((note) => (
          <p key={note} className="small quiet">
            {note.charAt(0).toUpperCase() + note.slice(1)}.
          </p>
        ))}
        <Strip
          label="Rows"
          whole={rows}
          parts={[...endpoints.map((one) => ({ name: withServer(one) ?? "", rows: one.rows ?? 0 })), ...rejected.map((one) => ({ name: `refused: ${one.origin ?? ""}`, rows: one.rows ?? 0 }))]}
        />
        <Listing items={endpoints} what={`endpoints of ${pool.spec?.route}`} text={(one) => withServer(one) ?? ""}>
          {(shown) => (
            <div className="table-box">
              <table className="table cards">
                <thead>
                  <tr>
                    <th>Endpoint</th>
                    <th>Backend</th>
                    <th>State</th>
                    <th className="num">Rows</th>
                    <th className="num">Share</th>
                    <th className="num">Target share</th>
                    {next !== undefined && <th className="num">Next</th>}
                  </tr>
                </thead>
                <tbody>
                  {shown.map((one) => {
                    const meant = shares.find((candidate) => candidate.endpoint === one.endpoint)?.meant;
                    return (
                      <tr key={one.endpoint}>
                        <td className="mono nowrap">
                          <span className="swatch" style={{ background: colourOf(endpoints.indexOf(one)) }} /> {withServer(one)}
                        </td>
                        <td className="small">{one.origin}</td>
                        <td>{one.standing}</td>
                        <td className="num" data-label="Rows">{count(one.rows)}</td>
                        <td className="num" data-label="Share">{share(one.rows ?? 0, rows)}</td>
                        <td className="num" data-label="Target share">{meant === undefined ? "–" : share(meant, 1)}</td>
                        {next !== undefined && <td className="num" data-label="Next">{share(one.nextRows ?? 0, rows)}</td>}
                      </tr>
                    );
                  })}
                </tbody>
              </table>
            </div>
          )}
        </Listing>
        <WhatIf pool={pool} backends={backends} />
      </div>
    </section>
  );
}

/** The Backend with one of its endpoints in no table: without weight, since a Backend has at least one endpoint. */
export function without(backend: Backend, endpoint: string): object {
  const endpoints = (backend.spec?.endpoints ?? []).map((one) => (one.ip && one.port && socket(one.ip, one.port) === endpoint ? { ...one, weight: 0 } : one));
  const { name, namespace } = backend.metadata ?? {};
  return { apiVersion: "guideway.dev/v1alpha1", kind: "Backend", metadata: { name, namespace }, spec: { ...backend.spec, endpoints } };
}

function WhatIf({ pool, backends }: { pool: Pool; backends: Backend[] }) {
  const namespace = pool.metadata?.namespace ?? "";
  const [gone, setGone] = useState("");
  const may = useMay("update", resources.backend, namespace);
  const mayAsk = useMay("create", resources.poolReview, namespace);
  const chosen = (pool.status?.endpoints ?? []).find((one) => one.endpoint === gone);
  const backend = backends.find((one) => chosen?.origin === `Backend/${one.metadata?.namespace}/${one.metadata?.name}`);
  const manifest = useMemo(() => (backend ? without(backend, gone) : undefined), [backend, gone]);
  const review = useQuery({
    queryKey: ["what-if", pool.metadata?.name, gone, pool.status?.generation],
    enabled: manifest !== undefined,
    retry: false,
    queryFn: async ({ signal }) => {
      const body = { apiVersion: "guideway.dev/v1alpha1", kind: "PoolReview", metadata: { name: "without" }, spec: { withObject: manifest } };
      return (await ask<PoolReview>(collection(resources.poolReview, namespace), { method: "POST", body, signal })).body.status?.pools ?? [];
    },
  });
  const own = (pool.status?.endpoints ?? []).filter((one) => one.origin?.startsWith("Backend/"));
  if (!may || !mayAsk || own.length < 2) return null;
  const change = review.data?.find((one) => one.pool === pool.metadata?.name);
  return (
    <div className="stack tight">
      <label className="row">
        <span>Preview the removal of</span>
        <select className="input" value={gone} onChange={(event) => setGone(event.target.value)}>
          <option value="">no endpoint</option>
          {own.map((one) => (
            <option key={one.endpoint} value={one.endpoint}>{withServer(one)}</option>
          ))}
        </select>
      </label>
      {change && <BeforeAfter pool={change} />}
      <Fault error={review.error} what="Preview failed." />
    </div>
  );
}

