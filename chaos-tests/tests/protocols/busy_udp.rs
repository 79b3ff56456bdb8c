//! Promise: with default settings, a client that sends each request from a new port is served, also when a server is lost.
//!
//! Needs root and the tools: ip, nft.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site, UNCONFIGURED};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::Flow;

const MODES: [Mode; 2] = [Mode::Nat, Mode::Proxy];

fn served(site: &Site, mode: Mode, boxes: &[u8]) -> Route {
    let mut route = Route::without_servers(site, "UDP", mode);
    route.inherits_mode = mode == Mode::Nat;
    route.endpoints = boxes.iter().map(|number| (site.lab.v4(*number), 1)).collect();
    route.servers = boxes
        .iter()
        .map(|number| (*number, route.start_server(site, *number, route.port)))
        .collect();
    route.apply(site);
    route.wait_for_all(IPV4, mode.name(), |greeting| Mode::of(greeting.peer.ip()) == mode);
    route
}

/// Asks as a resolver does. A flow gives way only after a second, which this client is fast enough to notice.
fn is_answered(route: &Route, from: SocketAddr, tries: usize) -> bool {
    let socket = UdpSocket::bind(from).expect("a free port");
    socket
        .set_read_timeout(Some(Duration::from_secs(1)))
        .expect("SO_RCVTIMEO");
    (0..tries).any(|_| {
        socket.send_to(&[0; 64], route.target(IPV4)).expect("sent");
        socket.recv(&mut [0; 200]).is_ok()
    })
}

pub(crate) fn idle_flows_give_way_at_the_limits(site: &mut Site) {
    let clients = site.add_clients(70);
    // The proxy runs out of file descriptors or of ports, whichever it has fewer of.
    for (mode, ports) in [
        (Mode::Nat, "32768 60999"),
        (Mode::Proxy, "32768 60999"),
        (Mode::Proxy, "32768 42767"),
    ] {
        if ports != "32768 60999" {
            for node in NODES {
                site.lab
                    .must(node, &format!("echo {ports} >/proc/sys/net/ipv4/ip_local_port_range"));
                site.lab.upgrade(node);
            }
        }
        let route = served(site, mode, &ENDPOINTS[..1]);
        // More than one client's limit, and then more than the ports toward the endpoint.
        let one = (10_000..28_000).map(|port| SocketAddr::new(clients[0], port));
        let many =
            (10_000..16_500).flat_map(|port| clients[1..].iter().map(move |client| SocketAddr::new(*client, port)));
        let mut repeated = 0;
        for (number, from) in one
            .chain(many)
            .take(if mode == Mode::Nat { usize::MAX } else { 24_000 })
            .enumerate()
        {
            if !is_answered(&route, from, 1) {
                repeated += 1;
                assert!(
                    repeated < 20 && is_answered(&route, from, 2),
                    "{mode:?}, {ports}: request {number}, from {from}"
                );
            }
        }
        route
            .objects()
            .iter()
            .rev()
            .for_each(|object| site.lab.api(1).delete(object));
    }
}

pub(crate) fn only_client_leaves_a_server_without_power(site: &mut Site) {
    let client: IpAddr = site.lab.v4(OUTSIDE);
    for mode in MODES {
        let route = served(site, mode, &[ENDPOINTS[0], UNCONFIGURED]);
        let port = format!("port{UNCONFIGURED}");
        site.lab.drop_frames(&port, "egress");
        wait::until("twenty requests in a row are answered", || {
            let is_served = (0..20).all(|_| is_answered(&route, SocketAddr::new(client, 0), 1));
            is_served.then_some(()).ok_or(format!("{mode:?}"))
        });
        site.lab.pass_frames();
        let other = site.add_clients(if mode == Mode::Nat { 80 } else { 90 })[0];
        let reaches =
            |_| Flow::open(route.target(IPV4), other).is_ok_and(|flow| flow.greeting.endpoint == UNCONFIGURED);
        assert!(
            (0..40).any(reaches),
            "{mode:?}: the server is ejected for another client"
        );
    }
}
