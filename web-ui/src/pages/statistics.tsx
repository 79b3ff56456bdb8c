// Statistics of all routes and their endpoints.
import { useMemo, useState } from "react";
import { Card, Empty, Fault, Loading, PageHead, Warnings } from "../parts/basics";
import { COLUMNS, StatsTable } from "../parts/stats-table";
import { counted } from "../state/format";
import { useNamespace } from "../state/objects";
import { replaceQuery, usePlace } from "../state/route";
import { scope } from "../state/shell";
import { useRouteStats } from "../state/stats";
import { groupByRoute, problemsFirst } from "../state/stats-table";

/** Routes that are rendered at first, and that each "Show more" adds. Sorting and search cover all. */
const PAGE_ROUTES = 100;

const SORTABLE = COLUMNS.filter((column) => column.order);

export function StatisticsPage() {
  const namespace = useNamespace();
  const { query } = usePlace();
  const search = query.get("search") ?? "";
  const sorted = SORTABLE.find(({ id }) => id === query.get("sort"));
  const column = sorted?.id ?? "state";
  const order = sorted?.order ?? problemsFirst;
  const reversed = query.has("reversed");
  const [shown, setShown] = useState(PAGE_ROUTES);
  const { data, error, isPending } = useRouteStats(namespace, true);
  const routes = useMemo(() => groupByRoute(data?.items ?? [], (one, other) => (reversed ? order(other, one) : order(one, other)), search), [data, order, reversed, search]);
  const onSort = (sort: string) => replaceQuery({ sort, reversed: sort === column && !reversed ? "1" : undefined });
  return (
    <>
      <PageHead
        title="Statistics"
        lead="Counters of all live nodes since their start. Select a failure count to see the sessions behind it."
        command={`kubectl get trafficstats ${scope(namespace)} --field-selector 'spec.route!='`}
      />
      <div className="row">
        <input className="input grow" type="search" aria-label="Search routes and endpoints" placeholder="Route or endpoint" value={search} onChange={(event) => replaceQuery({ search: event.target.value })} />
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
            <StatsTable label="Statistics" routes={routes.slice(0, shown)} columns={COLUMNS} sorting={{ column, reversed, onSort }} />
          )}
          {routes.length > shown && (
            <div className="more">
              <button type="button" className="button" onClick={() => setShown(shown + PAGE_ROUTES)}>
                Show more ({counted(routes.length - shown, "route")} left)
              </button>
            </div>
          )}
        </Card>
      )}
    </>
  );
}
