//! gateway.networking.k8s.io/v1 TLSRoute: which endpoints the connections for a host name go to.

use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::rules::Rules;
use super::{RouteSpec, RouteStatus};
use crate::format;
use crate::meta::{ObjectMeta, is_default};
use crate::validation::FieldErrors;

/// gateway.networking.k8s.io/v1 TLSRoute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsRoute {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: TlsRouteSpec,
    /// Observed state.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: RouteStatus,
}

/// `spec` of a TLSRoute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TlsRouteSpec {
    /// Parents and rules.
    #[serde(flatten)]
    pub route: RouteSpec,
    /// SNI hostnames, optionally with a wildcard as first label. Optional only in `v1alpha2`, where none means all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 1024), extend("items" = hostname()))]
    pub hostnames: Vec<String>,
}

impl TlsRouteSpec {
    /// Whether a TLSRoute of this version must have host names.
    pub(crate) fn needs_hostnames(version: &str) -> bool {
        version != "v1alpha2"
    }
}

impl Rules for TlsRoute {
    fn check(&self, version: &str, errors: &mut FieldErrors) {
        let hostnames = &self.spec.hostnames;
        if hostnames.is_empty() && TlsRouteSpec::needs_hostnames(version) {
            errors.required("spec.hostnames", "0 entries: must be at least 1");
        }
        if let Some(address) = hostnames.iter().find(|name| name.parse::<IpAddr>().is_ok()) {
            let message = "Hostnames cannot contain an IP";
            errors.broken_rule("spec.hostnames", message, format_args!("{address:?}"));
        }
        self.spec.route.check(version, errors);
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}

fn hostname() -> Value {
    json!({ "type": "string", "minLength": 1, "maxLength": 253, "pattern": format::HOSTNAME })
}
