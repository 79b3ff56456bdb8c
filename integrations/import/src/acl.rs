//! Source networks, and the conversion of first-match rules into a longest-prefix ACL.
//!
//! Two networks are disjoint or nested. So all addresses with the same longest match among the networks of the rules satisfy the
//! same conditions, and one evaluation per network decides for all of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::ops::Bound;
use std::sync::Arc;

use guideway_resources::resource::{
    Authorization, AuthorizationAction, AuthorizationPrincipal, AuthorizationRule, Cidr,
};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};

/// `0.0.0.0/0` and `::/0`.
fn roots() -> [IpNet; 2] {
    [Ipv4Net::default().into(), Ipv6Net::default().into()]
}

/// The network itself, and then each that contains it.
pub(crate) fn supernets(network: IpNet) -> impl Iterator<Item = IpNet> {
    std::iter::successors(Some(network), IpNet::supernet)
}

/// The networks of an address with an optional prefix length or IPv4 netmask.
pub(crate) fn parse(text: &str) -> Option<Vec<IpNet>> {
    let (address, mask) = match text.split_once('/') {
        Some((address, mask)) => (address.parse::<IpAddr>().ok()?, Some(mask)),
        None => (text.parse::<IpAddr>().ok()?, None),
    };
    let network = match mask {
        None => IpNet::from(address),
        Some(mask) if mask.contains('.') && address.is_ipv4() => {
            IpNet::with_netmask(address, mask.parse().ok()?).ok()?
        }
        Some(length) => IpNet::new(address, length.parse().ok()?).ok()?,
    };
    let network = network.trunc();
    // HAProxy compares an IPv4 client with an IPv6 pattern as ::ffff:a.b.c.d.
    Some(match network.addr().to_canonical() {
        IpAddr::V4(mapped) if address.is_ipv6() => {
            vec![IpNet::new(mapped.into(), network.prefix_len().checked_sub(96)?).ok()?]
        }
        _ if network.contains(&IpAddr::V6(Ipv4Addr::UNSPECIFIED.to_ipv6_mapped())) => vec![network, roots()[0]],
        _ => vec![network],
    })
}

/// Whether each network is allowed. It has both roots, and no network with the verdict of the next larger one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Acl(BTreeMap<IpNet, bool>);

impl Acl {
    /// Asks `allows` about each network. If the original has no IPv6 clients, those of Guideway count as unlisted IPv4 clients.
    pub(crate) fn evaluate(networks: &BTreeSet<IpNet>, has_ipv6: bool, mut allows: impl FnMut(IpNet) -> bool) -> Acl {
        let [ipv4, ipv6] = roots();
        let mut verdicts = BTreeMap::new();
        for network in networks.iter().copied().chain([ipv4, ipv6]) {
            if has_ipv6 || network.addr().is_ipv4() {
                verdicts.insert(network, allows(network));
            }
        }
        verdicts.entry(ipv6).or_insert_with(|| allows(ipv4));
        let mut needed = verdicts.clone();
        needed.retain(|network, allowed| {
            let inherited = supernets(*network)
                .skip(1)
                .find_map(|larger| verdicts.get(&larger).copied());
            inherited != Some(*allowed)
        });
        Acl(needed)
    }

    pub(crate) fn allows_all(&self) -> bool {
        self.0.values().all(|allowed| *allowed)
    }

    /// `spec.authorization` of a ClientTrafficPolicy; `None` if all clients are allowed.
    pub(crate) fn authorization(&self) -> Option<Arc<Authorization>> {
        if self.allows_all() {
            return None;
        }
        let [ipv4, ipv6] = roots().map(|root| self.0.get(&root) == Some(&true));
        let action = |allowed: bool| match allowed {
            true => AuthorizationAction::Allow,
            false => AuthorizationAction::Deny,
        };
        let mut rules = Vec::new();
        for wanted in [true, false] {
            let listed = self
                .0
                .iter()
                .filter(|(network, allowed)| **allowed == wanted && (network.prefix_len() > 0 || ipv4 != ipv6));
            let cidr = |network: &IpNet| Cidr::try_from(network.to_string()).expect("an IpNet prints as a CIDR");
            let client_cidrs = Vec::from_iter(listed.map(|(network, _)| cidr(network)));
            if !client_cidrs.is_empty() {
                rules.push(AuthorizationRule {
                    name: None,
                    action: action(wanted),
                    principal: AuthorizationPrincipal { client_cidrs },
                });
            }
        }
        Some(Arc::new(Authorization {
            default_action: action(ipv4 && ipv6),
            rules,
        }))
    }

    /// The allowed addresses as disjoint networks.
    pub(crate) fn allowed_networks(&self) -> Vec<String> {
        let mut allowed = Vec::new();
        for root in roots() {
            self.cover(root, false, &mut allowed);
        }
        allowed
    }

    fn cover(&self, network: IpNet, inherited: bool, allowed: &mut Vec<String>) {
        let verdict = self.0.get(&network).copied().unwrap_or(inherited);
        // Networks are ordered by address and then by prefix length, so those inside one follow it.
        let next = self.0.range((Bound::Excluded(network), Bound::Unbounded)).next();
        if next.is_some_and(|(next, _)| network.contains(next)) {
            for half in network.subnets(network.prefix_len() + 1).into_iter().flatten() {
                self.cover(half, verdict, allowed);
            }
        } else if verdict {
            allowed.push(network.to_string());
        }
    }
}
