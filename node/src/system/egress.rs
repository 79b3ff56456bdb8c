//! From which addresses this node reaches the endpoints of its plan: what firewalls in front of them must let in.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use guideway_model::Plan;
use guideway_model::plan::Entry;

/// Endpoints' addresses of one family for which the kernel is asked at most, the lowest ones; those of one network mostly have
/// the same answer.
const ASKED: usize = 256;

/// The addresses that connections to endpoints come from, in order: those that are configured, and for a family of which none
/// is, those that the kernel chooses for the endpoints at this moment.
pub(crate) fn source_addresses(configured: &[IpAddr], plan: Option<&Plan>) -> Vec<IpAddr> {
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
        left.extend(v4.into_iter().take(ASKED));
    }
    if !configured.iter().any(IpAddr::is_ipv6) {
        left.extend(v6.into_iter().take(ASKED));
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

/// Connecting a socket for datagrams sends nothing, and names the source that the routes give; `None` without a route.
pub(crate) fn chosen_for(endpoint: IpAddr) -> Option<IpAddr> {
    let any: IpAddr = match endpoint {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    // Any port but 0, with which connect(2) undoes itself.
    socket.connect(SocketAddr::new(endpoint, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip().to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_configured_goes_before_what_the_kernel_would_choose() {
        let configured = ["10.0.0.2", "::ffff:10.0.0.1", "10.0.0.1"].map(|text| text.parse().expect("an address"));
        let sources = source_addresses(&configured, None);
        assert_eq!(
            sources,
            ["10.0.0.1", "10.0.0.2"].map(|text| text.parse::<IpAddr>().expect("an address"))
        );
        assert_eq!(source_addresses(&[], None), [] as [IpAddr; 0]);
    }

    #[test]
    fn the_kernel_is_asked_for_the_family_of_which_nothing_is_configured() {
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
        // Many of one family keep none of the other out.
        let mut many = endpoints;
        many.extend((0..1000).map(|bits| IpAddr::from(Ipv4Addr::from_bits(bits))));
        assert_eq!(left_to_kernel(&BTreeSet::new(), &many).len(), ASKED + 1);
    }

    #[test]
    fn loopback_is_reached_from_loopback() {
        assert_eq!(chosen_for([127, 1, 2, 3].into()), Some([127, 0, 0, 1].into()));
    }
}
