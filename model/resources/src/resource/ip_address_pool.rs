//! guideway.dev/v1alpha1 IPAddressPool: the addresses that the cluster may assign and announce.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rules::Rules;
use super::{AddressPlacement, AddressRange};
use crate::format;
use crate::meta::{LabelSelector, ObjectMeta, is_default};
use crate::settings::ForwardingMode;
use crate::validation::FieldErrors;

/// guideway.dev/v1alpha1 IPAddressPool: floating addresses for Gateways, Services of type LoadBalancer and the API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "IPAddressPool")]
pub struct IpAddressPool {
    /// Standard object metadata.
    #[serde(default)]
    pub metadata: ObjectMeta,
    /// The addresses and how they are announced.
    pub spec: IpAddressPoolSpec,
    /// How many are in use.
    #[serde(default, skip_serializing_if = "is_default")]
    pub status: IpAddressPoolStatus,
}

/// The certificate that the API presents for one DNS name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ApiCertificate {
    /// The DNS name, which should resolve to `apiAddress`.
    #[schemars(length(min = 1, max = 253), regex(pattern = format::DNS_SUBDOMAIN))]
    pub hostname: String,
    /// Namespace of the Secret.
    #[schemars(length(min = 1, max = 63), regex(pattern = format::DNS_LABEL))]
    pub namespace: String,
    /// Name of a Secret of the type `kubernetes.io/tls`, which an ACMECertificate may write.
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: String,
}

impl ApiCertificate {
    fn check(&self, errors: &mut FieldErrors) {
        if self.hostname.parse::<IpAddr>().is_ok() {
            let rule = "must be a DNS name, because clients send no server name for an address";
            errors.invalid_text("spec.apiCertificate.hostname", &self.hostname, rule);
        }
    }
}

/// `spec` of an IPAddressPool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "IPAddressPoolSpec")]
pub struct IpAddressPoolSpec {
    /// Single addresses, CIDRs or ranges (`192.0.2.100-192.0.2.109`), IPv4 and IPv6.
    #[schemars(length(min = 1, max = 256))]
    pub addresses: Vec<AddressRange>,
    /// How traffic for the addresses reaches the nodes.
    #[serde(default)]
    pub announce: Announce,
    /// What the addresses are for.
    #[serde(default)]
    pub purpose: PoolPurpose,
    /// Whether Gateways and Services that name neither an address nor an address pool get an address from this one.
    #[serde(default = "enabled")]
    pub auto_assign: bool,
    /// The order in which address pools with `autoAssign` are used: the lowest priority first, and equal ones by name. Those
    /// without a priority come last, and those without a free address are skipped.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u32>,
    /// The namespaces that may take addresses; default all. An object keeps an address that it already has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace_selector: Option<LabelSelector>,
    /// Who may listen on an address that is already in use. Default AllNamespaces.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sharing: AddressSharing,
    /// The network interface. Default for Layer2: on each node, the interface whose subnet contains the address. With Hook, a node
    /// gives up the addresses while this interface has no carrier.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 15))]
    pub interface: Option<String>,
    /// One of `addresses`, on which the nodes also serve the API and the dashboard, at the port of their `api.listen`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", ip)]
    pub api_address: Option<IpAddr>,
    /// A certificate of your own for the API and the dashboard. Clients that ask for another name get the cluster's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_certificate: Option<ApiCertificate>,
    /// Proxy or Auto: the mode of routes on these addresses whose BackendTrafficPolicy sets none. Default Proxy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub default_forwarding_mode: ForwardingMode,
    /// For BGP: withdraw an address while none of its routes has a healthy endpoint, so that another site takes over.
    #[serde(default, skip_serializing_if = "is_default")]
    pub withdraw_when_down: bool,
    /// For Layer2 and Hook: which nodes should own the addresses. Without it, an address stays wherever a failover leaves it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<AddressPlacement>,
    /// For Hook: a name in `failover.hooks` of the nodes' configuration files.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub hook: Option<String>,
}

/// How traffic for an address reaches the nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Announce {
    /// One node owns the address and answers ARP or NDP for it.
    #[default]
    Layer2,
    /// Every eligible node holds the address on loopback, and BIRD or FRR exports it.
    #[serde(rename = "BGP")]
    Bgp,
    /// Something else assigns or routes the address to the nodes.
    None,
    /// One node owns the address, and runs an executable that asks the hosting provider to route the address to it.
    Hook,
}

impl Announce {
    /// Whether the nodes elect one owner for each address.
    pub fn has_owner(self) -> bool {
        matches!(self, Announce::Layer2 | Announce::Hook)
    }
}

/// What the addresses of a pool are for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PoolPurpose {
    /// Clients connect to them.
    #[default]
    Listener,
    /// They are the source addresses of NAT toward endpoints. Each node needs one for each address family in use.
    Source,
}

/// Who may listen on an address of a pool that is already in use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AddressSharing {
    /// Gateways and Services of every namespace that the pool admits, on different ports.
    #[default]
    AllNamespaces,
    /// Only those of the namespace that uses the address. No namespace may use `apiAddress`.
    SameNamespace,
}

/// `status` of an IPAddressPool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(rename = "IPAddressPoolStatus")]
pub struct IpAddressPoolStatus {
    /// Addresses in use.
    pub assigned: u32,
    /// Addresses not in use; at most 2147483647 is shown.
    pub available: u32,
}

fn enabled() -> bool {
    true
}

impl IpAddressPool {
    /// Maximum addresses in a pool with purpose Source, all of which are in use.
    pub const MAX_SOURCES: usize = 128;

    /// Whether a hook may have this name.
    pub fn is_hook_name(name: &str) -> bool {
        format::matches(format::DNS_LABEL, name) && name.len() <= 63
    }

