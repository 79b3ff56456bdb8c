//! Promise: traffic goes on through faults of one cable or of a switch, or the status names the cause.
//!
//! Needs root, which makes network namespaces, and the tools: ip, nft.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::workload::clients::Connection;
use guideway_chaos_tests::workload::servers::SMALL;
use guideway_chaos_tests::{manifest, wait};
use serde_json::json;
use socket2::{Domain, Protocol, Socket, Type};

const MOVES: &str = "guideway_vip_moves_total";

/// Drops the frames that match an nftables expression on both networks.
pub(crate) fn drop_on_switch(site: &Site, frames: &str) {
    for port in NODES
        .into_iter()
        .flat_map(|node| [format!("port{node}"), format!("second{node}")])
    {
        site.lab.boxes().on_switch(&format!(
            "nft 'add table netdev faults; add chain netdev faults {port} {{ type filter hook ingress device {port} priority 0; }}; \
             add rule netdev faults {port} {frames} drop'"
        ));
    }
}

/// Lets node 1 send heartbeats for four seconds, which is longer than a lease or an eligibility decision takes.
pub(crate) fn let_heartbeats_pass(site: &Site) {
    let (metric, sent) = ("guideway_vip_heartbeats_total", [("result", "sent")]);
    site.wait_sample(&[1], metric, &sent, site.sample(&[1], metric, &sent) + 80.0);
}

/// Clients on `eth0`; endpoints, source addresses and Raft on `eth1`. Node 1 has the addresses, and an open connection.
fn two_nics(site: &Site, mode: Mode, answers_pings: bool) -> (Route, Connection) {
    let behind = |last| IpAddr::from(site.lab.boxes().second_host(last));
    let sources = [format!("{}-{}", behind(200), behind(202))];
    site.lab.api(1).apply(&manifest::address_pool(
        "sources",
        &sources,
        json!({"purpose": "Source"}),
    ));
    if !answers_pings {
        site.filter_pings(&ENDPOINTS);
    }
    let mut route = Route::new(site, "TCP", mode);
    route.endpoints = vec![(behind(ENDPOINTS[0]), 1)];
    route.apply(site);
    site.lab.move_to(site.addresses[IPV4], 1);
    let_heartbeats_pass(site);
    let connection = route.connect_to(IPV4, ENDPOINTS[0]);
    (route, connection)
}

pub(crate) fn owner_that_reaches_no_endpoint_gives_up_the_address(site: &mut Site) {
    let (route, _) = two_nics(site, Mode::Proxy, true);
    let (address, endpoint) = (site.addresses[IPV4], route.endpoints[0].0);
    let moves = site.sample(&NODES, MOVES, &[]);
    drop_on_switch(site, &format!("ip daddr {endpoint}"));
    let_heartbeats_pass(site);
    assert_eq!(site.sample(&NODES, MOVES, &[]), moves, "no node is better");

    site.lab.boxes().on_switch("nft 'flush chain netdev faults second2'");
    site.lab.sole_owner(address, &[2]);
    route.connect_to(IPV4, ENDPOINTS[0]);
    site.wait_for_status(
        &format!("no endpoint of route {}/{}", manifest::NAMESPACE, route.name),
        true,
    );

    // An impaired node is still better than none.
    site.lab.boxes().on_switch("ip link set port2 down");
    site.lab.sole_owner(address, &[1, 3]);
}

pub(crate) fn endpoints_that_filter_pings_are_probed_by_syn(site: &mut Site) {
    let (route, _) = two_nics(site, Mode::Proxy, false);
    let (node, endpoint) = (site.lab.boxes().second_host(1), route.endpoints[0].0);
    drop_on_switch(site, &format!("ip saddr {node} ip daddr {endpoint}"));
    site.lab.sole_owner(site.addresses[IPV4], &[2, 3]);
    route.connect_to(IPV4, ENDPOINTS[0]);
}

