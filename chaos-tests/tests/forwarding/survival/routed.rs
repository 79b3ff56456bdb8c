//! The connections of the clients that are not beside the nodes.

use std::time::Instant;

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::routed::{Client, FAR, Link, NARROW_MTU};
use guideway_chaos_tests::lab::site::{FAMILIES, Site};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::{self, Connection};

/// Many full segments.
const BYTES: usize = 20_000;

/// One for each client behind the router, TCP route and family, with that name.
pub(super) struct Routed(Vec<(String, Link, Connection)>);

impl Routed {
    /// Also checks that each link is what it claims to be, and that a client on a node is served.
    pub(super) fn open(site: &Site, clients: &[Client], routes: &[Route]) -> Routed {
        let mut routed = Routed(Vec::new());
        for route in routes.iter().filter(|route| route.protocol == "TCP") {
            for (client, family) in clients
                .iter()
                .flat_map(|client| FAMILIES.map(|family| (client, family)))
            {
                let name = format!("{:?} on {} at {}", client.link, route.name, route.target(family));
                let connection = client.connect(site, route, family);
                let connection = connection.unwrap_or_else(|error| panic!("{name}: {error}"));
                routed.0.push((name, client.link, connection));
            }
        }
        routed.assert_echoes("after opening");
        // It would end with its node.
        routed.0.retain(|(_, link, _)| *link != Link::OnNode);
        for (name, _, connection) in routed.0.iter().filter(|(_, link, _)| *link == Link::Narrow) {
            let greeting = connection.greeting;
            let route = (site.lab.boxes()).ip(greeting.endpoint, &format!("route get {}", greeting.peer.ip()));
            // All NAT clients share that address.
            let is_own = Mode::of(greeting.peer.ip()) == Mode::DirectReturn;
            assert_eq!(route.contains(&format!("mtu {NARROW_MTU}")), is_own, "{name}: {route}");
        }
        wait::until("the lossy link drops a packet", || {
            routed.assert_echoes("under loss");
            (site.lost_packets() > 0).then_some(()).ok_or_else(String::new)
        });
        routed
    }

    /// Fails with the verdict of every connection that is lost.
    pub(super) fn assert_echoes(&mut self, when: &str) {
        let lost = self.0.iter_mut().filter_map(|(name, link, connection)| {
            let start = Instant::now();
            let error = clients::echo(&mut connection.stream, 1, BYTES).err();
            assert!(
                *link != Link::Far || error.is_some() || start.elapsed() >= FAR,
                "{name} has no delay"
            );
            error.map(|error| format!("{name}: {error}"))
        });
        let lost: Vec<String> = lost.collect();
        assert!(lost.is_empty(), "connections were lost {when}: {lost:#?}");
    }
}
