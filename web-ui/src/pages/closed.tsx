// Recently closed sessions, with their close reasons.
import { useQuery } from "@tanstack/react-query";
import { Fragment, useState } from "react";
import { ask } from "../api/http";
import { collection, resources } from "../api/resources";
import type { ClosedSession, List } from "../api/types";
import { Badge, Card, Empty, Fault, Loading, PageHead, Segments, Warnings } from "../parts/basics";
import { Endpoint } from "../parts/endpoint";
import { Icon } from "../parts/icon";
import { Listing } from "../parts/listing";
import { CLASSES, type ClosedFilter, TEXT_FILTERS, TIME_FILTERS, closedSelector, timeOf } from "../state/closed-filter";
import { bytes, count, duration, latency, moment, withServer } from "../state/format";
import { useNamespace } from "../state/objects";
import { replaceQuery, usePlace } from "../state/route";
import { useListenerLabels } from "../state/services";
import { quoted, scope, word } from "../state/shell";

const POLL_MS = 5_000;
const FIRST_PAGE = 100;
/** The API's largest page. */
const LARGEST_PAGE = 1000;

const FILTERS = [...TIME_FILTERS, ...TEXT_FILTERS];

/** Linux's numbers for the usual reasons why connect(2) fails. */
const ERRNO: Record<number, string> = {
  99: "address not available",
  101: "network unreachable",
  110: "timed out",
  111: "connection refused",
  113: "host unreachable",
};

export function ClosedPage() {
  const namespace = useNamespace();
  const filter: ClosedFilter = Object.fromEntries(usePlace().query);
  const fieldSelector = closedSelector(filter) || undefined;
  const period = { since: timeOf(filter.since), until: timeOf(filter.until) };
  const flags = Object.entries(period).flatMap(([flag, time]) => (time ? ` --${flag} ${word(time)}` : []));
  const [limit, setLimit] = useState(FIRST_PAGE);
  const [paused, setPaused] = useState(false);
  const { data, error, isPending } = useQuery({
    queryKey: ["closed", namespace, fieldSelector, period, limit],
    refetchInterval: paused ? false : POLL_MS,
    refetchOnWindowFocus: !paused,
    queryFn: ({ signal }) =>
      ask<List<ClosedSession>>(collection(resources.closedSession, namespace), {
        query: { fieldSelector, ...period, limit },
        signal,
      }),
  });
  return (
    <>
      <PageHead
        title="Closed sessions"
        lead="Newest first. Each node keeps a limited number in memory, so a counter can be higher than its list."
        command={`guideway get closedsessions ${scope(namespace)} -o wide${flags.join("")}${fieldSelector ? ` --field-selector ${quoted(fieldSelector)}` : ""}`}
      >
        <Segments
          label="Show"
          options={CLASSES}
          value={filter.show ?? ""}
          onChange={(show) => replaceQuery({ show })}
        />
        <button type="button" className="button" onClick={() => setPaused(!paused)}>
          <Icon name={paused ? "play" : "pause"} />
          {paused ? "Resume" : "Pause"}
        </button>
      </PageHead>
      <Filters filter={filter} />
      <Fault error={error} what="Failed to load closed sessions." />
      <Warnings texts={data?.warnings ?? []} />
      {isPending && <Loading what="closed sessions" />}
      {data && (
        <Card flush>
          {data.body.items.length === 0 ? (
            <Empty title={fieldSelector || flags.length > 0 ? "No matching sessions" : "No closed sessions"} />
          ) : (
            <Listing key={fieldSelector} items={data.body.items} what="closed sessions">
              {(shown) => <ClosedTable sessions={shown} />}
            </Listing>
          )}
          {data.body.metadata?.continue && (
            <div className="more">
              {limit < LARGEST_PAGE ? (
                <button type="button" className="button" onClick={() => setLimit(LARGEST_PAGE)}>
                  Show more
                </button>
              ) : (
                <span className="quiet">
                  These are the newest {count(data.body.items.length)}. Narrow the search to see older ones.
                </span>
              )}
            </div>
          )}
        </Card>
      )}
    </>
  );
}

