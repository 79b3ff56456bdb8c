// The traffic overview of the front page: current rates, routes with problems first, and history.
import { type ReactNode, useMemo, useState } from "react";
import { resources } from "../api/resources";
import type { Problem, TrafficStats } from "../api/types";
import { count, counted, perSecond, rate, share } from "../state/format";
import { useNamespace } from "../state/objects";
import { totalsSelector, usePolledList, useRouteStats, useTotals } from "../state/stats";
import {
  activeSessions,
  busiestAfterProblems,
  chartData,
  groupByRoute,
  severity,
  throughput,
} from "../state/stats-table";
import { NoServices } from "./add-service";
import { Card, Fault, Segments, Stat, Warnings } from "./basics";
import { Chart } from "./chart";
import { useProblems } from "./problems";
import { COLUMNS, StatsTable } from "./stats-table";

/** Routes on the front page; more of them if they have problems. */
const MIN_ROUTES = 5;
const MAX_ROUTES = 20;
/** Healthy routes that follow those with problems. */
const BUSIEST = 3;

const ROUTE_COLUMNS = COLUMNS.filter(({ id }) =>
  ["name", "state", "trend", "active", "rate", "errors", "connectFailures", "response"].includes(id),
);

const RANGES = [
  { value: "10m", text: "10 min" },
  { value: "1h", text: "1 h" },
  { value: "24h", text: "24 h" },
] as const;

const DEFAULT_RANGE = "1h";

/** The service or route that has a problem, if there is one. */
function serviceOf({ service, object }: Problem): string[] {
  const name = service ?? (object?.kind?.endsWith("Route") ? object.name : undefined);
  return name ? [`${object?.namespace}/${name}`] : [];
}

/** The tiles, after those in `children`. */
export function TrafficTiles({ children }: { children: ReactNode }) {
  const namespace = useNamespace();
  const totals = useTotals(namespace, DEFAULT_RANGE);
  const { problems } = useProblems();
  const affected = new Set(problems?.flatMap(serviceOf)).size;
  const total = totals.data?.items[0]?.status?.total;
  const { sessions = 0, errors = 0, bytesFromClient = 0, bytesFromEndpoint = 0 } = total?.rates ?? {};
  const within = namespace ? `in ${namespace}` : "in all namespaces";
  return (
    <>
      <Fault error={totals.error} what="Failed to load traffic statistics." />
      <Warnings texts={totals.data?.warnings ?? []} />
      <div className="stats">
        {children}
        <Stat
          label="Problems"
          bad={problems?.some((problem) => problem.severity !== "Info") === true}
          note={problems && problems.length > 0 && affected > 0 ? `in ${counted(affected, "service")}` : undefined}
        >
          {count(problems?.length)}
        </Stat>
        <Stat
          label="Error rate"
          bad={errors > 0}
          note={
            <a href="#/closed?show=errors">
              {errors > 0 && sessions >= errors ? `${share(errors, sessions)} of new sessions` : "recent errors"}
            </a>
          }
        >
          {perSecond(total && errors)}
        </Stat>
        <Stat label="Connection rate" note={within}>
          {perSecond(total && sessions)}
        </Stat>
        <Stat label="Throughput" note={total && `${rate(bytesFromClient)} in, ${rate(bytesFromEndpoint)} out`}>
          {rate(total && bytesFromClient + bytesFromEndpoint)}
        </Stat>
        <Stat label="Active sessions" note={within}>
          {count(total?.activeSessions)}
        </Stat>
      </div>
    </>
  );
}

export function RouteProblems() {
  const { data, error } = useRouteStats(useNamespace(), false);
  const routes = useMemo(() => groupByRoute(data?.items ?? [], busiestAfterProblems), [data]);
  const problems = routes.filter(({ route }) => severity(route) > 0).length;
  // The services with the most bytes or open sessions may have few new ones.
  const leaders = [throughput, activeSessions].map((figure) =>
    routes.reduce((most, one) => (figure(one.route) > figure(most?.route ?? {}) ? one : most), routes[0]),
  );
  const shown = routes.filter(
    (one, index) => leaders.includes(one) || index < Math.min(MAX_ROUTES, Math.max(MIN_ROUTES, problems + BUSIEST)),
  );
  return (
    <Card
      title="Services, problems and busiest first"
      flush
      actions={
        <a href="#/services">
          {shown.length < routes.length ? `all ${count(routes.length)} services` : "all services"}
        </a>
      }
    >
      <Fault error={error} what="Failed to load the routes’ statistics." />
      {data && routes.length === 0 && <NoServices />}
      {shown.length > 0 && <StatsTable label="Services" routes={shown} columns={ROUTE_COLUMNS} />}
    </Card>
  );
}

/** The traffic of one route, or else of the selected namespace. */
export function TrafficCharts({ route }: { route?: TrafficStats }) {
  const [range, setRange] = useState<(typeof RANGES)[number]["value"]>(DEFAULT_RANGE);
  const namespace = useNamespace();
  const fieldSelector = route ? `spec.scope=Route,spec.route=${route.spec?.route}` : totalsSelector(namespace);
  const { data, error } = usePolledList<TrafficStats>(resources.trafficStats, route?.metadata?.namespace ?? namespace, {
    fieldSelector,
    history: range,
  });
  const history = data?.items.find(({ spec }) => spec?.protocol === route?.spec?.protocol)?.status?.history;
  const charts = useMemo(
    () => ({
      errors: chartData(history, ["errors"]),
      sessions: chartData(history, ["sessions"]),
      bytes: chartData(history, ["bytesFromClient", "bytesFromEndpoint"]),
      active: chartData(history, ["activeSessions"]),
    }),
    [history],
  );
  return (
    <Card title="Traffic" actions={<Segments label="Time range" options={RANGES} value={range} onChange={setRange} />}>
      {/* The tiles report a failure of the default range. */}
      {(route || range !== DEFAULT_RANGE) && <Fault error={error} what="Failed to load the history." />}
      <div className="grid-2">
        <Titled title="Error rate">
          <Chart
            label="Error rate"
            data={charts.errors}
            format={perSecond}
            height={130}
            series={[{ label: "errors", colour: 6 }]}
          />
        </Titled>
        <Titled title="Connection rate">
          <Chart
            label="Connection rate"
            data={charts.sessions}
            format={perSecond}
            height={130}
            series={[{ label: "new sessions", colour: 1 }]}
          />
        </Titled>
        <Titled title="Throughput">
          <Chart
            label="Throughput"
            data={charts.bytes}
            binary
            format={rate}
            height={130}
            series={[
              { label: "from clients", colour: 1 },
              { label: "from endpoints", colour: 2 },
            ]}
          />
        </Titled>
        <Titled title="Active sessions">
          <Chart
            label="Active sessions"
            data={charts.active}
            format={count}
            height={130}
            series={[{ label: "sessions", colour: 3 }]}
          />
        </Titled>
      </div>
    </Card>
  );
}

function Titled({ title, children }: { title: string; children: ReactNode }) {
  return (
    <div>
      <h3>{title}</h3>
      {children}
    </div>
  );
}
