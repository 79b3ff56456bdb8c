// A service's Backends: their weights, canaries and writers.
import { useState } from "react";
import { resources } from "../api/resources";
import type { Backend } from "../api/types";
import { type BackendRef, refsOf, withRefs } from "../state/canary";
import { share } from "../state/format";
import { useObjects } from "../state/objects";
import { ownerOf } from "../state/owner";
import { useMay } from "../state/rights";
import type { Service } from "../state/services";
import { originOf } from "../state/topology";
import { AddServer } from "./add-server";
import { Badge, Card } from "./basics";
import { AddCanary } from "./canary";
import { EditDialog } from "./edit-dialog";
import { EditLink } from "./edit-link";
import { Endpoint } from "./endpoint";
import { EndpointWeights } from "./endpoint-weights";
import { RemoveServer } from "./remove-server";
import { SwitchoverButton } from "./switchover";
import { Table } from "./table";
import { WeightsDialog } from "./weights";
import { vacancy } from "./writers";

/** A rule has at most 16 backendRefs, so the table needs no pages. */
export function ServiceBackends({ service }: { service: Service }) {
  const namespace = service.route.metadata?.namespace ?? "";
  const [isWeighting, setWeighting] = useState(false);
  const mayChange = useMay("patch", service.resource, namespace);
  const all = useObjects<Backend>(resources.backend).items;
  const refs = refsOf(service.route);
  const backends = refs.map((ref) =>
    all.find(({ metadata }) => `Backend/${metadata.namespace}/${metadata.name}` === originOf(ref, namespace)),
  );
  // A canary joins the first Backend that takes traffic.
  const serving = backends.find((backend, index) => backend && refs[index]?.weight !== 0);
  const actions = (
    <>
      {mayChange && refs.length > 1 && (
        <button
          type="button"
          className="button tiny"
          onClick={() => setWeighting(true)}
          aria-label={`Weights of ${service.name}`}
        >
          Weights…
        </button>
      )}
      {serving && !serving.spec.singleWriter && <AddCanary name={service.name} backend={serving} />}
    </>
  );
  return (
    <Card title="Backends" actions={actions} flush>
      <Table label="Backends" headings={["Backend", "Weight", "Share", ""]} numeric={["Weight", "Share"]}>
        {refs.map((ref, index) => (
          <Row
            key={`${originOf(ref, namespace)} ${ref.port}`}
            service={service}
            backendRef={ref}
            backend={backends[index]}
            mayChange={mayChange === true}
          />
        ))}
      </Table>
      {isWeighting && <WeightsDialog node={service} onClose={() => setWeighting(false)} />}
    </Card>
  );
}

function Row({
  service,
  backendRef: ref,
  backend,
  mayChange,
}: {
  service: Service;
  backendRef: BackendRef;
  backend: Backend | undefined;
  mayChange: boolean;
}) {
  // The route as it was when the dialog opened, so that a concurrent change is a conflict.
  const [removal, setRemoval] = useState<{ route: Service["route"]; ref: BackendRef }>();
  const refs = refsOf(service.route);
  const total = refs.reduce((sum, { weight = 1 }) => sum + weight, 0);
  const { weight = 1, kind = "Service", name, namespace = service.route.metadata?.namespace } = ref;
  const isPart = backend !== undefined && ownerOf(backend) !== undefined;
  // If a service has a route for each port, its Backend has each server once for each.
  const endpoints = backend?.spec.endpoints.filter(({ port }) => !isPart || !ref.port || port === ref.port) ?? [];
  const writer = backend?.status?.writer;
  return (
    <tr>
      <td className="wraps">
        <strong>{name}</strong> {kind !== "Backend" && <span className="small quiet">{kind}</span>}
        {writer && (
          <Badge tone={writer.endpoint ? "accent" : "bad"}>
            {writer.endpoint ? (
              <>
                writer <Endpoint address={writer.endpoint} route={service.name} />
              </>
            ) : (
              `no writer: ${vacancy(writer)}`
            )}
          </Badge>
        )}
      </td>
      <td className="num" data-label="Weight">
        {weight}
      </td>
      <td className="num" data-label="Share">
        {share(weight, total)}
      </td>
      <td className="wide">
        <div className="row tight end">
          {backend && <AddServer backend={backend} />}
          {backend && <RemoveServer backend={backend} hasSeveral={endpoints.length > 1} />}
          {backend && writer && <SwitchoverButton backend={backend} />}
          {backend && !writer && endpoints.length > 1 && <EndpointWeights backend={backend} />}
          {mayChange && weight === 0 && refs.length > 1 && (
            <button
              type="button"
              className="button tiny"
              onClick={() => setRemoval({ route: service.route, ref })}
              aria-label={`Remove ${name}`}
            >
              Remove…
            </button>
          )}
          {!isPart && (
            <EditLink
              thing={{ metadata: { name, ...(namespace && { namespace }) } }}
              resource={kind === "Backend" ? resources.backend : resources.service}
            />
          )}
        </div>
        {removal && (
          <EditDialog
            title={`Remove ${name} from ${service.name}`}
            verb="Remove"
            done={`${name} removed from ${service.name}`}
            edit={{
              resource: service.resource,
              object: removal.route,
              spec: withRefs(
                removal.route,
                refsOf(removal.route).filter((other) => other !== removal.ref),
              ),
            }}
            onClose={() => setRemoval(undefined)}
          >
            <p className="quiet">The route stops referring to this {kind}, which is not deleted.</p>
          </EditDialog>
        )}
      </td>
    </tr>
  );
}