/** Applied on submit, because the API rejects a partly typed address. */
function Filters({ filter }: { filter: ClosedFilter }) {
  const submit = (form: FormData) =>
    replaceQuery(Object.fromEntries(FILTERS.map(({ key }) => [key, String(form.get(key) ?? "").trim()])));
  return (
    <form
      className="filters compact"
      onSubmit={(event) => {
        event.preventDefault();
        submit(new FormData(event.currentTarget));
      }}
    >
      {FILTERS.map(({ key, label, example }) => (
        <label key={`${key} ${filter[key]}`} className="field small">
          {label}
          <input
            className="input"
            name={key}
            placeholder={`e.g. ${example}`}
            defaultValue={filter[key]}
            autoCapitalize="none"
          />
        </label>
      ))}
      <button type="submit" className="button">
        Search
      </button>
    </form>
  );
}

export function ClosedTable({ sessions }: { sessions: ClosedSession[] }) {
  const labelOf = useListenerLabels();
  return (
    <div className="table-box">
      <table className="table cards dense" aria-label="Closed sessions">
        <thead>
          <tr>
            <th>Ended</th>
            <th>Close reason</th>
            <th>Client</th>
            <th>Route</th>
            <th>Endpoint</th>
            <th>Node</th>
            <th className="num">Duration</th>
            <th className="num">In</th>
            <th className="num">Out</th>
          </tr>
        </thead>
        <tbody>
          {sessions.map((session) => (
            <Row key={session.metadata?.name} session={session} labelOf={labelOf} />
          ))}
        </tbody>
      </table>
    </div>
  );
}

function Row({
  session: { spec, status },
  labelOf,
}: {
  session: ClosedSession;
  labelOf: (listener: string) => string;
}) {
  const errno = status?.connectErrno;
  const failed = (status?.failedEndpoints ?? []).filter((endpoint) => endpoint !== spec?.endpoint);
  const milliseconds = status?.durationMilliseconds ?? 0;
  return (
    <tr>
      <td className="nowrap">{moment(status?.closedAt)}</td>
      <td>
        <Badge tone={status?.error ? "bad" : status?.outcome === "Normal" ? "plain" : "warn"}>
          {status?.closeReason}
        </Badge>
        {errno !== undefined && <div className="small quiet">connect: {ERRNO[errno] ?? `errno ${errno}`}</div>}
      </td>
      <td className="mono" data-label="Client">
        <span>{spec?.client}</span>
        {status?.sourceAddress && <div className="small quiet">as {status.sourceAddress}</div>}
      </td>
      <td data-label="Route">
        {spec?.route ??
          `none, at ${labelOf(`${spec?.listener?.namespace}/${spec?.listener?.gateway}/${spec?.listener?.name}`)}`}{" "}
        <span className="small quiet">{spec?.protocol}</span>
        {spec?.sni && <div className="small quiet message">{spec.sni}</div>}
      </td>
      <td data-label="Endpoint">
        <span className="mono">{withServer(spec) ?? "none"}</span>
        {failed.length > 0 && (
          <div className="small quiet">
            failed at{" "}
            {failed.map((address, index) => (
              <Fragment key={address}>
                {index > 0 && ", "}
                <Endpoint address={address} route={spec?.route} />
              </Fragment>
            ))}
          </div>
        )}
      </td>
      <td className="nowrap" data-label="Node">
        {spec?.node}
      </td>
      <td className="num" data-label="Duration">
        {milliseconds < 1000
          ? `${milliseconds} ms`
          : milliseconds < 60_000
            ? latency(milliseconds * 1000)
            : duration(milliseconds / 1000)}
      </td>
      <td className="num" data-label="In">
        {bytes(status?.bytesFromClient)}
      </td>
      <td className="num" data-label="Out">
        {status?.bytesFromEndpoint === undefined ? "unknown" : bytes(status.bytesFromEndpoint)}
      </td>
    </tr>
  );
}
