//! A service as users think of it, and the objects that it stands for: a Backend, a Gateway, routes, policies and a certificate.
//!
//! It is pure. The API serves it as the kind ExposedService. The command line calls it only for a dry run without a cluster.
#![forbid(unsafe_code)]

mod applied;
mod check;
mod describe;
mod endpoints;
mod manifest;
mod naming;
mod objects;
mod policy;
mod ports;
mod request;
mod stored;
mod update;

use guideway_resources::resource::{Authorization, BackendEndpoint};
use guideway_resources::{Kind, Object};
use serde_json::Value;

use self::check::Check;
use self::endpoints::Weight;
use self::manifest::Protocol;

pub use self::describe::{addresses, describe, rejection};
pub use self::manifest::identity;
pub use self::naming::Naming;
pub use self::policy::{backend_settings, client_settings};
pub use self::request::{Forwarding, Setting, Spec, dns_label};
pub use self::stored::belongs_to;

/// The label of a service's objects; its value is the service's name.
pub const LABEL: &str = "guideway.dev/expose";

/// The field manager. It is not that of `guideway apply`, so that an update keeps the fields that were added since.
pub const MANAGER: &str = "guideway-expose";

/// The field manager of `guideway apply`.
pub const APPLY_MANAGER: &str = "guideway";

/// The field manager of the dashboard's dialogs. A service takes its fields over, so that Guideway's own clients never conflict.
pub const DASHBOARD_MANAGER: &str = "guideway-dashboard";

/// The kinds of a service's objects, in the order of their deletion.
pub const KINDS: [Kind; 8] = [
    Kind::BackendTrafficPolicy,
    Kind::TcpRoute,
    Kind::UdpRoute,
    Kind::TlsRoute,
    Kind::Gateway,
    Kind::ClientTrafficPolicy,
    Kind::Backend,
    Kind::AcmeCertificate,
];

/// The change that a request makes.
#[derive(Debug)]
pub struct Plan {
    /// Manifests for a server-side apply by [`MANAGER`]. The Backend is the first, if there is one.
    pub objects: Vec<Value>,
    /// The stored objects that the service no longer has: an ACMECertificate, the policy of its ACL, or the routes of other ports.
    pub deletions: Vec<Value>,
    /// The addresses that the Gateway asks for; `None` if its manifest omits the field.
    pub addresses: Option<Vec<String>>,
    /// The stored endpoints that the service no longer has.
    pub removed_endpoints: Vec<String>,
    /// Whether `guideway apply` has written the objects from an export, so that its fields are taken over.
    pub is_exported: bool,
    /// Advice for a new service or a new check: the settings that its servers need, and how to keep its probes out of their logs.
    pub advice: Vec<String>,
}

/// Why a request makes no change.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request is wrong, in itself or for the stored service.
    #[error("{field}: {rule}")]
    Invalid {
        /// The path, such as `spec.ports`.
        field: String,
        /// The rule and the remedy. It names other fields in the request's [`Naming`].
        rule: String,
    },
    /// One of the names is taken by an object without the label.
    #[error("{object} exists and is not part of an exposed service; choose another name, or change that object itself")]
    NameTaken {
        /// Such as `backend/db`.
        object: String,
    },
    /// The service exists with another protocol.
    #[error("{name} is already exposed over {protocol}; choose another name, or delete that service first")]
    OtherProtocol {
        /// The service's name.
        name: String,
        /// Its protocol.
        protocol: &'static str,
    },
}

/// A request, which then gets the stored values of the fields that it omits.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the switches of a request")]
struct Service {
    name: String,
    namespace: String,
    naming: Naming,
    protocol: Option<Protocol>,
    ports: Vec<u16>,
    endpoints: Vec<BackendEndpoint>,
    added: Vec<BackendEndpoint>,
    removed: Vec<BackendEndpoint>,
    weights: Vec<Weight>,
    standbys: Vec<BackendEndpoint>,
    single_writer: bool,
    hostnames: Vec<String>,
    acme: bool,
    issuer: Option<String>,
    quic: bool,
    addresses: Vec<String>,
    acl: Option<Authorization>,
    check: Option<Check>,
    check_interval: Option<String>,
    check_secret: Option<String>,
    close_on_down: bool,
    forwarding: Option<Forwarding>,
    preserve_client_address: bool,
    affinity: bool,
    affinity_group: Option<String>,
    idle_timeout: Option<String>,
    proxy_protocol: Option<String>,
    certificate: Option<String>,
    redirect: Option<bool>,
    /// Null or an object, like the next.
    client_policy: Value,
    backend_policy: Value,
    reset: Vec<Setting>,
}

/// Whether [`plan`] needs a stored object of one of the [`KINDS`], given its name.
pub fn may_belong(service: &str, object: &str) -> bool {
    let is_port = |suffix: &str| suffix.strip_prefix('-').is_some_and(|port| port.parse::<u16>().is_ok());
    object
        .strip_prefix(service)
        .is_some_and(|suffix| suffix.is_empty() || is_port(suffix))
}

/// Plans a request. `spec` is the JSON of a [`Spec`], and `stored` has the namespace's objects that [`may_belong`] selects.
///
/// # Errors
/// The request is invalid, or its names are taken.
pub fn plan(namespace: &str, name: &str, spec: &Value, stored: &[Object], naming: Naming) -> Result<Plan, Error> {
    Service::read(namespace, name, spec, naming)?.plan(stored)
}

/// Like [`plan`] for a service in a file, which is complete: a setting that it omits returns to its default.
///
/// # Errors
/// The service is invalid, or its names are taken.
pub fn plan_whole(namespace: &str, name: &str, spec: &Value, stored: &[Object]) -> Result<Plan, Error> {
    Service::read(namespace, name, spec, Naming::Fields)?.plan_whole(stored)
}

/// Checks the text of an endpoint, for a parser of flags.
///
/// # Errors
/// The rule that it breaks.
pub fn check_endpoint(text: &str) -> Result<(), String> {
    endpoints::endpoint(text).map(drop)
}

/// Checks the text of a health check, for a parser of flags.
///
/// # Errors
/// The rule that it breaks.
pub fn check_health_check(text: &str) -> Result<(), String> {
    check::parse(text).map(drop)
}

fn invalid(field: &str, rule: impl Into<String>) -> Error {
    Error::Invalid {
        field: format!("spec.{field}"),
        rule: rule.into(),
    }
}

#[cfg(test)]
mod tests;
