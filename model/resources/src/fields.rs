//! The table of fields: for each field of each stored kind, whether it takes effect or warns, and the cluster level that it needs. A
//! setting of a Backend or traffic policy also has its forwarding modes and its default.
//!
//! The warnings at apply, the level of a write, the kernel's refusals, `docs/reference/fields.md` and the dashboard's forms are derived
//! from it. Tests check it against the schemas of this code and of the last release, so that a new field cannot be forgotten.

mod gateway_api;
mod guideway;
mod kubernetes;
mod level;
mod modes;
mod page;
mod settings;

use serde_json::Value;

use self::modes::{Modes, Transport};
use crate::kind::Kind;
use crate::object::Object;

pub use self::level::level_of;
pub use self::modes::{backend_refusals, client_refusals};
pub use self::page::page;
pub use self::page::{form_settings, values_of};

/// The default of a setting that must be given.
const REQUIRED: &str = "required";

/// Sibling fields with the same effect.
#[derive(Clone, Copy)]
struct Row {
    /// Path of the parent object, with `[]` after lists; empty at the top level.
    parent: &'static str,
    /// Their names or paths, separated by spaces.
    names: &'static str,
    effect: Effect,
    /// The cluster level that the fields need; 0 if the last release has them.
    level: u32,
    /// The values that the last release lacks, each with the level that it needs.
    values: &'static [(&'static str, u32)],
    /// The forwarding modes and the default.
    setting: Option<(Modes, &'static str)>,
}

#[derive(Clone, Copy)]
enum Effect {
    /// The fields take effect as documented, with an optional note.
    Applies(&'static str),
    /// If `when` is true, the fields have no effect and cause a warning.
    Warns {
        when: fn(&Found<'_>) -> bool,
        /// Follows the field's path in the warning.
        message: &'static str,
    },
}

/// A field that is set.
struct Found<'a> {
    object: &'a Value,
    parent: &'a Value,
    value: &'a Value,
}

/// Rows that several kinds share, below a path.
type Group = (&'static str, &'static [Row]);

const fn applies(parent: &'static str, names: &'static str) -> Row {
    Row {
        parent,
        names,
        effect: Effect::Applies(""),
        level: 0,
        values: &[],
        setting: None,
    }
}

const fn noted(parent: &'static str, names: &'static str, note: &'static str) -> Row {
    applies(parent, names).noted(note)
}

const fn ignored(parent: &'static str, names: &'static str, message: &'static str) -> Row {
    warns(parent, names, |_| true, message)
}

const fn warns(parent: &'static str, names: &'static str, when: fn(&Found<'_>) -> bool, message: &'static str) -> Row {
    applies(parent, names).warns(when, message)
}

const fn setting(path: &'static str, modes: Modes, default: &'static str) -> Row {
    Row {
        setting: Some((modes, default)),
        ..applies("", path)
    }
}

impl Row {
    const fn noted(self, note: &'static str) -> Row {
        let effect = Effect::Applies(note);
        Row { effect, ..self }
    }

    const fn warns(self, when: fn(&Found<'_>) -> bool, message: &'static str) -> Row {
        let effect = Effect::Warns { when, message };
        Row { effect, ..self }
    }

    #[expect(dead_code, reason = "the last release has every field")]
    const fn since(self, level: u32) -> Row {
        Row { level, ..self }
    }

    #[expect(dead_code, reason = "the last release has every value")]
    const fn values(self, values: &'static [(&'static str, u32)]) -> Row {
        Row { values, ..self }
    }
}

/// The rows of a kind, without those of `metadata`.
fn groups(kind: Kind) -> &'static [Group] {
    match kind {
        Kind::Namespace => &[("", kubernetes::NAMESPACE)],
        Kind::Service => &[("", kubernetes::SERVICE)],
        Kind::ResourceQuota => &[("spec", kubernetes::RESOURCE_QUOTA)],
        Kind::ExposurePolicy => &[("spec", guideway::EXPOSURE_POLICY)],
        Kind::Secret => &[("", kubernetes::SECRET)],
        Kind::ConfigMap => &[("", kubernetes::CONFIG_MAP)],
        Kind::EndpointSlice => &[("", kubernetes::ENDPOINT_SLICE), ("ports[]", kubernetes::ENDPOINT_PORT)],
        Kind::Endpoints => &[
            ("subsets[].addresses[]", kubernetes::ENDPOINT_ADDRESS),
            ("subsets[].notReadyAddresses[]", kubernetes::ENDPOINT_ADDRESS),
            ("subsets[].ports[]", kubernetes::ENDPOINT_PORT),
        ],
        Kind::Role | Kind::ClusterRole => &[("", kubernetes::ROLE)],
        Kind::RoleBinding | Kind::ClusterRoleBinding => &[("", kubernetes::BINDING)],
        Kind::GatewayClass => &[("spec", gateway_api::GATEWAY_CLASS)],
        Kind::Gateway => &[
            ("spec", gateway_api::GATEWAY),
            ("spec.listeners[]", gateway_api::LISTENER),
            ("spec.listeners[].allowedRoutes.namespaces", gateway_api::NAMESPACES),
            ("spec.allowedListeners.namespaces", gateway_api::NAMESPACES),
            ("spec.tls.frontend.default.validation", gateway_api::VALIDATION),
            ("spec.tls.frontend.perPort[].tls.validation", gateway_api::VALIDATION),
        ],
        Kind::ListenerSet => &[
            ("spec", gateway_api::LISTENER_SET),
            ("spec.listeners[]", gateway_api::LISTENER),
            ("spec.listeners[].allowedRoutes.namespaces", gateway_api::NAMESPACES),
        ],
        Kind::TcpRoute | Kind::UdpRoute => &[("spec", gateway_api::ROUTE)],
        Kind::TlsRoute => &[("spec", gateway_api::ROUTE), ("spec", gateway_api::HOSTNAMES)],
        Kind::ReferenceGrant => &[("spec", gateway_api::REFERENCE_GRANT)],
        Kind::BackendTlsPolicy => &[
            ("spec", gateway_api::TARGETS),
            ("spec", gateway_api::BACKEND_TLS_POLICY),
        ],
        Kind::Backend => &[
            ("spec", settings::BACKEND),
            ("spec.healthCheck", settings::HEALTH_CHECK),
        ],
        Kind::ClientTrafficPolicy => &[
            ("spec", gateway_api::TARGETS),
            ("spec", settings::CLIENT_TRAFFIC_POLICY),
        ],
        Kind::BackendTrafficPolicy => &[
            ("spec", gateway_api::TARGETS),
            ("spec", settings::BACKEND_TRAFFIC_POLICY),
            ("spec.healthCheck", settings::HEALTH_CHECK),
        ],
        Kind::AcmeIssuer => &[("spec", guideway::ACME_ISSUER)],
        Kind::AcmeCertificate => &[("spec", guideway::ACME_CERTIFICATE)],
        Kind::ExposedService => &[("spec", guideway::EXPOSED_SERVICE)],
        Kind::Ban => &[("spec", guideway::BAN)],
        Kind::Drain => &[("spec", guideway::DRAIN)],
        Kind::Rebalance => &[("spec", guideway::REBALANCE)],
        Kind::ApiToken => &[("spec", guideway::API_TOKEN)],
        Kind::OidcProvider => &[("spec", guideway::OIDC_PROVIDER)],
        Kind::KubernetesSource => &[("spec", guideway::KUBERNETES_SOURCE)],
        Kind::IpAddressPool => &[("spec", guideway::IP_ADDRESS_POOL)],
        Kind::FloatingAddress => &[("spec", guideway::FLOATING_ADDRESS)],
    }
}

