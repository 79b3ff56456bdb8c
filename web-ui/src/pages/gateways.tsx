// Gateways with their listeners, including those that have no route.
import { resources } from "../api/resources";
import type { Thing, TrafficStats } from "../api/types";
import { NoServices } from "../parts/add-service";
import { Fault, Loading, PageHead, Warnings } from "../parts/basics";
import { Troubles } from "../parts/conditions";
import { Delete, DeleteService } from "../parts/delete";
import { EditLink, EditService } from "../parts/edit-link";
import { Listing } from "../parts/listing";
import { PolicyButtons } from "../parts/policy-buttons";
import { Reasons, ServingBadges } from "../parts/serving";
import { counted } from "../state/format";
import { type Frontend, addressLabel, frontendsOf, protocolLabel, socketsOf } from "../state/listeners";
import { useNamespace } from "../state/objects";
import { ownerOf } from "../state/owner";
import { useRedirects } from "../state/redirects";
import { formatPlace } from "../state/route";
import { useServices } from "../state/services";
import { type Serving, combined, indexStats, listenerKey, routeKey, serving } from "../state/serving";
import { scope } from "../state/shell";
import { useAllStats } from "../state/stats";
import { type GatewayNode, KIND_OF, type ListenerNode, protocolOf } from "../state/topology";

const PAGE_SIZE = 10;

type StatsIndex = Map<string, TrafficStats>;

const listenerText = (one: Frontend): string =>
  [`${one.listener.owner}/${one.listener.name}`, protocolLabel(one.listener), ...socketsOf(one)].join(" ");

export function GatewaysPage() {
  const namespace = useNamespace();
  const { gateways, isPending, error } = useServices();
  const polled = useAllStats(namespace);
  const stats = indexStats(polled.error ? [] : (polled.data?.items ?? []));
  return (
    <>
      <PageHead
        title="Gateways"
        lead="A Gateway’s listeners are the ports that nodes listen on. Several services can share one."
        command={`guideway get gateways,listenersets ${scope(namespace)} -o wide`}
      />
      <Fault error={error} what="Failed to load Gateways." />
      <Fault error={polled.error} what="Failed to load the state of the listeners." />
      <Warnings texts={polled.data?.warnings ?? []} />
      {isPending && <Loading what="Gateways" />}
      {!isPending && !error && gateways.length === 0 && <NoServices />}
      {gateways.length > 0 && (
        <Listing
          items={gateways}
          what="Gateways"
          text={(node) => [node.key, ...frontendsOf([node]).map(listenerText)].join(" ")}
          size={PAGE_SIZE}
          main
        >
          {(shown) => shown.map((node) => <GatewayCard key={node.key} node={node} stats={stats} />)}
        </Listing>
      )}
    </>
  );
}

/** A listener that accepts connections is not green above a route that fails them. */
function stateOf({ owner, name, routes }: ListenerNode, stats: StatsIndex): Serving {
  const own = serving(stats.get(listenerKey(owner, name)));
  if (own.tone !== "good") return own;
  return combined([
    own,
    ...routes.flatMap(({ pool, resource }) =>
      pool ? serving(stats.get(routeKey(pool.spec?.route, protocolOf(resource)))) : [],
    ),
  ]);
}

function GatewayCard({ node, stats }: { node: GatewayNode; stats: StatsIndex }) {
  const { metadata } = node.gateway;
  const of = `Gateway ${node.key}`;
  const owner = ownerOf(node.gateway as Thing);
  return (
    <section className="card" aria-label={of}>
      <header>
        <h2>{node.key}</h2>
        <ServingBadges
          state={combined(node.listeners.map((listener) => stateOf(listener, stats)))}
          conditions={node.conditions}
          of={of}
        />
        <span className="grow" />
        <PolicyButtons forms={["acl", "limits"]} within={node.gateway as Thing} />
        {owner ? (
          <>
            <EditService {...owner} />
            <DeleteService {...owner} />
          </>
        ) : (
          <>
            <EditLink thing={node.gateway as Thing} resource={resources.gateway} />
            <Delete resource={resources.gateway} name={metadata?.name} namespace={metadata?.namespace} />
          </>
        )}
      </header>
      <div className="body stack tight">
        <Troubles conditions={node.conditions} of={of} />
        <Listing items={frontendsOf([node])} what={`listeners of ${node.key}`} text={listenerText} size={PAGE_SIZE}>
          {(shown) =>
            shown.map((frontend) => (
              <Listener
                key={`${frontend.listener.owner}/${frontend.listener.name}`}
                frontend={frontend}
                stats={stats}
              />
            ))
          }
        </Listing>
      </div>
    </section>
  );
}

function Listener({ frontend, stats }: { frontend: Frontend; stats: StatsIndex }) {
  const { listener } = frontend;
  const key = listenerKey(listener.owner, listener.name);
  const of = `Listener ${listener.name}`;
  const redirects = useRedirects()(listener.owner, listener.name) && listener.attached === 0;
  return (
    <>
      <div className="row">
        <strong className="mono" title={socketsOf(frontend).join("\n")}>
          {addressLabel(frontend)}
        </strong>
        <span className="quiet message">
          {protocolLabel(listener)} · {listener.name}
          {listener.set && ` of ListenerSet ${listener.set}`}
        </span>
        <ServingBadges state={stateOf(listener, stats)} conditions={listener.conditions} of={of} />
        <span className="grow" />
        <span>
          <a href={formatPlace(["services"], { search: key })}>{counted(listener.attached, "service")}</a>
          {" · "}
          <a href={formatPlace(["sessions"], { filter: `gateway=${listener.owner} listener=${listener.name}` })}>
            sessions
          </a>
        </span>
      </div>
      <Reasons stats={stats.get(key)} conditions={listener.conditions} of={of} />
      {redirects && <p className="quiet small">It answers each HTTP request with a redirect to HTTPS.</p>}
      {listener.attached === 0 && !redirects && (
        <p className="quiet small">
          No route is attached, so each connection is closed with the reason <code>no_route</code>. Apply a{" "}
          {KIND_OF[listener.protocol] ?? "TCPRoute"} whose <code>parentRefs</code> name this{" "}
          {listener.set ? "ListenerSet" : "Gateway"}.
        </p>
      )}
    </>
  );
}
