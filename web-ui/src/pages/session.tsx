// One session: what passes, what the kernel says of it, and why it is where it is.
import { useQuery } from "@tanstack/react-query";
import { useMemo, useState } from "react";
import { ask } from "../api/http";
import { collection, path, resources } from "../api/resources";
import type { RouteReview, Session } from "../api/types";
import { BanClient } from "../parts/ban";
import { Badge, Card, Empty, Fault, Loading, PageHead, Stat } from "../parts/basics";
import { Chart } from "../parts/chart";
import { ActionDialog } from "../parts/dialog";
import { type PacketRates, useFollowedSession } from "../state/followed-session";
import { bytes, count, duration, moment, rate, withServer } from "../state/format";
import { columns, useHistory } from "../state/history";
import { useNodes } from "../state/live";
import { answers } from "../state/node-health";
import { useMay } from "../state/rights";
import { go } from "../state/route";
import { serviceUrl, useListenerLabels } from "../state/services";
import { CHOICES, stateLabel } from "../state/session-words";
import { reviewOf } from "../state/why";
import { onObject } from "../state/shell";
import { ClosedTable } from "./closed";

export function SessionPage({ namespace, name }: { namespace: string; name: string }) {
  const { found, ended, closed } = useFollowedSession(namespace, name);
  const [closing, setClosing] = useState(false);
  const mayClose = useMay("delete", resources.session, namespace);
  const labelOf = useListenerLabels();
  const session = found.data?.session;
  const rates = session?.status?.rates;
  const isNodeLost = useNodes().data?.items.some((node) => node.metadata?.name === session?.spec?.node && !answers(node));
  const seesReplies = session?.status?.bytesFromEndpoint !== undefined;
  const values = useMemo(() => ({ received: rates?.bytesFromClient ?? 0, ...(seesReplies && { sent: rates?.bytesFromEndpoint ?? 0 }) }), [rates, seesReplies]);
  const history = useHistory(`session ${session?.spec?.protocol} ${session?.spec?.client} ${session?.spec?.route}`, rates && found.data?.at, values);
  const drawn = useMemo(() => columns(history, ["received", "sent"]), [history]);
  const ending = closed && (
    <Card title="How it ended" flush>
      <ClosedTable sessions={[closed]} />
    </Card>
  );
  if (found.isPending) return <Loading what="the session" />;
  if (!session && closed) {
    return (
      <>
        <PageHead title={`${closed.spec?.client} → ${withServer(closed.spec) ?? "no endpoint"}`} lead={`The session ${name} has ended.`} />
        {ending}
      </>
    );
  }
  if (!session) {
    return ended ? (
      <Empty title={`The session ${name} has ended`}>
        <a href="#/closed">Closed sessions</a> has the most recent ones with their close reasons, and the node’s access log has all.
      </Empty>
    ) : (
      <Fault error={found.error} what="Failed to load the session." />
    );
  }
  const isOld = found.error !== null;
  const { spec, status } = session;
  const command = onObject("get", "session", name, namespace, "-o yaml");
  return (
    <>
      <PageHead
        title={
          <>
            {spec?.client} <span className="quiet">→</span> {withServer(spec) ?? "…"}
          </>
        }
        lead={`${spec?.protocol} session ${name} through ${labelOf(`${spec?.listener?.namespace}/${spec?.listener?.gateway}/${spec?.listener?.name}`)}, on ${spec?.node}, accepted ${moment(session.metadata?.creationTimestamp)}`}
        command={command}
      >
        {ended ? <Badge>{isNodeLost && !closed ? "node lost" : "ended"}</Badge> : <Badge tone={isOld ? "plain" : "good"} dot={!isOld}>{isOld ? "unknown" : stateLabel(status?.state)}</Badge>}
        {mayClose && !ended && (
          <button type="button" className="button danger" onClick={() => setClosing(true)}>
            Close session
          </button>
        )}
        {spec?.client && <BanClient client={spec.client} />}
      </PageHead>
      {ended && (
        <div className="said info">
          {isNodeLost && !closed ? `Its node, ${spec?.node}, does not respond. The session continues if that node has only stalled, and is lost with it otherwise.` : "This session has ended."} Showing data from{" "}
          {moment(found.data?.at)}.
        </div>
      )}
      {ending}
      {!ended && <Fault error={found.error} what={`Failed to refresh the session. Showing data from ${moment(found.data?.at)}.`} />}
      <div className="stats">
        <Stat label="From the client" note={`${bytes(status?.bytesFromClient)} total`}>
          {rate(rates?.bytesFromClient)}
        </Stat>
        <Stat label="From the endpoint" note={seesReplies ? `${bytes(status?.bytesFromEndpoint)} total` : "replies bypass the node"}>
          {seesReplies ? rate(rates?.bytesFromEndpoint) : "unknown"}
        </Stat>
        <Stat label="Age">{duration(status?.ageSeconds)}</Stat>
        <Stat label="Idle">{duration(status?.idleSeconds)}</Stat>
      </div>
      <div className="grid-main">
        <Card title="Throughput">
          <Chart label="Throughput of this session" data={drawn} binary format={rate} series={[{ label: "from the client", colour: 1 }, { label: "from the endpoint", colour: 2 }]} />
        </Card>
        <Card title="Connection">
          <dl className="facts">
            <dt>Client</dt>
            <dd className="mono">{spec?.client}</dd>
            {spec?.peer && (
              <>
                <dt>Proxied by</dt>
                <dd className="mono" title="The proxy that sent the PROXY protocol header">
                  {spec.peer}
                </dd>
              </>
            )}
            {status?.clientCertificate && (
              <>
                <dt>Certificate</dt>
                <dd>{[status.clientCertificate.subject, ...(status.clientCertificate.alternativeNames ?? [])].filter(Boolean).join(", ")}</dd>
              </>
            )}
            <dt>Destination</dt>
            <dd className="mono">{status?.dialledAddress ?? "–"}</dd>
            <dt>Node</dt>
            <dd data-testid="node">{spec?.node}</dd>
            {status?.sourceAddress && (
              <>
                <dt>The server sees</dt>
                <dd className="mono">{status.sourceAddress}</dd>
              </>
            )}
            <dt>Endpoint</dt>
            <dd className="mono">{withServer(spec) ?? "not selected yet"}</dd>
            <dt>Forwarding</dt>
            <dd>{spec?.forwarding ?? "Proxy"}</dd>
            {status?.survival && (
              <>
                <dt>Survives node loss</dt>
                <dd data-testid="survival">
                  {status.survival.survives ? "yes" : "no"}: {status.survival.message}
                </dd>
              </>
            )}
            <dt>Route</dt>
            <dd>{spec?.route ? <a href={serviceUrl(spec.route, spec.protocol === "UDP" ? "UDPRoute" : spec.sni ? "TLSRoute" : "TCPRoute")}>{spec.route}</a> : "not matched yet"}</dd>
            {spec?.sni && (
              <>
                <dt>Server name</dt>
                <dd>{spec.sni}</dd>
              </>
            )}
            {spec?.alpn && (
              <>
                <dt>ALPN</dt>
                <dd>{spec.alpn}</dd>
              </>
            )}
          </dl>
        </Card>
      </div>
      <div className="grid-2">
        <WhyHere session={session} />
        <Performance session={session} />
        <Kernel session={session} rates={found.data?.packetRates} />
      </div>
      {closing && (
        <ActionDialog
          title="Close this session"
          verb="Confirm close"
          danger
          dryKey={["close-one", name]}
          dry={(signal) => ask(path(resources.session, name, namespace), { method: "DELETE", query: { dryRun: "All" }, signal })}
          act={async () => {
            const answer = await ask(path(resources.session, name, namespace), { method: "DELETE" });
            go(["sessions"]);
            return answer;
          }}
          done={`Closed the session of ${spec?.client ?? name}`}
          quiet="Closes this session with the reason killed. No other session is affected."
          command={onObject("delete", "session", name, namespace)}
          onClose={() => setClosing(false)}
        >
          <dl className="facts">
            <dt>Client</dt>
            <dd className="mono">{spec?.client}</dd>
            <dt>Endpoint</dt>
            <dd className="mono">{spec?.endpoint}</dd>
            <dt>Transferred</dt>
            <dd>
              {duration(status?.ageSeconds)}, {bytes((status?.bytesFromClient ?? 0) + (status?.bytesFromEndpoint ?? 0))}
              {!seesReplies && " from the client"}
            </dd>
          </dl>
        </ActionDialog>
      )}
    </>
  );
}

