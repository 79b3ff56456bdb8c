//! Promise: drains, upgrades, partitions and node losses also keep connections when they coincide.
//!
//! Needs root, which makes network namespaces, and BIRD, and the tools: ip, nft.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::forwarding::cables::{drop_on_switch, let_heartbeats_pass};
use guideway_chaos_tests::lab::OUTSIDE;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::workload::clients::Connection;
use guideway_chaos_tests::workload::servers::SMALL;
use guideway_chaos_tests::{manifest, wait};
use rustix::process::Signal;

fn served_by_node_1(site: &Site, mode: Mode) -> Route {
    let route = Route::served(site, "TCP", mode);
    site.gather_on(1);
    route
}

pub(crate) fn upgrade_of_a_drained_node_keeps_second_chances(site: &mut Site) {
    let route = served_by_node_1(site, Mode::Proxy);
    let mut connections = FAMILIES.map(|family| route.connect(family));
    site.lab.api(2).apply(&manifest::node_drain("box-1"));
    site.wait_for_takeover(&[2, 3]);
    site.lab.upgrade(1);
    let_heartbeats_pass(site);
    assert_all_echo(&mut connections);
}

/// With so many, ECMP sends some to each of the other nodes.
fn proxied_by(route: &Route, node: u8) -> Vec<Connection> {
    let connections = FAMILIES.into_iter().cycle().map(|family| route.connect(family));
    let own = connections.filter(|connection| Mode::proxy_of(connection.greeting.peer.ip()) == Some(node));
    own.take(24).collect()
}

fn assert_all_echo(connections: &mut [Connection]) {
    connections
        .iter_mut()
        .for_each(|connection| connection.assert_echoes(SMALL.bytes));
}

pub(crate) fn drained_node_is_upgraded_while_a_peer_port_is_blocked(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Proxy);
    let mut connections = proxied_by(&route, 3);
    site.lab.api(1).apply(&manifest::node_drain("box-3"));
    site.wait_for_takeover(&[1, 2]);
    for side in ["saddr", "daddr"] {
        let address = site.lab.boxes().second_host(2);
        drop_on_switch(site, &format!("ip {side} {address} tcp dport 7444"));
    }
    let_heartbeats_pass(site);
    site.lab.upgrade(3);
    let_heartbeats_pass(site);
    assert_all_echo(&mut connections);
}

pub(crate) fn second_chances_avoid_a_node_without_its_client_link(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Proxy);
    let mut connections = proxied_by(&route, 3);
    site.lab.api(1).apply(&manifest::node_drain("box-3"));
    site.wait_for_takeover(&[1, 2]);
    site.lab.boxes().on_switch("ip link set port2 down");
    // As a network manager does with a link that has no carrier.
    site.lab.must(2, "ip addr flush dev eth0");
    site.wait_for_takeover(&[1]);
    let_heartbeats_pass(site);
    assert_all_echo(&mut connections);
}

/// Node 3 passes the packets of node 2's connections through node 1.
pub(crate) fn node_that_stalls_after_an_upgrade_resets_no_second_chance(site: &mut Site) {
    let route = served_by_node_1(site, Mode::Proxy);
    let _keeps_node_1_in_the_ring = FAMILIES.map(|family| route.connect(family));
    site.gather_on(2);
    let mut connections = FAMILIES.map(|family| route.connect(family));
    site.gather_on(3);
    site.lab.upgrade(1);
    site.lab.signal(1, Signal::STOP);
    let (metric, sent) = ("guideway_vip_heartbeats_total", [("result", "sent")]);
    site.wait_sample(&[3], metric, &sent, site.sample(&[3], metric, &sent) + 100.0);
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = wait::StopOnDrop(&done);
        scope.spawn(|| {
            while !done.load(Ordering::Relaxed) {
                assert_all_echo(&mut connections);
                wait::pause();
            }
        });
        site.lab.signal(1, Signal::CONT);
        site.wait_for_members();
    });
}

/// firewalld drops packets while it reloads, and the other nodes take the owner for lost.
pub(crate) fn owner_that_misses_heartbeats_keeps_the_connections_whose_clients_are_alive(site: &mut Site) {
    let route = served_by_node_1(site, Mode::Proxy);
    let mut alive = FAMILIES.map(|family| route.connect(family));
    let gone = route.connect(IPV4);
    site.lab.must(
        OUTSIDE,
        "nft 'add table ip host; add chain ip host out { type filter hook output priority 0; }; \
         add rule ip host out tcp flags & rst == rst drop'",
    );
    drop(gone);
    site.lab.must(OUTSIDE, "nft delete table ip host");

    site.lab.must(
        1,
        "nft 'add table inet reload; add chain inet reload out { type filter hook output priority 0; }; \
         add rule inet reload out udp dport 7446 drop'",
    );
    site.wait_for_takeover(&[2, 3]);
    site.lab.must(1, "nft delete table inet reload");
    let_heartbeats_pass(site);
    assert_all_echo(&mut alive);

    drop(alive);
    let (api, drain) = (site.lab.api(2), manifest::node_drain("box-1"));
    api.apply(&drain);
    api.wait_condition(&drain, "Drained", "True");
}

pub(crate) fn records_are_sent_while_the_peer_port_is_blocked(site: &mut Site) {
    let route = served_by_node_1(site, Mode::Nat);
    for side in ["saddr", "daddr"] {
        drop_on_switch(
            site,
            &format!("ip {side} {} tcp dport 7444", site.lab.boxes().second_host(1)),
        );
    }
    let_heartbeats_pass(site);
    let mut connections = FAMILIES.map(|family| route.connect(family));
    site.lab.cut_power(1);
    site.wait_for_takeover(&[2, 3]);
    assert_all_echo(&mut connections);
}

pub(crate) fn drain_waits_for_the_connections_of_a_lost_node(site: &mut Site) {
    let route = served_by_node_1(site, Mode::Nat);
    let mut connection = route.connect_to(IPV4, ENDPOINTS[0]);
    let (api, drain) = (
        site.lab.api(2),
        manifest::drain("server", SocketAddr::new(site.lab.v4(ENDPOINTS[0]), route.port)),
    );
    api.apply(&drain);
    api.wait_condition(&drain, "Drained", "False");
    // Without carrier no node takes the address, which stretches the time in which none carries the flow.
    site.lab
        .boxes()
        .on_switch("ip link set port2 down; ip link set port3 down");
    site.lab.cut_power(1);
    let status = wait::until("a count without node 1", || {
        let status = api.read(&drain)["status"].take();
        if status["remaining"].to_string().contains("box-1") {
            Err(status.to_string())
        } else {
            Ok(status)
        }
    });
    assert_eq!(status["phase"], "Draining", "{status}");
    site.lab.boxes().on_switch("ip link set port2 up; ip link set port3 up");
    site.wait_for_takeover(&[2, 3]);
    connection.assert_echoes(SMALL.bytes);
    drop(connection);
    api.wait_condition(&drain, "Drained", "True");
}
