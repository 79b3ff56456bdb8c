//! Promise: NAT forwards to endpoints on the nodes themselves, and their connections survive when the address moves onto or off the
//! endpoint's node.
//!
//! Needs root, BIRD and the tools: ethtool, ip, nft.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use crate::forwarding::auto::wait_for_mode;
use crate::forwarding::diagnosis::assert_diagnosed;
use crate::forwarding::floods::{self, COOKIES};
use crate::forwarding::packets::{add_router, remote};
use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, REMOTE, Site, VICTIM};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::scenario::Fault;
use guideway_chaos_tests::workload::clients::Connection;
use guideway_chaos_tests::workload::servers::{BULK, Server};

/// Far longer than a failover and the retransmission backoff that follows it.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The servers use the wildcard address, so their port is not the listener's.
fn route_to_nodes(site: &Site, protocol: &'static str, mode: Mode, nodes: &[u8]) -> Route {
    let mut route = Route::without_servers(site, protocol, mode);
    let port = route.port + 1;
    route.endpoint_port = Some(port);
    for node in nodes {
        let server = site.lab.inside(*node, || match protocol {
            "UDP" => Server::udp(*node, port, &[Ipv6Addr::UNSPECIFIED.into()]),
            _ => Server::tcp(*node, port),
        });
        route.servers.insert(*node, server);
    }
    route.set_weights(site, &Vec::from_iter(nodes.iter().map(|node| (*node, 1))));
    route
}

/// Serves TCP and UDP from nodes 1 and 2. The last route's servers are bound to the endpoints' addresses, on the listener's port.
fn serve(site: &Site) -> [Route; 3] {
    let [tcp, udp] = ["TCP", "UDP"].map(|protocol| route_to_nodes(site, protocol, Mode::Nat, &[1, 2]));
    let mut bound = Route::without_servers(site, "UDP", Mode::Nat);
    let server = site.lab.inside(1, || Server::udp(1, bound.port, &site.host(1)));
    bound.servers.insert(1, server);
    bound.set_weights(site, &[(1, 1)]);
    let routes = [tcp, udp, bound];
    routes.iter().for_each(|route| route.start(site));
    site.wait_for_members();
    routes.iter().for_each(|route| route.serve(site));
    routes
}

fn assert_fragments_pass(routes: &[Route]) {
    for (route, family) in routes[1..]
        .iter()
        .flat_map(|route| FAMILIES.map(|family| (route, family)))
    {
        for bytes in [1500, 2400, 4001, BULK.bytes] {
            route.flow(family).assert_kept(bytes);
        }
    }
}

pub(crate) fn connections_survive_moves_and_a_power_cut(site: &mut Site, fault: Fault<'_, Site>) {
    let routes = serve(site);
    let mut load = Load::new(TIMEOUT);
    for holder in [VICTIM, 1, 2, VICTIM] {
        site.gather_on(holder);
        load.assert_progress(&format!("after the move to node {holder}"));
        routes.iter().for_each(|route| route.serve(site));
        load.add(&routes, 16);
        assert_fragments_pass(&routes);
    }
    site.disable_offload([OUTSIDE, 2]);
    fault.inject(site);
    load.assert_progress("after the power cut");
    assert_fragments_pass(&routes);
    load.finish();
}

pub(crate) fn resets_cookies_and_refusals(site: &mut Site) {
    let routes = [route_to_nodes(site, "TCP", Mode::Nat, &[1])];
    let [route] = &routes;
    route.serve(site);
    site.gather_on(1);
    for family in FAMILIES {
        // A client on the node is proxied, through loopback.
        let (target, own) = (route.target(family), site.host(1)[family]);
        let mut proxied = site.lab.inside(1, || Connection::open(target, own)).expect("served");
        proxied.assert_echoes(BULK.bytes);
        assert_eq!(Mode::of(proxied.greeting.peer.ip()), Mode::Proxy);
    }

    let mut closed = route_to_nodes(site, "TCP", Mode::Nat, &[1]);
    closed.serve(site);
    closed.servers.clear();
    for family in FAMILIES {
        let error = closed.try_connect(family).expect_err("the port is closed");
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);
    }

    let mut direct = Route::new(site, "TCP", Mode::DirectReturn);
    direct.set_weights(site, &[(1, 1), (ENDPOINTS[0], 1)]);
    direct.apply(site);
    assert_diagnosed(site, &direct, "EndpointNotForwardable", "on a node itself");
    let mut looped = route_to_nodes(site, "TCP", Mode::Nat, &NODES);
    looped.endpoints = vec![(IpAddr::from([127, 0, 0, 1]), 1), (Ipv6Addr::LOCALHOST.into(), 1)];
    looped.apply(site);
    assert_diagnosed(site, &looped, "EndpointNotForwardable", "a loopback address");

    let renew = floods::flood(site, &routes, 1.0);
    renew();
    for family in FAMILIES {
        route.connect(family).assert_echoes(BULK.bytes);
    }
    site.wait_sample(&[1], COOKIES, &[("result", "accepted")], 2.0);
}

pub(crate) fn replies_fit_the_path_mtu(site: &mut Site) {
    add_router(site);
    let route = route_to_nodes(site, "TCP", Mode::Nat, &[1]);
    route.serve(site);
    site.gather_on(1);
    route.serve(site);
    site.disable_offload([OUTSIDE]);
    for family in FAMILIES {
        // The MSS of a client with jumbo frames.
        let (address, client) = (site.addresses[family], remote(REMOTE)[family]);
        let jumbo = format!("route add {address} dev eth0 advmss 8960");
        site.lab.boxes().ip(OUTSIDE, &jumbo);
        route.connect(family).assert_echoes(BULK.bytes);

        let opened = site
            .lab
            .inside(REMOTE, || Connection::open(route.target(family), client));
        opened.expect("served").assert_echoes(BULK.bytes);
    }
}

/// The host routes a packet again after DNAT, and then refuses a source address of its own.
pub(crate) fn auto_proxies_a_published_port_on_every_node(site: &mut Site) {
    let route = route_to_nodes(site, "TCP", Mode::Nat, &[1]);
    let published = route.port + 1;
    let container = SocketAddr::from(([172, 17, 0, 1], published));
    site.lab.must(
        1,
        &format!(
            "nft 'add chain ip docker output {{ type nat hook output priority -100; }}; \
             add rule ip docker output fib daddr type local jump published; \
             add rule ip docker published tcp dport {published} dnat to {container}'"
        ),
    );
    route.apply(site);
    wait_for_mode(site, &route, Mode::Proxy, "instead of publishing its port");
    site.lab.must(1, "nft flush chain ip docker published");
    wait_for_mode(site, &route, Mode::Nat, "");
    route.connect(IPV4).assert_echoes(BULK.bytes);
}
