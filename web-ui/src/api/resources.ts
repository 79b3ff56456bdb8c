// Which resources there are for the dashboard, and where.
import { ask } from "./http";
import type { Thing } from "./types";

export interface Resource {
  kind: string;
  group: string;
  version: string;
  plural: string;
  namespaced: boolean;
}

const own = (kind: string, plural: string, namespaced = true): Resource => ({
  kind,
  group: "guideway.dev",
  version: "v1alpha1",
  plural,
  namespaced,
});
const standard = (kind: string, plural: string, namespaced = true): Resource => ({
  kind,
  group: "gateway.networking.k8s.io",
  version: "v1",
  plural,
  namespaced,
});
const core = (kind: string, plural: string, namespaced = true): Resource => ({ kind, group: "", version: "v1", plural, namespaced });
const rbac = (kind: string, plural: string, namespaced = true): Resource => ({
  kind,
  group: "rbac.authorization.k8s.io",
  version: "v1",
  plural,
  namespaced,
});

export const resources = {
  node: own("Node", "nodes", false),
  session: own("Session", "sessions"),
  sessionGroup: own("SessionGroup", "sessiongroups"),
  closedSession: own("ClosedSession", "closedsessions"),
  trafficStats: own("TrafficStats", "trafficstats"),
  certificate: own("Certificate", "certificates"),
  pool: own("Pool", "pools"),
  poolReview: own("PoolReview", "poolreviews"),
  routeReview: own("RouteReview", "routereviews"),
  changeSet: own("ChangeSet", "changesets"),
  exposedService: own("ExposedService", "exposedservices"),
  effectivePolicy: own("EffectivePolicy", "effectivepolicies"),
  problem: own("Problem", "problems"),
  server: own("Server", "servers"),
  revision: own("Revision", "revisions", false),
  rollback: own("Rollback", "rollbacks", false),
  rolloutReview: own("RolloutReview", "rolloutreviews", false),
  confirmation: own("Confirmation", "confirmations", false),
  pin: own("Pin", "pins"),
  endpointHealth: own("EndpointHealth", "endpointhealths"),
  auditRecord: own("AuditRecord", "auditrecords", false),
  drain: own("Drain", "drains", false),
  ban: own("Ban", "bans", false),
  switchover: own("Switchover", "switchovers"),
  rebalance: own("Rebalance", "rebalances"),
  addressPool: own("IPAddressPool", "ipaddresspools", false),
  kubernetesSource: own("KubernetesSource", "kubernetessources", false),
  floatingAddress: own("FloatingAddress", "floatingaddresses", false),
  backend: own("Backend", "backends"),
  backendTrafficPolicy: own("BackendTrafficPolicy", "backendtrafficpolicies"),
  clientTrafficPolicy: own("ClientTrafficPolicy", "clienttrafficpolicies"),
  exposurePolicy: own("ExposurePolicy", "exposurepolicies"),
  gatewayClass: standard("GatewayClass", "gatewayclasses", false),
  gateway: standard("Gateway", "gateways"),
  listenerSet: standard("ListenerSet", "listenersets"),
  tcpRoute: standard("TCPRoute", "tcproutes"),
  udpRoute: standard("UDPRoute", "udproutes"),
  tlsRoute: standard("TLSRoute", "tlsroutes"),
  referenceGrant: standard("ReferenceGrant", "referencegrants"),
  backendTlsPolicy: standard("BackendTLSPolicy", "backendtlspolicies"),
  service: core("Service", "services"),
  secret: core("Secret", "secrets"),
  configMap: core("ConfigMap", "configmaps"),
  namespace: core("Namespace", "namespaces", false),
  event: core("Event", "events"),
  endpointSlice: { kind: "EndpointSlice", group: "discovery.k8s.io", version: "v1", plural: "endpointslices", namespaced: true },
  role: rbac("Role", "roles"),
  roleBinding: rbac("RoleBinding", "rolebindings"),
  clusterRole: rbac("ClusterRole", "clusterroles", false),
  clusterRoleBinding: rbac("ClusterRoleBinding", "clusterrolebindings", false),
} as const satisfies Record<string, Resource>;

export const apiVersion = (resource: Resource): string =>
  resource.group === "" ? resource.version : `${resource.group}/${resource.version}`;

/** What kubectl takes for the resource: the standard's plural where no other group has it. */
export const kubectlName = (resource: Resource): string => (resource.kind === "Node" ? "nodes.guideway.dev" : resource.plural);

/** The path of a collection; without a namespace that of all namespaces. */
export function collection(resource: Resource, namespace?: string): string {
  const root = resource.group === "" ? "/api" : `/apis/${resource.group}`;
  const place = resource.namespaced && namespace ? `/namespaces/${encodeURIComponent(namespace)}` : "";
  return `${root}/${resource.version}${place}/${resource.plural}`;
}

export function path(resource: Resource, name: string, namespace?: string): string {
  return `${collection(resource, namespace)}/${encodeURIComponent(name)}`;
}

interface Discovery {
  items: { metadata?: { name?: string }; versions: { version: string; resources: { resource: string; responseKind: { kind: string }; scope: string; verbs: string[] }[] }[] }[];
}

/** The kinds that can be applied. Until the API has named them, it is left to refuse the others. */
let writable: Resource[] = Object.values(resources);

/** Asks the API which kinds can be applied. */
export async function discover(): Promise<Resource[]> {
  const headers = { Accept: "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList" };
  const groups = (await Promise.all(["/api", "/apis"].map((root) => ask<Discovery>(root, { headers })))).flatMap(({ body }) => body.items);
  writable = groups.flatMap(({ metadata, versions }) =>
    versions.flatMap(({ version, resources: served }) =>
      served.filter(({ verbs }) => verbs.includes("patch")).map(({ resource, responseKind, scope }) => ({ kind: responseKind.kind, group: metadata?.name ?? "", version, plural: resource, namespaced: scope === "Namespaced" })),
    ),
  );
  return writable;
}

/** The resource of a manifest; undefined if it is none that can be applied. */
export function resourceOf(manifest: Thing): Resource | undefined {
  const ofKind = writable.filter((one) => one.kind === manifest.kind);
  return ofKind.find((one) => apiVersion(one) === manifest.apiVersion) ?? ofKind.find((one) => String(manifest.apiVersion ?? "").split("/")[0] === apiVersion(one).split("/")[0]);
}