/** What decided then, and what would decide now. */
function WhyHere({ session }: { session: Session }) {
  const { spec, status } = session;
  const { namespace, body } = reviewOf(session);
  const may = useMay("create", resources.routeReview, namespace);
  const review = useQuery({
    queryKey: ["why", session.metadata?.name],
    enabled: may === true,
    staleTime: 10_000,
    refetchInterval: 10_000,
    queryFn: async ({ signal }) => (await ask<RouteReview>(collection(resources.routeReview, namespace), { method: "POST", body, signal })).body,
  });
  const choice = status?.choice;
  const facts = [
    ["Pin", choice?.pin],
    ["Affinity entry", choice?.affinityEntry],
    ["Drain", choice?.drain],
  ].filter((fact): fact is [string, string] => fact[1] !== undefined);
  const answer = review.data?.status;
  const same = answer?.endpoint === spec?.endpoint;
  return (
    <Card title="Endpoint selection">
      <div className="stack tight">
        {choice ? (
          <div className="row">
            <Badge tone="accent">{CHOICES[choice.reason ?? ""]?.label ?? choice.reason}</Badge>
            <span className="grow">{choice.message}</span>
          </div>
        ) : (
          <span className="quiet">No endpoint has been selected yet.</span>
        )}
        <dl className="facts">
          {facts.map(([label, value]) => (
            <div key={label} style={{ display: "contents" }}>
              <dt>{label}</dt>
              <dd className="mono">{value}</dd>
            </div>
          ))}
        </dl>
        {answer && (
          <>
            <h3>
              If this client connected now: {answer.endpoint ?? "refused"}{" "}
              <Badge tone={same ? "good" : "info"}>{same ? "the same endpoint" : answer.endpoint ? "another endpoint" : "no endpoint"}</Badge>
            </h3>
            <ol className="blast" data-testid="steps">
              {(answer.steps ?? []).map((step) => (
                <li key={step}>{step}</li>
              ))}
            </ol>
          </>
        )}
        <Fault error={review.error} what="Route review failed." />
      </div>
    </Card>
  );
}

