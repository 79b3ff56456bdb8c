//! guideway.dev/v1alpha1 ExposurePolicy: the ports, addresses, hostnames, endpoints and forwarding modes that a namespace
//! may use.

use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rules::Rules;
use super::{AddressRange, IntOrString};
use crate::format;
use crate::meta::{ObjectMeta, is_default};
use crate::settings::ForwardingMode;
use crate::validation::FieldErrors;

/// guideway.dev/v1alpha1 ExposurePolicy. A write must satisfy every one in its namespace. What is stored keeps working,
/// except endpoints outside `endpointAddresses`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExposurePolicy {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// Desired state.
    pub spec: ExposurePolicySpec,
}

/// `spec` of an ExposurePolicy. A list that is absent allows everything, and an empty one nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ExposurePolicySpec {
    /// Ports of listeners and of Services of type LoadBalancer, such as `443` or `"8000-8999"`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub ports: Option<Vec<IntOrString>>,
    /// Addresses, ranges and CIDRs that Gateways and Services may name, or get from an IPAddressPool.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub addresses: Option<Vec<AddressRange>>,
    /// With `addresses`: whether a Gateway may also leave its address open, and so may listen on the nodes' own. Default false.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_node_addresses: bool,
    /// Hostnames of TLS listeners, TLSRoutes and ACMECertificates, such as `db.example.com` or `*.team.example.com`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    pub hostnames: Option<Vec<String>>,
    /// Addresses, ranges and CIDRs of endpoints and of health check overrides. Other endpoints get no traffic and no probes,
    /// including those that a DNS name resolves to.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub endpoint_addresses: Option<Vec<AddressRange>>,
    /// With `endpointAddresses`: whether an endpoint within them may be a node's own address or an address of an IPAddressPool,
    /// both of which lead to the services of a node. Default false.
    #[serde(skip_serializing_if = "is_default")]
    pub allow_node_endpoints: bool,
    /// Modes that BackendTrafficPolicies may set in `forwarding.mode`. Must include Proxy, which every route can fall back to.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    pub forwarding_modes: Option<Vec<ForwardingMode>>,
}

/// The ports that an entry of `ports` stands for.
pub fn port_range(entry: &IntOrString) -> Option<RangeInclusive<u16>> {
    let (first, last) = match entry {
        IntOrString::Int(port) => u16::try_from(*port).ok().map(|port| (port, port))?,
        IntOrString::String(text) => {
            let (first, last) = text.split_once('-').unwrap_or((text, text));
            (first.trim().parse().ok()?, last.trim().parse().ok()?)
        }
    };
    (0 < first && first <= last).then_some(first..=last)
}

impl Rules for ExposurePolicy {
    fn fill_defaults(&mut self) {
        for hostname in self.spec.hostnames.iter_mut().flatten() {
            *hostname = hostname.trim().trim_end_matches('.').to_ascii_lowercase();
        }
    }

    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        for (index, entry) in self.spec.ports.iter().flatten().enumerate() {
            if port_range(entry).is_none() {
                let rule = "must be a port from 1 to 65535, or an ascending range such as 8000-8999";
                errors.invalid_text(
                    format!("spec.ports[{index}]"),
                    entry.to_string().trim_matches('"'),
                    rule,
                );
            }
        }
        for (index, hostname) in self.spec.hostnames.iter().flatten().enumerate() {
            format::check(format::HOSTNAME, hostname, &format!("spec.hostnames[{index}]"), errors);
        }
        if self.spec.allow_node_addresses && self.spec.addresses.is_none() {
            errors.required(
                "spec.addresses",
                "must be set with allowNodeAddresses; use [] to allow only the nodes' addresses",
            );
        }
        if self.spec.allow_node_endpoints && self.spec.endpoint_addresses.is_none() {
            errors.required(
                "spec.endpointAddresses",
                "must be set with allowNodeEndpoints; without it every endpoint is allowed",
            );
        }
        let modes = self.spec.forwarding_modes.as_ref();
        if modes.is_some_and(|modes| modes.contains(&ForwardingMode::Auto)) {
            errors.forbidden(
                "spec.forwardingModes",
                "must not include Auto; list NAT, which allows it",
            );
        }
        if modes.is_some_and(|modes| !modes.contains(&ForwardingMode::Proxy)) {
            errors.forbidden(
                "spec.forwardingModes",
                "must include Proxy, which every route can fall back to",
            );
        }
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}
