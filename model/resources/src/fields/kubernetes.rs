//! Fields of Kubernetes' own kinds.

use super::{Found, Row, applies, ignored, noted, warns};
use crate::resource::Service;

const NO_TOPOLOGY: &str = "has no effect, because every node balances over every endpoint";
const ONLY_STORED: &str = "has no effect; it is only stored";
const NO_APP_PROTOCOL: &str =
    "has no effect; for TLS toward endpoints use a BackendTLSPolicy, and for ALPN a ClientTrafficPolicy";
const NO_NODE_PORTS: &str =
    "has no effect, because there are no node ports; clients connect to a Gateway or a load balancer address";
const NO_FINALIZERS: &str = "has no effect; a delete removes the object at once";
const NO_SCTP: &str = "SCTP is not supported, so that port is not served";

pub(super) const METADATA: &[Row] = &[
    applies("", "name generateName namespace uid resourceVersion labels annotations"),
    applies(
        "managedFields[]",
        "manager operation apiVersion time fieldsType fieldsV1 subresource",
    ),
    noted(
        "",
        "generation creationTimestamp deletionTimestamp deletionGracePeriodSeconds selfLink",
        "Read-only.",
    ),
    ignored("", "finalizers", NO_FINALIZERS),
    warns(
        "",
        "ownerReferences",
        |found| {
            !found.parent["uid"]
                .as_str()
                .is_some_and(|uid| uid.starts_with("generated-"))
        },
        "has no effect; deleting an owner does not delete this object",
    ),
];

pub(super) const NAMESPACE: &[Row] = &[warns(
    "spec",
    "finalizers",
    |found| *found.value != serde_json::json!(["kubernetes"]),
    NO_FINALIZERS,
)];

pub(super) const SERVICE: &[Row] = &[
    applies("spec.ports[]", "name port"),
    warns("spec.ports[]", "protocol", |found| found.value == "SCTP", NO_SCTP),
    ignored("spec.ports[]", "appProtocol", NO_APP_PROTOCOL),
    warns(
        "spec.ports[]",
        "targetPort",
        |found| *found.value != found.parent["port"],
        "has no effect where it differs from port; connections go to the port in the EndpointSlice or Endpoints",
    ),
    ignored("spec.ports[]", "nodePort", NO_NODE_PORTS),
    ignored(
        "spec",
        "selector",
        "selects nothing, because there are no pods; list the endpoints in an EndpointSlice or Endpoints, or use a Backend",
    ),
    warns(
        "spec",
        "clusterIP",
        |found| found.value != "None",
        "has no effect other than None; nothing listens on a cluster IP",
    ),
    warns(
        "spec",
        "clusterIPs",
        |found| found.value[0] != "None",
        "has no effect other than None; nothing listens on a cluster IP",
    ),
    warns(
        "spec",
        "type",
        |found| found.value == "NodePort",
        "NodePort opens no port; use LoadBalancer, or put a Gateway and a route in front of the Service",
    ),
    warns(
        "spec",
        "externalName",
        |found| found.parent["type"] != "ExternalName",
        "has no effect unless type is ExternalName",
    ),
    warns(
        "spec",
        "externalIPs loadBalancerIP ipFamilies ipFamilyPolicy",
        is_not_load_balancer,
        "has no effect unless type is LoadBalancer",
    ),
    noted(
        "spec",
        "loadBalancerSourceRanges",
        "Applies at the Service's own addresses; an invalid entry refuses every client.",
    ),
    warns(
        "spec",
        "loadBalancerClass",
        |found| found.value != Service::LOAD_BALANCER_CLASS,
        "another load balancer's class gets no address; use guideway.dev/load-balancer",
    ),
    applies("spec", "sessionAffinity publishNotReadyAddresses"),
    applies("spec.sessionAffinityConfig.clientIP", "timeoutSeconds"),
    warns(
        "spec",
        "externalTrafficPolicy internalTrafficPolicy",
        |found| found.value == "Local",
        "Local has no effect outside Kubernetes, because every node reaches every endpoint; to pass on the client's address, set \
         preserveClientAddress or proxyProtocol in a BackendTrafficPolicy",
    ),
    ignored(
        "spec",
        "healthCheckNodePort",
        "has no effect; a node's readiness is at /readyz of its API",
    ),
    noted(
        "spec",
        "allocateLoadBalancerNodePorts",
        "No node ports are allocated, whatever its value; true is the default.",
    ),
    ignored("spec", "trafficDistribution", NO_TOPOLOGY),
];

fn is_not_load_balancer(found: &Found<'_>) -> bool {
    found.object["spec"]["type"] != "LoadBalancer"
}

pub(super) const SECRET: &[Row] = &[applies("", "data stringData immutable type")];

pub(super) const CONFIG_MAP: &[Row] = &[applies("", "data binaryData immutable")];

pub(super) const ENDPOINT_SLICE: &[Row] = &[
    warns(
        "",
        "addressType",
        |found| found.value == "FQDN",
        "FQDN endpoints are not resolved; use a Backend with spec.endpoints[].hostname",
    ),
    warns(
        "endpoints[]",
        "addresses",
        |found| found.value.get(1).is_some(),
        "only the first address of an endpoint is used; list each server as its own endpoint",
    ),
    applies("endpoints[].conditions", "ready serving terminating"),
    ignored("endpoints[]", "hostname targetRef", ONLY_STORED),
    ignored("endpoints[]", "nodeName zone hints deprecatedTopology", NO_TOPOLOGY),
];

pub(super) const ENDPOINT_PORT: &[Row] = &[
    applies("", "name port"),
    warns("", "protocol", |found| found.value == "SCTP", NO_SCTP),
    ignored("", "appProtocol", NO_APP_PROTOCOL),
];

pub(super) const ENDPOINT_ADDRESS: &[Row] = &[
    applies("", "ip"),
    ignored("", "hostname targetRef", ONLY_STORED),
    ignored("", "nodeName", NO_TOPOLOGY),
];

pub(super) const ROLE: &[Row] = &[applies(
    "rules[]",
    "verbs apiGroups resources resourceNames nonResourceURLs",
)];

pub(super) const BINDING: &[Row] = &[
    applies("subjects[]", "kind apiGroup name namespace"),
    applies("roleRef", "apiGroup kind name"),
];

pub(super) const RESOURCE_QUOTA: &[Row] = &[noted(
    "",
    "hard",
    "A resource that is not counted, such as `cpu`, gets a warning.",
)];
