//! guideway.dev/v1alpha1 Ban: client addresses that listeners refuse.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Cidr;
use super::rules::{Rules, repeated};
use crate::format;
use crate::meta::{ObjectMeta, Timestamp, UnixMillis, is_default};
use crate::validation::FieldErrors;

/// guideway.dev/v1alpha1 Ban: client addresses that listeners refuse, on every node and in every forwarding mode. It does not
/// apply to the API or to traffic between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Ban {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: BanSpec,
}

/// `spec` of a Ban.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BanSpec {
    /// Addresses and CIDRs of the clients. Behind the PROXY protocol, the client is the one in the header.
    #[schemars(length(min = 1, max = 10_000))]
    pub cidrs: Vec<Cidr>,
    /// When the Ban ends and is deleted. Default: never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Timestamp>,
    /// Also close the clients' open connections and UDP flows. Default false.
    #[serde(default, skip_serializing_if = "is_default")]
    pub close_sessions: bool,
    /// The Gateways that refuse the clients, each with its ListenerSets. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    pub gateways: Vec<BanGateway>,
}

/// A Gateway to which a Ban applies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BanGateway {
    /// Namespace of the Gateway.
    #[schemars(length(min = 1, max = 63), regex(pattern = format::DNS_LABEL))]
    pub namespace: String,
    /// Name of the Gateway.
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_SUBDOMAIN))]
    pub name: String,
}

impl Ban {
    /// Maximum number of Bans; a create beyond it is refused.
    pub const MAX_OBJECTS: usize = 20_000;

    /// Maximum sum of [`Ban::entries`] over all Bans; a write beyond it is refused.
    pub const MAX_ENTRIES: usize = 250_000;

    /// The table entries that it takes in a data path: one for each CIDR and Gateway.
    pub fn entries(&self) -> usize {
        self.spec.cidrs.len() * self.spec.gateways.len().max(1)
    }

    /// Whether `spec.until` has come.
    pub fn has_expired(&self, now: UnixMillis) -> bool {
        self.spec.until.is_some_and(|until| UnixMillis::from(until) <= now)
    }
}

impl Rules for Ban {
    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        let gateways = &self.spec.gateways;
        for (index, _) in repeated(gateways) {
            let BanGateway { namespace, name } = &gateways[index];
            errors.duplicate(format!("spec.gateways[{index}]"), format_args!("{namespace}/{name}"));
        }
    }

    fn warnings(&self) -> Vec<String> {
        let cidrs = self.spec.cidrs.iter().enumerate();
        let whole = cidrs.filter(|(_, cidr)| cidr.network().parts().1 == 0);
        // One for each address family.
        whole
            .take(2)
            .map(|(index, cidr)| format!("spec.cidrs[{index}]: {cidr} bans every client of its address family"))
            .collect()
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}
