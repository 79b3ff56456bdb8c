// All services, problems first.
import type { TrafficStats } from "../api/types";
import { AddService, NoServices } from "../parts/add-service";
import { Card, Fault, Loading, PageHead, Warnings } from "../parts/basics";
import { Spark } from "../parts/chart";
import { Listing } from "../parts/listing";
import { Redirects } from "../parts/redirect";
import { ServingBadges } from "../parts/serving";
import { Table } from "../parts/table";
import { count, percentile, perSecond, withServer } from "../state/format";
import { addressLabel, socketsOf } from "../state/listeners";
import { useNamespace } from "../state/objects";
import { useRedirects } from "../state/redirects";
import { type Service, serviceUrl, useServices } from "../state/services";
import { indexStats, routeKey, serving } from "../state/serving";
import { scope } from "../state/shell";
import { useRouteStats } from "../state/stats";
import { severity } from "../state/stats-table";
import { SURVIVES_NODE_LOSS, routeSurvival } from "../state/survival";
import { protocolOf, routeConditions } from "../state/topology";

const NUMERIC = ["Active", "Rate", "Errors", "Response"];
const NAMES = new Intl.Collator("en", { numeric: true });

interface Entry {
  service: Service;
  stats: TrafficStats | undefined;
}

function searchText({ service: { name, resource, route, frontends, pool }, stats }: Entry): string {
  const listeners = frontends.flatMap((one) => [...socketsOf(one), `${one.listener.owner}/${one.listener.name}`]);
  const endpoints = (pool?.status?.endpoints ?? []).map(withServer);
  const backends = (route.spec?.rules ?? []).flatMap(({ backendRefs = [] }) => backendRefs.map((ref) => ref.name));
  return [
    name,
    resource.kind,
    serving(stats).text,
    ...(route.spec?.hostnames ?? []),
    ...listeners,
    ...backends,
    ...endpoints,
  ].join(" ");
}

export function ServicesPage() {
  const namespace = useNamespace();
  const { gateways, services, isPending, error } = useServices();
  const isRedirect = useRedirects();
  const redirects = gateways.filter(({ key }) => isRedirect(key));
  const polled = useRouteStats(namespace, false);
  // After a failed poll, no badge stays green on stale data.
  const index = indexStats(polled.error ? [] : (polled.data?.items ?? []));
  const entries = services.map((service) => ({
    service,
    stats: index.get(routeKey(service.name, protocolOf(service.resource))),
  }));
  entries.sort(
    (one, other) =>
      severity(other.stats ?? {}) - severity(one.stats ?? {}) || NAMES.compare(one.service.name, other.service.name),
  );
  return (
    <>
      <PageHead
        title="Services"
        lead="Problems first. Search by name, address, server name, Backend or endpoint."
        command={`guideway get tcproutes,udproutes,tlsroutes,backends ${scope(namespace)} -o wide`}
      >
        <AddService />
      </PageHead>
      <Fault error={error} what="Failed to load services." />
      <Fault error={polled.error} what="Failed to load the state of the services." />
      <Warnings texts={polled.data?.warnings ?? []} />
      {isPending && <Loading what="services" />}
      {!isPending && !error && entries.length === 0 && redirects.length === 0 && <NoServices />}
      {!isPending && entries.length > 0 && (
        <Card flush>
          <Listing items={entries} what="services" text={searchText} main>
            {(shown) => (
              <Table
                label="Services"
                headings={["Service", "Address", "State", "Survives", "Trend", ...NUMERIC]}
                numeric={NUMERIC}
              >
                {shown.map((entry) => (
                  <Row key={entry.service.key} {...entry} />
                ))}
              </Table>
            )}
          </Listing>
        </Card>
      )}
      {redirects.length > 0 && <Redirects nodes={redirects} />}
    </>
  );
}

function Row({ service: { name, resource, route, frontends, pool }, stats }: Entry) {
  const conditions = routeConditions(route);
  const survival = routeSurvival(conditions, pool);
  const { total, history } = stats?.status ?? {};
  const [address, ...others] = new Set(frontends.map(addressLabel));
  return (
    <tr>
      <td className="wraps">
        <a href={serviceUrl(name, resource.kind)}>
          <strong>{name}</strong>
        </a>{" "}
        <span className="small quiet">{resource.kind.replace("Route", "")}</span>
      </td>
      <td className="wraps socket">
        {address ? (
          <span className="mono">{address}</span>
        ) : (
          <span className="quiet">{pool ? "in another namespace" : "not attached"}</span>
        )}
        {others.length > 0 && <span className="small quiet"> and {others.length} more</span>}
      </td>
      <td>
        <div className="row tight">
          <ServingBadges
            state={serving(stats)}
            conditions={conditions.filter(({ type }) => type !== SURVIVES_NODE_LOSS)}
            of={name}
          />
        </div>
      </td>
      <td data-label="Survives" title={survival?.message}>
        {survival?.survives === undefined ? "–" : survival.survives ? "yes" : "no"}
      </td>
      <td className="hide-phone">
        <Spark
          values={history?.sessions ?? []}
          errors={history?.errors ?? []}
          width={56}
          label={`New sessions and errors of ${name} in the last 5 minutes`}
        />
      </td>
      <td className="num" data-label="Active">
        {count(total?.activeSessions)}
      </td>
      <td className="num" data-label="Rate">
        {perSecond(total?.rates?.sessions)}
      </td>
      <td className="num" data-label="Errors">
        {count(total?.errors)}
      </td>
      <td className="num" data-label="Response">
        {percentile(total?.responseTime?.p90Microseconds)}
      </td>
    </tr>
  );
}
