// Statistics of all routes and their endpoints.
import { useMemo } from "react";
import { Card, Empty, Fault, Loading, PageHead, Segments, Warnings } from "../parts/basics";
import { Listing } from "../parts/listing";
import { COLUMNS, StatsTable } from "../parts/stats-table";
import { useNamespace } from "../state/objects";
import { replaceQuery, usePlace } from "../state/route";
import { within } from "../state/shell";
import { useRouteStats } from "../state/stats";
import { type RouteStats, groupByRoute, problemsFirst } from "../state/stats-table";

const PAGE_ROUTES = 20;
/** A route with more endpoints is repeated above each further part of them. */
const ENDPOINTS_PER_PART = 10;

function inParts({ route, endpoints }: RouteStats): RouteStats[] {
  const length = Math.max(1, Math.ceil(endpoints.length / ENDPOINTS_PER_PART));
  return Array.from({ length }, (_, part) => ({
    route,
    endpoints: endpoints.slice(part * ENDPOINTS_PER_PART, (part + 1) * ENDPOINTS_PER_PART),
  }));
}

const SORTABLE = COLUMNS.filter((column) => column.order);

/** All columns together do not fit a laptop's screen. */
const VIEWS = [
  { value: "", text: "counters" },
  { value: "latency", text: "latency" },
] as const;
const IN_BOTH_VIEWS = ["name", "state", "trend", "active", "rate"];
const LATENCY = ["response", "rtt", "retransmits", "clientRtt", "p50", "p99"];

export function StatisticsPage() {
  const namespace = useNamespace();
  const { query } = usePlace();
  const search = query.get("search") ?? "";
  const sorted = SORTABLE.find(({ id }) => id === query.get("sort"));
  const column = sorted?.id ?? "state";
  const order = sorted?.order ?? problemsFirst;
  // The sorted column is always visible.
  const isLatency = IN_BOTH_VIEWS.includes(column) ? query.get("view") === "latency" : LATENCY.includes(column);
  const columns = COLUMNS.filter(({ id }) => IN_BOTH_VIEWS.includes(id) || LATENCY.includes(id) === isLatency);
  const reversed = query.has("reversed");
  const { data, error, isPending } = useRouteStats(namespace, true);
  const routes = useMemo(
    () => groupByRoute(data?.items ?? [], (one, other) => (reversed ? order(other, one) : order(one, other)), search),
    [data, order, reversed, search],
  );
  const onSort = (sort: string) =>
    replaceQuery({
      sort,
      view: isLatency ? "latency" : undefined,
      page: undefined,
      reversed: sort === column && !reversed ? "1" : undefined,
    });
  return (
    <>
      <PageHead
        title="Statistics"
        lead="Counters of all live nodes since their start. Select a failure count to see the sessions behind it."
        command={`guideway stats${within(namespace)} -o wide`}
      >
        <Segments
          label="Columns"
          options={VIEWS}
          value={isLatency ? "latency" : ""}
          onChange={(view) => replaceQuery({ view, sort: undefined, reversed: undefined })}
        />
      </PageHead>
      <div className="row">
        <input
          className="input grow"
          type="search"
          aria-label="Search routes and endpoints"
          placeholder="Route or endpoint"
          value={search}
          onChange={(event) => replaceQuery({ search: event.target.value, page: undefined })}
        />
        <select className="input" aria-label="Sort by" value={column} onChange={(event) => onSort(event.target.value)}>
          {SORTABLE.map(({ id, title }) => (
            <option key={id} value={id}>
              Sort by {title.toLowerCase()}
            </option>
          ))}
        </select>
      </div>
      <Fault error={error} what="Failed to load statistics." />
      <Warnings texts={data?.warnings ?? []} />
      {isPending && <Loading what="statistics" />}
      {data && (
        <Card flush>
          {routes.length === 0 ? (
            <Empty title={search ? "No matching routes" : "No routes"} />
          ) : (
            <Listing items={routes.flatMap(inParts)} what="routes" size={PAGE_ROUTES} main>
              {(shown) => (
                <StatsTable
                  label="Statistics"
                  routes={shown}
                  columns={columns}
                  sorting={{ column, reversed, onSort }}
                />
              )}
            </Listing>
          )}
        </Card>
      )}
    </>
  );
}