const METADATA: &[Group] = &[("metadata", kubernetes::METADATA)];

/// The path and the row of each field that the groups name.
fn entries(groups: &'static [Group]) -> impl Iterator<Item = (String, &'static Row)> {
    groups.iter().flat_map(|(prefix, rows)| {
        rows.iter().flat_map(move |row| {
            let parent = join(prefix, row.parent);
            row.names.split(' ').map(move |name| (join(&parent, name), row))
        })
    })
}

fn join(parent: &str, name: &str) -> String {
    let dot = if parent.is_empty() || name.is_empty() { "" } else { "." };
    format!("{parent}{dot}{name}")
}

/// One warning for each field that is set but has no effect.
pub(crate) fn warnings(object: &Object) -> Vec<String> {
    let json = object.encode(object.kind().info().version);
    let all = entries(METADATA).chain(entries(groups(object.kind())));
    all.filter_map(|(path, row)| {
        let Effect::Warns { when, message } = row.effect else {
            return None;
        };
        find(&json, &path)
            .iter()
            .any(when)
            .then(|| format!("{path}: {message}"))
    })
    .collect()
}

/// Each place at which an object sets a field.
fn find<'a>(object: &'a Value, path: &str) -> Vec<Found<'a>> {
    let (parent, name) = path.rsplit_once('.').unwrap_or(("", path));
    let found = |parent: &'a Value| {
        let value = parent.get(name)?;
        Some(Found { object, parent, value })
    };
    select(object, parent).into_iter().filter_map(found).collect()
}

/// The values at a path.
fn select<'a>(root: &'a Value, path: &str) -> Vec<&'a Value> {
    let steps = path.split('.').filter(|step| !step.is_empty());
    steps.fold(vec![root], |found, step| {
        let found = found.into_iter();
        match step.strip_suffix("[]") {
            Some(list) => found
                .filter_map(|value| value.get(list)?.as_array())
                .flatten()
                .collect(),
            None => found.filter_map(|value| value.get(step)).collect(),
        }
    })
}

#[cfg(test)]
mod tests;
