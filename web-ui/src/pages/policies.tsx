// The policies of each kind, with their targets, settings and conditions.
import { type Resource, resources } from "../api/resources";
import type { Condition, Thing } from "../api/types";
import { Badge, Card, Fault, Loading, PageHead } from "../parts/basics";
import { Conditions, troubles } from "../parts/conditions";
import { Delete } from "../parts/delete";
import { EditLink } from "../parts/edit-link";
import { Listing } from "../parts/listing";
import { Message } from "../parts/message";
import { PolicyButtons } from "../parts/policy-buttons";
import { useNamespace, useObjects } from "../state/objects";
import { ownerOf } from "../state/owner";
import { serviceUrl } from "../state/services";
import { settings } from "../state/settings";
import { scope } from "../state/shell";

/** What the four kinds have in common. An ExposurePolicy has neither targets nor a status. */
interface Policy extends Thing {
  spec?: { targetRefs?: { kind: string; name: string; sectionName?: string }[] };
  status?: { ancestors?: { conditions: Condition[] }[] };
}

const KINDS = [
  { resource: resources.clientTrafficPolicy, purpose: "ACLs, limits and timeouts toward clients" },
  { resource: resources.backendTrafficPolicy, purpose: "balancing, forwarding and timeouts toward endpoints" },
  { resource: resources.backendTlsPolicy, purpose: "TLS to endpoints" },
  { resource: resources.exposurePolicy, purpose: "ports, addresses and hostnames that a namespace may use" },
];

/** Lines of settings that are visible without expanding. */
const VISIBLE_SETTINGS = 6;

const PAGE_SIZE = 10;

const searchText = ({ metadata, spec }: Policy): string =>
  `${metadata?.namespace}/${metadata?.name} ${JSON.stringify(spec)}`;

export function PoliciesPage() {
  const plurals = KINDS.map(({ resource }) => resource.plural).join(",");
  return (
    <>
      <PageHead
        title="Policies"
        lead="The forms cover common settings; Apply YAML covers all. Health checks and standby endpoints can also be part of a Backend, which is not listed here."
        command={`guideway get ${plurals} ${scope(useNamespace())}`}
      >
        <PolicyButtons forms={["health", "limits", "acl", "forwarding", "standby"]} />
      </PageHead>
      {KINDS.map(({ resource, purpose }) => (
        <Policies key={resource.kind} resource={resource} purpose={purpose} />
      ))}
    </>
  );
}

function Policies({ resource, purpose }: { resource: Resource; purpose: string }) {
  const { items, state, error } = useObjects<Policy>(resource);
  return (
    <Card title={resource.kind} actions={<span className="small quiet hide-phone">{purpose}</span>} flush>
      <Fault error={error} what={`Failed to list ${resource.plural}.`} />
      {state === "loading" && !error && <Loading what={resource.plural} />}
      {state === "live" && items.length === 0 && <p className="none quiet">None.</p>}
      {items.length > 0 && (
        <Listing items={items} what={resource.plural} text={searchText} size={PAGE_SIZE}>
          {(shown) => (
            <div className="table-box">
              <table className="table cards policies" aria-label={resource.kind}>
                <thead>
                  <tr>
                    <th>Name</th>
                    <th>State</th>
                    <th>Applies to</th>
                    <th>Settings</th>
                    <th>
                      <span className="hidden-text">Actions</span>
                    </th>
                  </tr>
                </thead>
                <tbody>
                  {shown.map((policy) => (
                    <Row key={policy.metadata?.uid} policy={policy} resource={resource} />
                  ))}
                </tbody>
              </table>
            </div>
          )}
        </Listing>
      )}
    </Card>
  );
}

function Row({ policy, resource }: { policy: Policy; resource: Resource }) {
  const { name, namespace } = policy.metadata ?? {};
  const { targetRefs, ...spec } = policy.spec ?? {};
  const owner = ownerOf(policy);
  const lines = settings(spec).map((line) => <div key={line}>{line}</div>);
  return (
    <tr>
      <td>
        <strong>
          {namespace}/{name}
        </strong>
        {owner && (
          <div className="small">
            <a href={serviceUrl(`${owner.namespace}/${owner.name}`, resources.exposedService.kind)}>
              part of the service {owner.name}
            </a>
          </div>
        )}
      </td>
      <td>{targetRefs ? <State policy={policy} /> : <Badge tone="good">enforced</Badge>}</td>
      <td data-label="Applies to">
        {targetRefs
          ?.map((target) => `${target.kind} ${target.name}${target.sectionName ? `/${target.sectionName}` : ""}`)
          .join(", ") ?? `Namespace ${namespace}`}
      </td>
      <td className="mono message wide">
        {lines.slice(0, VISIBLE_SETTINGS)}
        {lines.length > VISIBLE_SETTINGS && (
          <details>
            <summary>{lines.length - VISIBLE_SETTINGS} more</summary>
            {lines.slice(VISIBLE_SETTINGS)}
          </details>
        )}
      </td>
      <td className="num">
        <EditLink thing={policy} resource={resource} />
        {!owner && <Delete resource={resource} name={name} namespace={namespace} />}
      </td>
    </tr>
  );
}

function State({ policy }: { policy: Policy }) {
  const conditions = (policy.status?.ancestors ?? []).flatMap((ancestor) => ancestor.conditions);
  if (conditions.length === 0) return <Badge tone="warn">not attached</Badge>;
  // Several ancestors often report the same problem.
  const problems = new Map(troubles(conditions).map((problem) => [`${problem.type} ${problem.message}`, problem]));
  if (problems.size === 0) return <Badge tone="good">accepted</Badge>;
  return [...problems].map(([key, problem]) => (
    <div key={key}>
      <Conditions conditions={[problem]} of={policy.metadata?.name ?? ""} />
      <div className="small message">
        <Message text={problem.message} />
      </div>
    </div>
  ));
}
