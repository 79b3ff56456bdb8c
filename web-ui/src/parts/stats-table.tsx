// The table of routes and endpoints, on the Statistics page and, with fewer columns, on the front page.
import type { ReactNode } from "react";
import type { TrafficStats } from "../api/types";
import { bytes, count, percentile, perSecond, withServer } from "../state/format";
import { formatPlace } from "../state/route";
import { serviceUrl } from "../state/services";
import { serving } from "../state/serving";
import {
  type Counters,
  type Order,
  type RouteStats,
  byName,
  byValue,
  nameOf,
  problemsFirst,
  sessionsBehind,
} from "../state/stats-table";
import { Badge } from "./basics";
import { Spark } from "./chart";

export interface Column {
  id: string;
  title: string;
  help: string;
  order?: Order;
  /** Of a numeric column. */
  value?: (total: Counters) => number | undefined;
  cell: (stats: TrafficStats) => ReactNode;
}

function numeric(
  id: string,
  title: string,
  help: string,
  value: (total: Counters) => number | undefined,
  format = count,
): Column {
  return {
    id,
    title,
    help,
    value,
    order: byValue(value),
    cell: ({ status }) => format(status?.total && value(status.total)),
  };
}

/** A counter that links to the closed sessions behind it. */
function failures(
  id: "errors" | "connectFailures" | "retries" | "denials" | "timeouts" | "resets",
  title: string,
  help: string,
  show: string,
): Column {
  const cell = (stats: TrafficStats) => {
    const value = stats.status?.total?.[id] ?? 0;
    if (value === 0) return <span className="quiet">0</span>;
    return (
      <a
        className={id === "errors" ? "count bad" : "count"}
        href={formatPlace(["closed"], sessionsBehind(stats, show))}
        aria-label={`${title} of ${nameOf(stats)}: ${count(value)}`}
      >
        {count(value)}
      </a>
    );
  };
  return { ...numeric(id, title, help, (total) => total[id]), cell };
}

export const COLUMNS: Column[] = [
  {
    id: "name",
    title: "Name",
    help: "Route, or endpoint of the route above",
    order: byName,
    cell: (stats) => <Name stats={stats} />,
  },
  {
    id: "state",
    title: "State",
    help: "Down, degraded and recently failing first",
    order: problemsFirst,
    cell: (stats) => <State stats={stats} />,
  },
  {
    id: "trend",
    title: "Trend",
    help: "New sessions and, in red, errors in the last 5 minutes, each scaled to its maximum",
    cell: (stats) => <Trend stats={stats} />,
  },
  numeric("active", "Active", "Open sessions", (total) => total.activeSessions),
  numeric("rate", "Rate", "New sessions per second", (total) => total.rates?.sessions, perSecond),
  numeric(
    "sessions",
    "Total",
    "Sessions accepted or denied; for an endpoint, connection attempts",
    (total) => total.sessions,
  ),
  failures(
    "errors",
    "Errors",
    "Sessions that ended with an error; for an endpoint, also failed connection attempts",
    "errors",
  ),
  failures(
    "connectFailures",
    "Failed connects",
    "Failed connection attempts, even if a retry succeeded",
    "connectFailed",
  ),
  failures("retries", "Retries", "Redispatches to another endpoint", "connectFailed"),
  failures("denials", "Denied", "Sessions refused by an ACL, a limit or client certificate verification", "denied"),
  failures("timeouts", "Timeouts", "Sessions ended by a timeout", "timeouts"),
  failures("resets", "Resets", "Sessions reset by the client or the endpoint", "resets"),
  numeric("in", "In", "Bytes from clients", (total) => total.bytesFromClient, bytes),
  numeric("out", "Out", "Bytes from endpoints, except with DirectReturn", (total) => total.bytesFromEndpoint, bytes),
  numeric(
    "response",
    "Response",
    "90th percentile of the time from a client’s last byte to the endpoint’s next",
    (total) => total.responseTime?.p90Microseconds,
    percentile,
  ),
  numeric(
    "rtt",
    "RTT",
    "Median round-trip time to the endpoint",
    (total) => total.endpointRtt?.p50Microseconds,
    percentile,
  ),
  numeric(
    "retransmits",
    "Retransmits",
    "TCP retransmissions after a loss between node and endpoint",
    (total) => total.endpointRetransmits,
  ),
  numeric(
    "clientRtt",
    "Client RTT",
    "90th percentile of the round-trip time to the clients",
    (total) => total.clientRtt?.p90Microseconds,
    percentile,
  ),
  numeric(
    "p50",
    "Connect p50",
    "Median connect time in the last 5 to 10 minutes",
    (total) => total.connectTime?.p50Microseconds,
    percentile,
  ),
  numeric(
    "p99",
    "Connect p99",
    "99th percentile of the connect time in the last 5 to 10 minutes",
    (total) => total.connectTime?.p99Microseconds,
    percentile,
  ),
];