pub(crate) fn blocked_source_address_is_named_before_a_client_connects(site: &mut Site) {
    let (route, connection) = two_nics(site, Mode::Nat, true);
    let source = connection.greeting.peer.ip();
    site.lab.must(
        ENDPOINTS[0],
        &format!(
            "nft 'add table ip host; add chain ip host in {{ type filter hook input priority 0; }}; \
             add rule ip host in ip saddr {source} drop'"
        ),
    );
    let status = site.wait_for_status("node box-1: SourceAddressBlocked", true);
    assert!(
        status.contains(&format!("not the NAT source address {source}")),
        "{status}"
    );
    site.lab.sole_owner(site.addresses[IPV4], &[2, 3]);
    route.connect_to(IPV4, ENDPOINTS[0]);
    site.lab.must(ENDPOINTS[0], "nft delete table ip host");
    site.wait_for_status("SourceAddressBlocked", false);
}

pub(crate) fn dry_run_counts_resets_when_probes_do_not_arrive(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Proxy);
    site.gather_on(1);
    let _connection = route.connect(IPV4);
    let wait_for_dry_run = |resets| {
        wait::until(&format!("the dry run counts a reset: {resets}"), || {
            let drain = manifest::node_drain("box-1");
            let output = site.lab.guideway(2, &format!("apply --dry-run -f - <<<'{drain}'"))?;
            (output.contains("be reset") == resets).then_some(()).ok_or(output)
        });
    };
    wait_for_dry_run(false);
    // A source guard would do the same to second chances: the packets are for another address than the port's.
    let peer = site.lab.boxes().second_host(1);
    site.lab.boxes().on_switch(&format!(
        "nft 'add table netdev faults; add chain netdev faults guard {{ type filter hook egress device port1 priority 0; }}; \
         add rule netdev faults guard ip daddr {peer} drop'"
    ));
    site.wait_for_status("node box-1: InterfaceIsolated", true);
    wait_for_dry_run(true);
    site.lab.pass_frames();
    wait_for_dry_run(false);
}

pub(crate) fn nat_connection_survives_the_loss_of_either_cable(site: &mut Site) {
    let (route, mut connection) = two_nics(site, Mode::Nat, true);
    let address = site.addresses[IPV4];
    for cable in ["port1", "second1"] {
        site.lab.move_to(address, 1);
        site.lab.sole_owner(connection.greeting.peer.ip(), &[1]);
        site.lab.boxes().on_switch(&format!("ip link set {cable} down"));
        site.lab.sole_owner(address, &[2, 3]);
        site.lab.sole_owner(connection.greeting.peer.ip(), &[2, 3]);
        connection.assert_echoes(SMALL.bytes);
        route.connect_to(IPV4, ENDPOINTS[0]);
        site.lab.boxes().on_switch(&format!("ip link set {cable} up"));
    }
    assert_eq!(
        site.sample(&[2, 3], MOVES, &[("reason", "OwnerBehind")]),
        0.0,
        "the move did not wait for Raft to stall"
    );
}

pub(crate) fn nat_replies_follow_the_routing_table(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Nat);
    let client = IpAddr::from([198, 51, 100, 7]);
    NODES
        .iter()
        .for_each(|node| drop(site.lab.must(*node, "ip route del default")));
    // The outside box is the client's router, and does not answer ARP for the client.
    site.lab.must(
        OUTSIDE,
        &format!(
            "ip addr add {client} dev lo; cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce"
        ),
    );
    std::thread::scope(|scope| {
        let connecting = scope.spawn(|| {
            wait::until("a connection", || {
                Connection::open(route.target(IPV4), client).map_err(|error| error.to_string())
            })
        });
        site.wait_sample(
            &NODES,
            "guideway_forwarding_packets_dropped_total",
            &[("reason", "no_route")],
            1.0,
        );
        for node in NODES {
            site.lab.must(
                node,
                &format!("ip route add default via {}", site.lab.boxes().second_host(OUTSIDE)),
            );
        }
        connecting.join().expect("no panic").assert_echoes(SMALL.bytes);
    });
}

