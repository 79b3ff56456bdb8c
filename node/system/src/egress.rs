//! The source addresses from which this node reaches its endpoints, for their firewalls to allow.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use guideway_plan::Plan;
use guideway_plan::plan::Entry;

/// Maximum route lookups per address family, lowest addresses first. Endpoints in one subnet usually share a source.
const MAX_LOOKUPS: usize = 256;

/// The sorted source addresses: the configured ones, and the kernel's current choices for a family with none.
pub fn source_addresses(configured: &[IpAddr], plan: Option<&Plan>) -> Vec<IpAddr> {
    let mut sources: BTreeSet<IpAddr> = configured.iter().map(IpAddr::to_canonical).collect();
    let endpoints = plan.map(endpoints).unwrap_or_default();
    let left = left_to_kernel(&sources, &endpoints);
    sources.extend(left.into_iter().filter_map(chosen_for));
    sources.into_iter().collect()
}

/// The endpoints toward which no source is configured.
fn left_to_kernel(configured: &BTreeSet<IpAddr>, endpoints: &BTreeSet<IpAddr>) -> Vec<IpAddr> {
    let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) = endpoints.iter().copied().partition(IpAddr::is_ipv4);
    let mut left = Vec::new();
    if !configured.iter().any(IpAddr::is_ipv4) {
        left.extend(v4.into_iter().take(MAX_LOOKUPS));
    }
    if !configured.iter().any(IpAddr::is_ipv6) {
        left.extend(v6.into_iter().take(MAX_LOOKUPS));
    }
    left
}

fn endpoints(plan: &Plan) -> BTreeSet<IpAddr> {
    let routes = plan.listeners.iter().flat_map(|listener| listener.service.routes());
    let entries = routes.flat_map(|route| &route.pool.entries);
    let addresses = entries.filter_map(|entry| match entry {
        Entry::Endpoint { address, .. } => Some(address.ip().to_canonical()),
        Entry::Reject { .. } => None,
    });
    addresses.collect()
}

/// The source address that the kernel selects; `None` without a route. Connecting a UDP socket sends nothing.
pub fn chosen_for(endpoint: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = match endpoint {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    // Any port except 0, which would disconnect the socket.
    socket.connect(SocketAddr::new(endpoint, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip().to_canonical())
}

/// Whether an address is local: it is its own route source, or it can be bound while non-local binds are disabled.
pub fn is_local(address: IpAddr) -> bool {
    let unassigned: IpAddr = match address {
        IpAddr::V4(_) => Ipv4Addr::new(240, 0, 0, 1).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 1).into(),
    };
    let can_bind = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
    address.is_loopback() || chosen_for(address) == Some(address) || (can_bind(address) && !can_bind(unassigned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_sources_take_precedence() {
        let configured = ["10.0.0.2", "::ffff:10.0.0.1", "10.0.0.1"].map(|text| text.parse().expect("an address"));
        let sources = source_addresses(&configured, None);
        assert_eq!(
            sources,
            ["10.0.0.1", "10.0.0.2"].map(|text| text.parse::<IpAddr>().expect("an address"))
        );
        assert_eq!(source_addresses(&[], None), [] as [IpAddr; 0]);
    }

    #[test]
    fn kernel_selects_source_for_unconfigured_family() {
        let set = |text: &str| -> BTreeSet<IpAddr> {
            let addresses = text.split_whitespace();
            addresses.map(|address| address.parse().expect("an address")).collect()
        };
        let endpoints = set("10.0.0.7 fd00::7");
        for (configured, asked) in [
            ("", "10.0.0.7 fd00::7"),
            ("10.0.0.1", "fd00::7"),
            ("fd00::1", "10.0.0.7"),
            ("10.0.0.1 fd00::1", ""),
        ] {
            let left = left_to_kernel(&set(configured), &endpoints);
            assert_eq!(BTreeSet::from_iter(left), set(asked), "{configured:?}");
        }
        // The limit applies per family.
        let mut many = endpoints;
        many.extend((0..1000).map(|bits| IpAddr::from(Ipv4Addr::from_bits(bits))));
        assert_eq!(left_to_kernel(&BTreeSet::new(), &many).len(), MAX_LOOKUPS + 1);
    }

    #[test]
    fn loopback_is_reached_from_loopback() {
        assert_eq!(chosen_for([127, 1, 2, 3].into()), Some([127, 0, 0, 1].into()));
    }
}