function Name({ stats: { spec } }: { stats: TrafficStats }) {
  if (spec?.endpoint) return <span className="mono">{withServer(spec)}</span>;
  return (
    <>
      <a href={serviceUrl(spec?.route ?? "", spec?.routeKind)}>{spec?.route}</a>{" "}
      <span className="small quiet">{spec?.routeKind?.replace("Route", "") ?? spec?.protocol}</span>
    </>
  );
}

function State({ stats }: { stats: TrafficStats }) {
  const { tone, text } = serving(stats);
  const { endpoints, problems = [] } = stats.status ?? {};
  const details = [
    ...problems.map(({ message }) => message),
    endpoints && `${endpoints.up} of ${endpoints.total} endpoints are up`,
  ];
  return (
    <Badge tone={tone} title={details.join("\n")}>
      {text.replace("serving", "up")}
      {endpoints && ` ${endpoints.up}/${endpoints.total}`}
    </Badge>
  );
}

function Trend({ stats }: { stats: TrafficStats }) {
  const history = stats.status?.history;
  return (
    <Spark
      values={history?.sessions ?? []}
      errors={history?.errors ?? []}
      width={56}
      label={`New sessions and errors of ${nameOf(stats)} in the last 5 minutes`}
    />
  );
}

export interface Sorting {
  column: string;
  reversed: boolean;
  onSort: (column: string) => void;
}

export function StatsTable({
  label,
  routes,
  columns,
  sorting,
}: {
  label: string;
  routes: RouteStats[];
  columns: Column[];
  sorting?: Sorting;
}) {
  return (
    <div className="table-box">
      <table className="table cards statistics" aria-label={label}>
        <thead>
          <tr>
            {columns.map((column) => (
              <Heading key={column.id} column={column} sorting={sorting} />
            ))}
          </tr>
        </thead>
        <tbody>
          {routes.flatMap(({ route, endpoints }, part) =>
            [route, ...endpoints].map((stats) => (
              <Row
                key={`${stats.metadata?.namespace}/${stats.metadata?.name} ${stats === route ? part : ""}`}
                stats={stats}
                columns={columns}
              />
            )),
          )}
        </tbody>
      </table>
    </div>
  );
}

function Heading({ column, sorting }: { column: Column; sorting: Sorting | undefined }) {
  const active = sorting?.column === column.id;
  const ascending = (column.id === "name") !== sorting?.reversed;
  return (
    <th
      className={column.value && "num"}
      title={column.help}
      aria-sort={active ? (ascending ? "ascending" : "descending") : undefined}
    >
      {sorting && column.order ? (
        <button type="button" onClick={() => sorting.onSort(column.id)}>
          {column.title}
          {active && <span aria-hidden="true">{ascending ? "↑" : "↓"}</span>}
        </button>
      ) : (
        column.title
      )}
    </th>
  );
}

function Row({ stats, columns }: { stats: TrafficStats; columns: Column[] }) {
  const total = stats.status?.total;
  return (
    <tr
      className={stats.spec?.endpoint ? "endpoint" : "route"}
      data-route={stats.spec?.route}
      data-endpoint={stats.spec?.endpoint}
    >
      {columns.map(({ id, title, value, cell }) => (
        // A phone leaves out the counters that are zero.
        <td
          key={id}
          className={value && (total && value(total) ? "num" : "num hide-phone")}
          data-label={value && title}
        >
          {cell(stats)}
        </td>
      ))}
    </tr>
  );
}