function Performance({ session }: { session: Session }) {
  const figures = session.status?.performance;
  if (!figures) return null;
  const isTcp = session.spec?.protocol !== "UDP";
  return (
    <Card title="Performance">
      <dl className="facts">
        <dt>{isTcp ? "Longest response" : "First reply"}</dt>
        <dd>{milliseconds(figures.responseMicroseconds)}</dd>
        {isTcp && (
          <>
            <dt>Client side</dt>
            <dd>
              RTT {milliseconds(figures.clientRttMicroseconds)}, retransmissions: {count(figures.clientRetransmits)}
            </dd>
            <dt>Endpoint side</dt>
            <dd>
              RTT {milliseconds(figures.endpointRttMicroseconds)}, retransmissions: {count(figures.endpointRetransmits)}
            </dd>
          </>
        )}
      </dl>
    </Card>
  );
}

function Kernel({ session, rates }: { session: Session; rates: PacketRates | undefined }) {
  const tcp = session.status?.tcp;
  if (session.spec?.protocol === "UDP") {
    const { status } = session;
    return (
      <Card title="Datagrams">
        <dl className="facts">
          <dt>From the client</dt>
          <dd>
            {count(status?.packetsFromClient)} ({count(rates?.packetsFromClient)} per second)
          </dd>
          <dt>From the endpoint</dt>
          <dd>
            {status?.bytesFromEndpoint === undefined ? "unknown" : `${count(status.packetsFromEndpoint)} (${count(rates?.packetsFromEndpoint)} per second)`}
          </dd>
        </dl>
      </Card>
    );
  }
  if (session.spec?.forwarding) {
    return (
      <Card title="TCP statistics (TCP_INFO)">
        <p className="quiet">The kernel forwards this session, so the node has no socket to measure.</p>
      </Card>
    );
  }
  const rows: [string, string, keyof NonNullable<NonNullable<typeof tcp>["client"]>, (value: number | undefined) => string][] = [
    ["RTT", "Smoothed round-trip time", "rttUs", milliseconds],
    ["RTT deviation", "Mean deviation of the round-trip time", "rttDeviationUs", milliseconds],
    ["Retransmits", "Segments retransmitted since the connection began", "retransmits", count],
    ["Congestion window", "Congestion window, in segments", "congestionWindow", count],
    ["Unacknowledged", "Segments in flight", "unacknowledged", count],
  ];
  return (
    <Card title="TCP statistics (TCP_INFO)" flush>
      {tcp ? (
        <table className="table">
          <thead>
            <tr>
              <th>Metric</th>
              <th className="num">Client side</th>
              <th className="num">Endpoint side</th>
            </tr>
          </thead>
          <tbody>
            {rows.map(([label, meaning, field, format]) => (
              <tr key={field}>
                <td title={meaning}>{label}</td>
                <td className="num">{format(tcp.client?.[field])}</td>
                <td className="num">{format(tcp.endpoint?.[field])}</td>
              </tr>
            ))}
          </tbody>
        </table>
      ) : (
        <div className="empty">Available for established TCP connections only.</div>
      )}
    </Card>
  );
}

const milliseconds = (micros: number | undefined): string => (micros === undefined ? "–" : `${(micros / 1000).toFixed(micros < 10_000 ? 2 : 0)} ms`);
