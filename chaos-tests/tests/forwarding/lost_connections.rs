//! Promise: a connection survives its node, also if it is the route's first, or its client is told without having to send.
//!
//! Needs root, BIRD and the tools: ip, nft, openssl, ss.

use std::io::ErrorKind;

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::routed::Link;
use guideway_chaos_tests::lab::site::{FAMILIES, IPV4, Site, VICTIM};
use guideway_chaos_tests::lab::{NODES, others};
use guideway_chaos_tests::scenario::Fault;
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::{self, Connection};
use guideway_chaos_tests::workload::preamble::Preamble;
use guideway_chaos_tests::workload::servers::Greeting;
use rustix::process::Signal;

use crate::forwarding::cables::let_heartbeats_pass;
use crate::forwarding::second_chance::Routes;

/// Waits until the peers know so many proxied connections of each other.
fn wait_for_replicas(site: &Site) {
    let count =
        |nodes: &[u8], state| site.sample(nodes, "guideway_forwarding_proxied_connections", &[("state", state)]);
    wait::until("the peers know the proxied connections", || {
        let counts = [count(&NODES, "own"), count(&NODES, "replica")];
        (counts[0] > 0.0 && counts[1] == 2.0 * counts[0])
            .then_some(())
            .ok_or_else(|| format!("{counts:?}"))
    });
}

fn wait_until_lasting(site: &Site, route: &Route, newest: &Connection) {
    wait::until("the newest connection has lasted", || {
        let session = route.session(site, newest.client);
        (session["status"]["ageSeconds"].as_u64() >= Some(2))
            .then_some(())
            .ok_or_else(|| session.to_string())
    });
}

fn forwarded_routes(site: &Site) -> [Route; 2] {
    [
        Route::new(site, "TCP", Mode::Nat),
        Route::with_preamble(site, Preamble::ClientHello).with_servers(site),
    ]
}

pub(crate) fn first_connections_of_a_service_survive(site: &mut Site, fault: Fault<'_, Site>) {
    let routes = forwarded_routes(site);
    let mut connections = Vec::from_iter(
        routes
            .iter()
            .flat_map(|route| route.connect_during(5, || route.apply(site))),
    );
    site.wait_for_members();
    site.wait_for_handovers(&routes);
    site.gather_on(VICTIM);
    fault.inject(site);
    connections
        .iter_mut()
        .for_each(|connection| connection.assert_echoes(1000));
}

pub(crate) fn first_connections_after_a_restart_of_all_nodes_survive(site: &mut Site) {
    let routes = forwarded_routes(site);
    routes.iter().for_each(|route| route.serve(site));
    NODES.into_iter().for_each(|node| site.lab.cut_power(node));
    let mut connections = Vec::new();
    let later = routes[0].connect_during(5, || {
        connections = routes[1].connect_during(5, || NODES.into_iter().for_each(|node| site.lab.power_on(node)));
    });
    connections.extend(later);
    site.wait_for_members();
    site.wait_for_handovers(&routes);
    site.gather_on(VICTIM);
    site.lose_victim();
    connections
        .iter_mut()
        .for_each(|connection| connection.assert_echoes(1000));
}

/// With ECMP, those of the other nodes must go on.
pub(crate) fn silent_clients_of_a_lost_node_are_reset(site: &mut Site, fault: Fault<'_, Site>) {
    let routes = Routes::serve(site);
    site.gather_on(VICTIM);
    let mut connections = routes.open(site);
    let far = site
        .routed_clients()
        .into_iter()
        .find(|client| client.link == Link::Far)
        .expect("a client");
    site.lab.must(
        far.number,
        "nft 'add table inet strict; add chain inet strict input { type filter hook input priority 0; }; \
         add rule inet strict input meta l4proto tcp ct state != established drop'",
    );
    let far_connections = FAMILIES
        .into_iter()
        .cycle()
        .take(12)
        .map(|family| far.connect(site, &routes.plain, family));
    connections
        .plain
        .extend(far_connections.map(|connection| connection.expect("a connection")));
    wait_until_lasting(site, &routes.plain, connections.plain.last().expect("a connection"));
    wait_for_replicas(site);
    fault.inject(site);
    let is_lost = |greeting: &Greeting| Mode::proxy_of(greeting.peer.ip()) == Some(VICTIM);
    for connection in &mut connections.plain {
        match is_lost(&connection.greeting) {
            true => connection.assert_reset(),
            false => connection.assert_echoes(1000),
        }
    }
    for (stream, greeting) in &mut connections.tls {
        match is_lost(greeting) {
            true => assert_eq!(
                stream.sock.peek(&mut [0]).map_err(|error| error.kind()),
                Err(ErrorKind::ConnectionReset)
            ),
            false => clients::echo(stream, 1, 1000).expect("its node lives"),
        }
    }
    assert!(connections.tls.iter().any(|(_, greeting)| is_lost(greeting)));
    site.lab.must(far.number, "nft delete table inet strict");
}

pub(crate) fn clients_of_a_frozen_node_are_not_reset_before_it_dies(site: &mut Site) {
    // Only nodes with a flow table count their peers as synchronized.
    let _forwarded = Route::served(site, "TCP", Mode::Nat);
    let mut route = Route::new(site, "TCP", Mode::Proxy);
    route.inherits_mode = false;
    route.serve(site);
    site.gather_on(VICTIM);
    let mut connection = route.connect(IPV4);
    wait_until_lasting(site, &route, &connection);
    site.lab.signal(VICTIM, Signal::STOP);
    site.wait_for_takeover(&others(VICTIM));
    let_heartbeats_pass(site);
    site.lab.signal(VICTIM, Signal::CONT);
    // Second chances skip the node until its peers hear it again.
    site.wait_sample(&NODES, "guideway_forwarding_peers_synchronized", &[], 6.0);
    site.wait_for_members();
    assert_eq!(site.sample(&NODES, "guideway_forwarding_tickles_total", &[]), 0.0);
    connection.assert_echoes(1000);

    // The address has moved on since, and the process has been replaced.
    site.lab.upgrade(VICTIM);
    wait_for_replicas(site);
    site.lab.cut_power(VICTIM);
    connection.assert_reset();
}
