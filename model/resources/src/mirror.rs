//! Objects that are mirrored from a KubernetesSource: how they are marked, and the command that writes them.
//!
//! The uid says which source an object is from, because users can neither choose nor change it. The label repeats it for selectors.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::generated::generator;
use crate::kind::Kind;
use crate::meta::{ObjectMeta, Uid};
use crate::object::{Object, ObjectKey};
use crate::resource::{
    ActiveHealthCheck, ActiveHealthCheckType, HealthCheck, HealthCheckOverrides, HttpActiveHealthCheck,
    KubernetesSourceStatus, Service,
};

/// The label of mirrored objects; its value is the name of the source.
pub const SOURCE_LABEL: &str = "guideway.dev/kubernetes-source";

/// The annotation with the addresses, separated by commas, that a Gateway or Service had in its status when it was first mirrored.
/// Allocation prefers them.
pub const PREVIOUS_ADDRESSES: &str = "guideway.dev/previous-addresses";

/// The annotation of a Service of type LoadBalancer whose source has `endpoints: DirectReturn`. Only the mirror sets it.
pub const DIRECT_RETURN: &str = "guideway.dev/direct-return";

/// The kinds that are mirrored, in the order in which they are written: a listener opens after its policies and certificates exist.
pub const MIRRORED_KINDS: [Kind; 13] = [
    Kind::Secret,
    Kind::ConfigMap,
    Kind::ReferenceGrant,
    Kind::BackendTlsPolicy,
    Kind::ClientTrafficPolicy,
    Kind::BackendTrafficPolicy,
    Kind::EndpointSlice,
    Kind::Service,
    Kind::Gateway,
    Kind::ListenerSet,
    Kind::TcpRoute,
    Kind::UdpRoute,
    Kind::TlsRoute,
];

/// Why a reference to an existing object does not resolve.
pub const OTHER_SOURCE: &str =
    "it is from another source, and references resolve only among local objects or within one KubernetesSource";

const UID_PREFIX: &str = "kubernetes/";

/// Changes to the objects of one source. Each `put` succeeds or is refused by itself; the outcome has one entry for each.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mirror {
    /// Name of the KubernetesSource.
    pub source: String,
    /// Its uid.
    pub uid: Uid,
    /// Raft term of the writer. The command is refused if a later term has written.
    pub term: u64,
    /// A higher term that the writer found when it became leader. Only a restored backup has one, and it does not count.
    pub restored_term: Option<u64>,
    /// Objects to create or replace, each with a uid from [`mirrored_uid`].
    pub put: Vec<Object>,
    /// Objects to delete. Keys that are not this source's are skipped.
    pub delete: Vec<ObjectKey>,
    /// The source's new status.
    pub status: Option<KubernetesSourceStatus>,
}

/// The uid of the copy of an object that has the uid `remote` in Kubernetes.
pub fn mirrored_uid(source: &str, remote: &str) -> Uid {
    Uid(format!("{UID_PREFIX}{source}/{remote}"))
}

/// The first 16 addresses in [`PREVIOUS_ADDRESSES`].
pub fn previous_addresses(meta: &ObjectMeta) -> impl Iterator<Item = IpAddr> {
    let entries = meta
        .annotations
        .get(PREVIOUS_ADDRESSES)
        .into_iter()
        .flat_map(|text| text.split(','));
    entries.take(16).filter_map(|entry| entry.trim().parse().ok())
}

/// The source that wrote an object.
pub fn mirrored_from(meta: &ObjectMeta) -> Option<&str> {
    source_in(&meta.uid)
}

/// Like [`mirrored_from`], and also for the Gateway and routes that are generated from a mirrored Service.
pub fn source_of(meta: &ObjectMeta) -> Option<&str> {
    match generator(meta) {
        Some(_) => source_in(&meta.owner_references.first()?.uid),
        None => mirrored_from(meta),
    }
}

fn source_in(uid: &Uid) -> Option<&str> {
    Some(uid.0.strip_prefix(UID_PREFIX)?.split_once('/')?.0)
}

/// Whether the endpoints of a Service are Kubernetes nodes that take packets for its address.
pub fn has_direct_return(service: &Service) -> bool {
    mirrored_from(&service.metadata).is_some() && service.metadata.annotations.contains_key(DIRECT_RETURN)
}

/// The check of a mirrored Service with `externalTrafficPolicy: Local` whose endpoints are nodes. kube-proxy answers 200 on the health check node
/// port while its node has a ready pod. It replaces the active check of `configured`.
pub fn node_port_check(service: &Service, configured: Option<&HealthCheck>) -> Option<HealthCheck> {
    let port = service.spec.health_check_node_port;
    if port == 0 || mirrored_from(&service.metadata).is_none() {
        return None;
    }
    let active = ActiveHealthCheck {
        check_type: ActiveHealthCheckType::HTTP,
        http: Some(HttpActiveHealthCheck {
            path: Some("/healthz".to_owned()),
            ..HttpActiveHealthCheck::default()
        }),
        overrides: Some(HealthCheckOverrides {
            port: Some(port),
            ..HealthCheckOverrides::default()
        }),
        ..ActiveHealthCheck::default()
    };
    Some(HealthCheck {
        active: Some(active),
        ..configured.cloned().unwrap_or_default()
    })
}
