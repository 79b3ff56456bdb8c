// One service: its traffic from the address to the endpoints, and the daily changes to it.
import { resources } from "../api/resources";
import type { Rebalance, Thing, TrafficStats } from "../api/types";
import { Bans } from "../parts/bans";
import { Badge, Empty, Fault, Loading, PageHead, Stat, Warnings } from "../parts/basics";
import { Troubles } from "../parts/conditions";
import { Delete, DeleteService } from "../parts/delete";
import { EditLink, EditService } from "../parts/edit-link";
import { PolicyButtons } from "../parts/policy-buttons";
import { RebalanceButton, RebalancePanel, lastRebalance } from "../parts/rebalance";
import { RedirectDetails } from "../parts/redirect";
import { ServiceBackends } from "../parts/service-backends";
import { ServiceClients } from "../parts/service-clients";
import { ServiceDiagram } from "../parts/service-diagram";
import { ServiceEndpoints } from "../parts/service-endpoints";
import { Reasons, ServingBadges } from "../parts/serving";
import { SettingsInForce } from "../parts/settings-in-force";
import { SurvivalBadge, SurvivalReason } from "../parts/survival";
import { TrafficCharts } from "../parts/traffic";
import { refsOf } from "../state/canary";
import { count, percentile, perSecond, rate } from "../state/format";
import { chooseNamespace, useNamespace, useObjects } from "../state/objects";
import { isPartOf, ownerOf } from "../state/owner";
import type { Target } from "../state/policy-targets";
import { useRedirects } from "../state/redirects";
import { formatPlace } from "../state/route";
import { useServiceTraffic } from "../state/service-traffic";
import { type Service, sessionFilterOf, useServices } from "../state/services";
import { serving } from "../state/serving";
import { onObject, within, word } from "../state/shell";
import { sessionsBehind, throughput } from "../state/stats-table";
import { SURVIVES_NODE_LOSS, routeSurvival } from "../state/survival";
import { originOf, routeConditions } from "../state/topology";

/** Listeners whose failed conditions are shown; the Gateways page has all. */
const MAX_LISTENERS = 8;

/** The `kind` ExposedService stands for a route of that service. Without a route of another `kind`, it shows any route of that name. */
export function ServicePage({ namespace, name, kind }: { namespace: string; name: string; kind: string | undefined }) {
  const selected = useNamespace();
  const { gateways, services, isPending, error } = useServices();
  const redirects = useRedirects();
  const named = services.filter((service) => service.name === `${namespace}/${name}`);
  // The routes of a service with several ports may all have a port in their names.
  const isPart = ({ route }: Service) => isPartOf(route, { namespace, name });
  const part = named.find(isPart) ?? services.find(isPart);
  const ofKind = named.find(({ resource }) => resource.kind === kind);
  const service = kind === resources.exposedService.kind ? part : (ofKind ?? named[0] ?? part);
  if (isPending) return <Loading what="the service" />;
  const redirect = gateways.find(({ key }) => key === `${namespace}/${name}` && redirects(key));
  if (redirect && !service) return <RedirectDetails node={redirect} />;
  const isElsewhere = selected !== namespace && (selected !== undefined || error !== undefined);
  return (
    <>
      {!service && <PageHead title={`${namespace}/${name}`} />}
      <Fault error={error} what="Failed to load the service." />
      {service ? (
        <Details key={service.key} service={service} others={services.filter((other) => other !== service)} />
      ) : (
        <Empty title={`No such service${selected ? ` in the namespace ${selected}` : ""}`}>
          {isElsewhere ? (
            <button type="button" className="button" onClick={() => chooseNamespace(namespace)}>
              Select the namespace {namespace}
            </button>
          ) : (
            <a href="#/services">See all services</a>
          )}
        </Empty>
      )}
    </>
  );
}

