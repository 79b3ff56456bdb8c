//! The modes NodePort and DirectReturn: EndpointSlices whose endpoints are the Kubernetes nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use guideway_resources::mirror::{SOURCE_LABEL, has_direct_return, mirrored_uid};
use guideway_resources::resource::{
    AddressType, EndpointConditions, EndpointPort, EndpointSlice, ExternalTrafficPolicy, IpFamily, Service,
    SliceEndpoint, can_be_endpoint,
};
use serde_json::Value;

use crate::remote::{items, text};

const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

const TO_BE_DELETED: &str = "ToBeDeletedByClusterAutoscaler";

/// Maximum endpoints in an EndpointSlice.
const SLICE_ENDPOINTS: usize = 1000;

/// A Kubernetes node.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) name: String,
    /// Internal addresses, then external ones; none if the node is excluded from load balancers.
    addresses: Vec<IpAddr>,
}

impl Node {
    pub(crate) fn read(json: &Value) -> Node {
        let status = &json["status"];
        let is_eligible = is_eligible(json);
        let mut addresses: Vec<IpAddr> = Vec::new();
        for wanted in ["InternalIP", "ExternalIP"] {
            let entries = items(&status["addresses"])
                .iter()
                .filter(|entry| entry["type"] == wanted);
            addresses.extend(entries.filter_map(|entry| text(&entry["address"]).parse::<IpAddr>().ok()));
        }
        addresses.retain(|address| is_eligible && can_be_endpoint(*address));
        Node {
            name: text(&json["metadata"]["name"]).to_owned(),
            addresses,
        }
    }
}

/// The stable node set of Kubernetes' service controller (KEP-3458). It ignores readiness, because a node whose kubelet is silent
/// may still carry traffic.
fn is_eligible(node: &Value) -> bool {
    let meta = &node["metadata"];
    // The label excludes the node unless Go's `strconv.ParseBool` reads it as false.
    let is_included = (meta["labels"][EXCLUDED].as_str())
        .is_none_or(|value| ["0", "f", "F", "false", "False", "FALSE"].contains(&value));
    let is_tainted = items(&node["spec"]["taints"])
        .iter()
        .any(|taint| taint["key"] == TO_BE_DELETED);
    is_included && !is_tainted && meta["deletionTimestamp"].is_null()
}

/// The slices of a Service. No node is ready while no pod serves. With `externalTrafficPolicy: Local`, a node is an endpoint only while `pods` has one on it.
pub(crate) fn slices(source: &str, service: &Service, nodes: &[&Node], pods: &[&EndpointSlice]) -> Vec<EndpointSlice> {
    // DirectReturn keeps a packet's family. Otherwise the primary family is enough, or each node would count twice.
    let families = &service.spec.ip_families;
    let count = if has_direct_return(service) { families.len() } else { 1 };
    let families = (0..count.max(1)).map(|index| families.get(index) != Some(&IpFamily::IPv6));
    families
        .flat_map(|is_ipv4| slices_of_family(source, service, nodes, pods, is_ipv4))
        .collect()
}

fn slices_of_family(
    source: &str,
    service: &Service,
    nodes: &[&Node],
    pods: &[&EndpointSlice],
    is_ipv4: bool,
) -> Vec<EndpointSlice> {
    let spec = &service.spec;
    let ports = spec
        .ports
        .iter()
        .filter(|port| port.node_port != 0 || has_direct_return(service))
        .map(|port| EndpointPort {
            name: port.name.clone(),
            protocol: port.protocol,
            port: Some(port.node_port).filter(|number| *number != 0),
            app_protocol: port.app_protocol.clone(),
        });
    let ports: Vec<EndpointPort> = ports.collect();
    if ports.is_empty() {
        return Vec::new();
    }
    let local = (spec.external_traffic_policy == Some(ExternalTrafficPolicy::Local)).then(|| by_node(pods));
    // kube-proxy falls back to terminating pods that still serve.
    let mut all_pods = pods.iter().flat_map(|slice| &slice.endpoints).map(|pod| pod.conditions);
    let has_pod = all_pods.any(|pod| pod.is_ready() || (pod.terminating == Some(true) && pod.is_serving()));
    let cluster_wide = EndpointConditions {
        ready: (!has_pod).then_some(false),
        serving: (!has_pod).then_some(false),
        ..EndpointConditions::default()
    };
    let endpoints = nodes.iter().filter_map(|node| {
        let address = node.addresses.iter().find(|address| address.is_ipv4() == is_ipv4)?;
        let conditions = match &local {
            Some(local) => *local.get(node.name.as_str())?,
            None => cluster_wide,
        };
        Some(SliceEndpoint {
            addresses: vec![address.to_string()],
            conditions,
            node_name: Some(node.name.clone()),
            ..SliceEndpoint::default()
        })
    });
    let endpoints: Vec<SliceEndpoint> = endpoints.collect();
    let (address_type, family) = if is_ipv4 {
        (AddressType::IPv4, "ipv4")
    } else {
        (AddressType::IPv6, "ipv6")
    };
    let chunks = endpoints.chunks(SLICE_ENDPOINTS).enumerate().map(|(index, endpoints)| {
        let mut slice = EndpointSlice {
            address_type,
            endpoints: endpoints.to_vec(),
            ports: ports.clone(),
            ..EndpointSlice::default()
        };
        let (meta, owner) = (&mut slice.metadata, &service.metadata);
        meta.name = format!("{}-nodeport-{family}-{index}", owner.name);
        meta.namespace.clone_from(&owner.namespace);
        meta.uid = mirrored_uid(source, &format!("{}.{}", meta.namespace, meta.name));
        meta.labels.insert(SOURCE_LABEL.to_owned(), source.to_owned());
        meta.labels
            .insert(EndpointSlice::SERVICE_NAME_LABEL.to_owned(), owner.name.clone());
        slice
    });
    chunks.collect()
}

/// For each node, the conditions of a ready pod, or else of a terminating pod that still serves.
fn by_node<'a>(pods: &[&'a EndpointSlice]) -> BTreeMap<&'a str, EndpointConditions> {
    let mut nodes = BTreeMap::new();
    for &slice in pods {
        for endpoint in &slice.endpoints {
            let Some(node) = endpoint.node_name.as_deref() else {
                continue;
            };
            if endpoint.conditions.is_ready() {
                nodes.insert(node, EndpointConditions::default());
            } else if endpoint.conditions.terminating == Some(true) && endpoint.conditions.is_serving() {
                nodes.entry(node).or_insert(endpoint.conditions);
            }
        }
    }
    nodes
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn selects_the_stable_node_set() {
        let labelled = |value: &str| json!({"metadata": {"labels": {EXCLUDED: value}}});
        for (node, expected) in [
            (
                json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}),
                true,
            ),
            (
                json!({"spec": {"unschedulable": true, "taints": [{"key": "other"}]}}),
                true,
            ),
            (labelled("false"), true),
            (labelled(""), false),
            (labelled("true"), false),
            (json!({"spec": {"taints": [{"key": TO_BE_DELETED}]}}), false),
            (
                json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}),
                false,
            ),
        ] {
            assert_eq!(is_eligible(&node), expected, "{node}");
        }
    }
}