    /// Whether the pool has this address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.spec.addresses.iter().any(|range| range.contains(address))
    }
}

/// Addresses that cannot float, by first and last address.
fn reserved() -> [(IpAddr, IpAddr, &'static str); 6] {
    let v4 = |first, last, what| {
        (
            Ipv4Addr::from_bits(first).into(),
            Ipv4Addr::from_bits(last).into(),
            what,
        )
    };
    let v6 = |first, last, what| {
        (
            Ipv6Addr::from_bits(first).into(),
            Ipv6Addr::from_bits(last).into(),
            what,
        )
    };
    [
        v4(0, 0x00ff_ffff, "0.0.0.0/8"),
        v4(0xe000_0000, 0xefff_ffff, "multicast addresses"),
        v4(u32::MAX, u32::MAX, "the broadcast address"),
        v6(0, 0, "the unspecified address"),
        v6(0xfe80 << 112, (0xfec0 << 112) - 1, "link-local addresses"),
        v6(0xff << 120, u128::MAX, "multicast addresses"),
    ]
}

impl IpAddressPoolSpec {
    fn check_hook(&self, errors: &mut FieldErrors) {
        match (&self.hook, self.announce == Announce::Hook) {
            (None, false) => {}
            (None, true) => errors.required(
                "spec.hook",
                "announce: Hook needs a name from failover.hooks in the nodes' configuration files",
            ),
            (Some(_), false) => errors.forbidden("spec.hook", "must only be set when announce is Hook"),
            (Some(name), true) if IpAddressPool::is_hook_name(name) => {}
            (Some(name), true) => errors.invalid_text(
                "spec.hook",
                name,
                "must be a name of lower-case letters, digits and '-'; the path belongs in failover.hooks of each node's \
                 configuration file",
            ),
        }
        if self.announce == Announce::Hook && self.purpose == PoolPurpose::Source {
            errors.forbidden("spec.announce", "must not be Hook when purpose is Source");
        }
    }

    fn check_ranges(&self, errors: &mut FieldErrors) {
        for (index, range) in self.addresses.iter().enumerate() {
            let mut invalid = |rule: String| {
                errors.invalid_text(format!("spec.addresses[{index}]"), &range.to_string(), rule);
            };
            let mut reserved = reserved().into_iter();
            if let Some((.., what)) = reserved.find(|(first, last, _)| *first <= range.last() && range.first() <= *last)
            {
                invalid(format!("must not include {what}"));
            } else if self.announce != Announce::None && (range.first().is_loopback() || range.last().is_loopback()) {
                invalid("loopback addresses cannot be announced; set spec.announce to None".to_owned());
            } else if let Some(other) = self.addresses[..index].iter().find(|other| other.overlaps(range)) {
                invalid(format!("must not overlap {other}; list each address once"));
            }
        }
    }
}

impl Rules for IpAddressPool {
    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        let spec = &self.spec;
        spec.check_ranges(errors);
        spec.check_hook(errors);
        match &spec.placement {
            Some(placement) if spec.announce.has_owner() && spec.purpose == PoolPurpose::Listener => {
                placement.check(errors);
            }
            Some(_) => errors.forbidden(
                "spec.placement",
                "must only be set when announce is Layer2 or Hook, and purpose is Listener",
            ),
            None => {}
        }
        let size = spec
            .addresses
            .iter()
            .map(AddressRange::size)
            .fold(0, u128::saturating_add);
        if spec.purpose == PoolPurpose::Source && size > IpAddressPool::MAX_SOURCES as u128 {
            let limit = IpAddressPool::MAX_SOURCES;
            errors.forbidden(
                "spec.addresses",
                format!(
                    "must have at most {limit} addresses when purpose is Source, because the nodes announce all of them"
                ),
            );
        }
        if let Some(selector) = &spec.namespace_selector {
            selector.check("spec.namespaceSelector", errors);
        }
        if spec.purpose == PoolPurpose::Source && spec.sharing != AddressSharing::AllNamespaces {
            errors.forbidden("spec.sharing", "must only be set when purpose is Listener");
        }
        match (spec.default_forwarding_mode, spec.purpose) {
            (ForwardingMode::Proxy, _) | (ForwardingMode::Auto, PoolPurpose::Listener) => {}
            (_, PoolPurpose::Source) => errors.forbidden(
                "spec.defaultForwardingMode",
                "must only be set when purpose is Listener",
            ),
            (ForwardingMode::Nat | ForwardingMode::DirectReturn, _) => errors.forbidden(
                "spec.defaultForwardingMode",
                "must be Proxy or Auto, because other modes refuse some routes; set those in a BackendTrafficPolicy",
            ),
        }
        if spec.withdraw_when_down && (spec.announce != Announce::Bgp || spec.purpose != PoolPurpose::Listener) {
            errors.forbidden(
                "spec.withdrawWhenDown",
                "must only be set when announce is BGP and purpose is Listener",
            );
        }
        if let Some(interface) = &spec.interface {
            if !spec.announce.has_owner() {
                errors.forbidden("spec.interface", "must only be set when announce is Layer2 or Hook");
            } else if !interface
                .bytes()
                .all(|byte| byte.is_ascii_graphic() && !b"/:".contains(&byte))
            {
                errors.invalid_text("spec.interface", interface, "must be an interface name such as eth0");
            }
        }
        spec.api_certificate
            .iter()
            .for_each(|certificate| certificate.check(errors));
        if let Some(address) = spec.api_address {
            if spec.purpose == PoolPurpose::Source {
                errors.forbidden("spec.apiAddress", "must only be set when purpose is Listener");
            } else if !self.contains(address) {
                errors.invalid_text("spec.apiAddress", &address.to_string(), "must be one of spec.addresses");
            }
        }
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}