function Details({ service, others }: { service: Service; others: Service[] }) {
  const { route, resource, pool, frontends } = service;
  const { name = "", namespace } = route.metadata ?? {};
  const exposed = ownerOf(route)?.name;
  const traffic = useServiceTraffic(service);
  const rebalance = lastRebalance(useObjects<Rebalance>(resources.rebalance).items, resource, route);
  const of = `${resource.kind} ${service.name}`;
  const conditions = routeConditions(route).filter(({ type }) => type !== SURVIVES_NODE_LOSS);
  const survival = routeSurvival(routeConditions(route), pool);
  const gateways = [...new Set(frontends.map(({ gateway }) => gateway))];
  const isOwn = (gateway: (typeof gateways)[number]) =>
    others.every((other) => other.frontends.every((frontend) => frontend.gateway !== gateway));
  // The Gateway of an exposed service belongs to all of its ports.
  const isOwnListener = ({ sectionName }: Target) =>
    Boolean(exposed) || gateways.every(isOwn) || frontends.some(({ listener }) => listener.name === sectionName);
  const inUse = refsOf(route).filter(({ weight }) => weight !== 0);
  const takesTraffic = (target: Target) => inUse.some((ref) => ref.name === target.name && ref.kind === target.kind);
  const backends = refsOf(route).filter((ref) => ref.kind === "Backend" && (ref.namespace ?? namespace) === namespace);
  const isOwnBackend = (backend: string) =>
    others.every((other) =>
      refsOf(other.route).every(
        (ref) => originOf(ref, other.route.metadata?.namespace ?? "") !== `Backend/${namespace}/${backend}`,
      ),
    );
  const rest = [
    ...gateways.map((one) => ({
      resource: resources.gateway,
      name: one.gateway.metadata?.name ?? "",
      namespace: one.gateway.metadata?.namespace,
      isShared:
        !isOwn(one) ||
        ownerOf(one.gateway as Thing) !== undefined ||
        one.listeners.some(({ attached, routes }) => attached > routes.length),
    })),
    ...[...new Set(backends.map((ref) => ref.name))].map((backend) => ({
      resource: resources.backend,
      name: backend,
      namespace,
      isShared: !isOwnBackend(backend),
    })),
  ];
  return (
    <article className="stack" aria-label={of}>
      <PageHead
        title={service.name}
        command={`${onObject("get", exposed ? resources.exposedService.plural : resource.plural, exposed ?? name, namespace, "-o yaml")}\nguideway stats${within(namespace)} --route ${word(service.name)}`}
      />
      <header className="row">
        <Badge>{resource.kind}</Badge>
        <ServingBadges state={serving(traffic.stats)} conditions={conditions} of={of} />
        <SurvivalBadge survival={survival} />
        {route.spec?.hostnames && <span className="quiet message">{route.spec.hostnames.join(", ")}</span>}
        <span className="grow" />
        <div className="row tight">
          <PolicyButtons forms={["health", "standby", "forwarding"]} within={route} preferred={takesTraffic} />
          {gateways.length === 1 && (
            <PolicyButtons forms={["acl", "limits"]} within={gateways[0]?.gateway as Thing} preferred={isOwnListener} />
          )}
          {exposed && namespace ? (
            <>
              <EditService name={exposed} namespace={namespace} />
              <DeleteService name={exposed} namespace={namespace} />
            </>
          ) : (
            <>
              <EditLink thing={route} resource={resource} />
              <Delete resource={resource} name={name} namespace={namespace} related={rest} />
            </>
          )}
        </div>
      </header>
      <Fault error={traffic.error} what="Failed to load the service’s traffic." />
      <Warnings texts={traffic.warnings} />
      {frontends.slice(0, MAX_LISTENERS).map(({ listener }) => (
        <Troubles
          key={`${listener.owner}/${listener.name}`}
          conditions={listener.conditions}
          of={`Listener ${listener.name} of ${listener.owner}`}
        />
      ))}
      <Reasons stats={traffic.stats} conditions={conditions} of={of} />
      <SurvivalReason survival={survival} />
      {!pool && (
        <div className="said">
          No listener serves this route. Check that its parentRefs name an existing Gateway or ListenerSet, and a
          listener that accepts it.
        </div>
      )}
      <Tiles service={service} stats={traffic.stats} active={traffic.active({})} />
      {pool && <ServiceDiagram service={service} traffic={traffic} />}
      {pool && (
        <ServiceEndpoints service={service} traffic={traffic}>
          {resource !== resources.udpRoute && traffic.endpoints.length > 1 && (
            <RebalanceButton route={route} resource={resource} last={rebalance} />
          )}
        </ServiceEndpoints>
      )}
      {rebalance && <RebalancePanel rebalance={rebalance} route={service.name} />}
      <ServiceBackends service={service} />
      <SettingsInForce target={{ kind: resource.kind, namespace, name }} />
      {traffic.stats && <TrafficCharts route={traffic.stats} />}
      <div className="grid-2 start">
        <ServiceClients service={service} />
        <Bans
          gateways={[
            ...new Set((pool?.spec?.listeners ?? []).map((one) => `${one.namespace}/${one.gateway}`)),
            ...gateways.map(({ key }) => key),
          ]}
        />
      </div>
    </article>
  );
}

function Tiles({ service, stats, active }: { service: Service; stats: TrafficStats | undefined; active: string }) {
  const total = stats?.status?.total;
  return (
    <div className="stats">
      <Stat
        label="Active sessions"
        note={<a href={formatPlace(["sessions"], { filter: sessionFilterOf(service) })}>view sessions</a>}
      >
        {active}
      </Stat>
      <Stat label="Connection rate" note={total && `${count(total.sessions)} in total`}>
        {perSecond(total?.rates?.sessions)}
      </Stat>
      <Stat label="Throughput" note="both directions">
        {rate(stats && throughput(stats))}
      </Stat>
      <Stat
        label="Error rate"
        bad={Boolean(total?.rates?.errors)}
        note={
          stats && (
            <a href={formatPlace(["closed"], sessionsBehind(stats, "errors"))}>{count(total?.errors)} in total</a>
          )
        }
      >
        {perSecond(total?.rates?.errors)}
      </Stat>
      {stats && Boolean(total?.denials) && (
        <Stat
          label="Denied"
          note={<a href={formatPlace(["closed"], sessionsBehind(stats, "denied"))}>by an ACL, a ban or a limit</a>}
        >
          {count(total?.denials)}
        </Stat>
      )}
      <Stat label="Response time" note="90th percentile">
        {percentile(total?.responseTime?.p90Microseconds)}
      </Stat>
    </div>
  );
}