pub(crate) fn addresses_stay_when_the_switch_suppresses_broadcast(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Proxy);
    site.gather_on(1);
    let_heartbeats_pass(site);
    let mut connections = FAMILIES.map(|family| route.connect(family));
    drop_on_switch(site, "ether daddr & 01:00:00:00:00:00 == 01:00:00:00:00:00");
    let_heartbeats_pass(site);
    assert_eq!(site.addresses.map(|address| site.lab.settled(address).0), [1, 1]);
    connections
        .iter_mut()
        .for_each(|connection| connection.assert_echoes(SMALL.bytes));
}

pub(crate) fn lost_records_are_reported_without_traffic(site: &mut Site) {
    let _route = Route::served(site, "TCP", Mode::Nat);
    site.gather_on(1);
    let wait_for_problems = |count| {
        wait::until(&format!("{count} nodes miss records"), || {
            let found = site.sample(&NODES, "guideway_forwarding_host_problem", &[("reason", "RecordsLost")]);
            if found == count { Ok(()) } else { Err(found.to_string()) }
        });
    };
    drop_on_switch(
        site,
        &format!("ip saddr {} udp dport 7446", site.lab.boxes().second_host(1)),
    );
    wait_for_problems(2.0);
    site.lab.pass_frames();
    wait_for_problems(0.0);
}

pub(crate) fn routed_neighbour_advertisement_claims_no_address(site: &mut Site) {
    let address = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 0x100);
    let mac_option = [2, 1, 2, 0, 0, 0, 0, 1];
    let advertisement = [&[136, 0, 0, 0, 0x20, 0, 0, 0][..], &address.octets(), &mac_option].concat();
    let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6)).expect("a raw socket");
    let (hop_limit, stop) = (AtomicU32::new(255), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _stop = wait::StopOnDrop(&stop);
        scope.spawn(|| {
            while !stop.load(Relaxed) {
                socket.set_unicast_hops_v6(hop_limit.load(Relaxed)).expect("an option");
                for node in NODES.map(|node| SocketAddr::new(site.lab.v6(node.into()), 0)) {
                    socket.send_to(&advertisement, &node.into()).expect("a route");
                }
                wait::pause();
            }
        });
        let route = Route::new(site, "TCP", Mode::Proxy);
        route.apply(site);
        site.wait_for_status("another host (MAC 02:00:00:00:00:01)", true);
        hop_limit.store(254, Relaxed);
        site.lab.settled(address.into());
    });
}

pub(crate) fn broadcast_address_and_rp_filter_are_named(site: &mut Site) {
    let announce = |name: &str, address: String, fields| {
        let mut gateway = manifest::gateway_with(name, json!([{"name": "web", "port": 80, "protocol": "TCP"}]));
        gateway["spec"]["addresses"] = json!([{"value": address}]);
        site.lab
            .api(1)
            .apply_all(&[manifest::address_pool(name, &[address], fields), gateway.clone()]);
        gateway
    };
    let gateway = announce("broadcast", site.lab.v4(255).to_string(), json!({}));
    site.wait_for_status("it is the broadcast address", true);
    site.lab.api(1).wait_condition(&gateway, "Programmed", "False");
    let mut service = manifest::service("web", 81);
    service["spec"]["type"] = json!("LoadBalancer");
    service["spec"]["loadBalancerIP"] = json!(site.lab.v4(255));
    site.lab.api(1).apply(&service);
    wait::until("the Service names the cause", || {
        let ready = site
            .lab
            .api(1)
            .wait_condition(&service, "guideway.dev/LoadBalancerReady", "False");
        (ready.message.contains("it is the broadcast address").then_some(())).ok_or(ready.message)
    });

    for node in NODES {
        site.lab.must(
            node,
            "ip -4 addr flush dev eth0; echo 2 >/proc/sys/net/ipv4/conf/eth0/rp_filter",
        );
    }
    announce("unnumbered", "203.0.113.9".to_owned(), json!({"interface": "eth0"}));
    site.wait_for_status("rp_filter drops heartbeats on eth0", true);
    site.wait_for_status("HeartbeatsBlocked", false);
}
