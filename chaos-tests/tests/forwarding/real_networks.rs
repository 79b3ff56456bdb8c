//! Promise: forwarding works on hosts with several networks, beside their own servers and firewalls, or the status says why not.
//!
//! Needs root, BIND, nginx and the tools: ethtool, ip, nft.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::SocketAddr;

use guideway_chaos_tests::lab::networks::{BACK_ENDS, back_end_host};
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site, UNCONFIGURED, VICTIM};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::named::{self, Named};
use guideway_chaos_tests::nginx::Nginx;
use guideway_chaos_tests::workload::clients::{self, Connection};
use guideway_chaos_tests::workload::preamble::Preamble;
use guideway_chaos_tests::workload::servers::BULK;
use guideway_chaos_tests::workload::traffic;
use guideway_chaos_tests::{manifest, wait};
use serde_json::json;

use crate::forwarding::auto::wait_for_mode;
use crate::forwarding::cables::let_heartbeats_pass;

const HEALTHY: &str = "guideway.dev/Healthy";

pub(crate) fn each_back_end_network_gets_its_own_sources(site: &mut Site) {
    for network in BACK_ENDS {
        let [first, last] = [200, 202].map(|last| back_end_host(network, last));
        let ranges = FAMILIES.map(|family| format!("{}-{}", first[family], last[family]));
        let pool = manifest::address_pool(&format!("back-{network}"), &ranges, json!({"purpose": "Source"}));
        site.lab.api(1).apply(&pool);
    }
    let (mut routes, mut connections) = (Vec::new(), Vec::new());
    for network in BACK_ENDS {
        for route in [
            Route::without_servers(site, "TCP", Mode::Nat),
            Route::with_preamble(site, Preamble::ClientHello),
        ] {
            let mut route = route.with_servers(site);
            route.endpoints = back_end_host(network, ENDPOINTS[usize::from(network)])
                .map(|address| (address, 1))
                .into();
            for connection in route.connect_during(2, || route.apply(site)) {
                let sources = [200, 201, 202].map(|last| back_end_host(network, last));
                assert!(
                    sources.as_flattened().contains(&connection.greeting.peer.ip()),
                    "{connection:?}"
                );
                connections.push(connection);
            }
            routes.push(route);
        }
    }
    site.wait_for_handovers(&routes);
    site.gather_on(VICTIM);
    for route in &routes {
        wait_for_mode(site, route, Mode::Nat, "");
        connections.extend(FAMILIES.map(|family| route.connect(family)));
    }
    site.wait_for_handovers(&routes);
    site.lab.guideway(1, "status --check").expect("no problem");
    site.lose_victim();
    connections
        .iter_mut()
        .for_each(|connection| connection.assert_echoes(BULK.bytes));
}

/// The default route is on another NIC than the addresses.
pub(crate) fn neighboring_addresses_stay_on_one_node(site: &mut Site) {
    let addresses = [100, 101].map(|last| site.lab.v4(last));
    let pool = manifest::address_pool(
        "pair",
        &addresses.map(|address| address.to_string()),
        json!({"defaultForwardingMode": "Auto"}),
    );
    site.lab.api(1).apply(&pool);
    let route = Route::new(site, "TCP", Mode::Nat);
    let mut objects = route.objects();
    objects[1]["spec"]["addresses"] = json!(addresses.map(|address| json!({"value": address})));
    site.lab.api(1).apply_together(&objects);
    addresses.iter().for_each(|address| site.lab.move_to(*address, 1));
    let moves = || site.sample(&NODES, "guideway_vip_moves_total", &[]);
    let before = moves();
    let mut connections = addresses
        .map(|address| Connection::open((address, route.port).into(), site.lab.v4(OUTSIDE)).expect("a connection"));
    let_heartbeats_pass(site);
    site.lab.guideway(1, "status --check").expect("no problem");
    assert_eq!(
        (moves(), addresses.map(|address| site.lab.holders(address))),
        (before, [vec![1], vec![1]])
    );
    for connection in &mut connections {
        assert!(addresses.contains(&connection.greeting.peer.ip()), "{connection:?}");
        connection.assert_echoes(BULK.bytes);
    }
}

pub(crate) fn jumbo_frames_pass_nodes_with_a_smaller_mtu(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Nat);
    let ends = [OUTSIDE, ENDPOINTS[0], ENDPOINTS[1]];
    let set_mtu = |mtu| {
        for number in ends {
            site.lab.must(number, &format!("ip link set eth0 mtu {mtu}"));
            site.lab
                .boxes()
                .on_switch(&format!("ip link set port{number} mtu {mtu}"));
        }
    };
    // With offload, veth passes a segment of any size.
    site.disable_offload(ends);
    set_mtu(9000);
    let mut connections = FAMILIES.map(|family| route.connect(family));
    let echoes = connections
        .each_mut()
        .map(|connection| clients::echo(&mut connection.stream, 1, BULK.bytes).map_err(|error| error.kind()));
    set_mtu(1500);
    assert_eq!(echoes, [Ok(()); 2]);
}

/// The endpoint completes the handshake only with the first data.
pub(crate) fn late_request_reaches_a_server_that_defers_accept(site: &Site) {
    let mut route = Route::with_preamble(site, Preamble::ProxyHeader);
    route.policy = json!({});
    route.set_weights(site, &[(ENDPOINTS[0], 1)]);
    let _nginx = site.lab.inside(ENDPOINTS[0], || {
        let address = SocketAddr::new(site.lab.v4(ENDPOINTS[0]), route.port);
        Nginx::serving(address, "deferred", "location / { return 200 $remote_addr; }")
    });
    route.endpoints.retain(|(address, _)| address.is_ipv4());
    route.apply(site);
    let mut clients = [(); 10].map(|()| {
        let from = SocketAddr::new(site.lab.v4(OUTSIDE), 0);
        let mut client = wait::until("a connection", || {
            traffic::connect_from(route.target(IPV4), from).map_err(|error| error.to_string())
        });
        let address = client.local_addr().expect("an address");
        client.write_all(&route.preamble.encode(address)).expect("room");
        (client, address)
    });
    wait::until("the last connection is older than a handover", || {
        let session = route.session(site, route.reported(clients[9].1));
        (session["status"]["ageSeconds"].as_u64() >= Some(1))
            .then_some(())
            .ok_or_else(|| session.to_string())
    });
    for is_handed_over in [false, true] {
        for (client, address) in &mut clients {
            if is_handed_over {
                route.handed_over(site, *address);
            }
            client
                .write_all(b"GET / HTTP/1.1\r\nHost: site.test\r\n\r\n")
                .expect("room");
            let mut answer = [0; 1000];
            let length = client.read(&mut answer).expect("an answer");
            let answer = String::from_utf8_lossy(&answer[..length]);
            assert!(answer.ends_with(&site.addresses[IPV4].to_string()), "{answer}");
        }
    }
}

/// BIND binds every address that appears, for UDP and TCP.
pub(crate) fn bind_on_the_nodes_is_balanced_by_udp_and_tcp(site: &mut Site) {
    let (address, port) = (site.addresses[IPV4], site.ports());
    let own = |node| site.lab.boxes().host(node);
    let _servers = NODES.map(|node| {
        site.lab.inside(node, || {
            Named::start_everywhere(&format!("node-{node}"), own(node), port)
        })
    });
    let to = NODES.map(|node| format!("--to {}:{port}", own(node))).join(" ");
    let assert_balanced = |transport: &str| {
        let mut seen = BTreeSet::new();
        wait::until(&format!("all servers answer with {transport}"), || {
            let answer = named::dig(
                (address, port).into(),
                &["who.example.test", "TXT", transport, "+time=1", "+tries=1"],
            )?;
            seen.extend(
                NODES
                    .into_iter()
                    .filter(|node| answer.contains(&format!("node-{node}"))),
            );
            (seen.len() == NODES.len())
                .then_some(())
                .ok_or_else(|| format!("{seen:?}"))
        });
    };
    for (name, flag, transport) in [("dns-udp", "--udp", "+notcp"), ("dns-tcp", "", "+tcp")] {
        let line = format!("expose {name} --address {address} --port {port} {flag} {to}");
        site.lab.guideway(1, &line).expect("served");
        assert_balanced(transport);
        let (holder, _) = site.lab.settled(address);
        wait::until("BIND has bound the floating address", || {
            site.lab
                .try_run(holder, &format!("ss -Hltnp src {address}:{port} | grep named"))
        });
    }
    for node in NODES {
        site.lab.move_to(address, node);
        ["+notcp", "+tcp"].into_iter().for_each(assert_balanced);
    }
    site.wait_for_status("No listener has a problem", true);
}

pub(crate) fn firewall_that_admits_only_the_nodes_is_named(site: &mut Site) {
    let route = Route::with_preamble(site, Preamble::ClientHello).with_servers(site);
    let (port, client, api) = (route.port, site.lab.v4(OUTSIDE), site.lab.api(1));
    for node in NODES {
        site.lab.must(
            node,
            &format!(
                "nft 'add table inet closed; add chain inet closed input {{ type filter hook input priority 0; }}; \
                 add rule inet closed input tcp dport {port} ip saddr {client} drop'"
            ),
        );
    }
    route.apply(site);
    let line = format!(
        "bash -c 'while :; do timeout 1 bash -c \": </dev/tcp/{}/{port}\" || read -rt 0.1 <> <(:) || :; done'",
        site.addresses[IPV4]
    );
    let clients = site.lab.boxes().start(OUTSIDE, &line);
    let message = api
        .wait_parent_condition(&route.object(), HEALTHY, "False", "PortBlocked")
        .message;
    assert!(
        message.contains(&format!("the client {client}")) && message.contains(&format!("ufw allow {port}/tcp")),
        "{message}"
    );
    assert!(site.lab.guideway(1, "status --check").is_err());
    drop(clients);
    NODES
        .iter()
        .for_each(|node| drop(site.lab.must(*node, "nft delete table inet closed")));
    wait::until("the route is healthy again", || {
        route.connect(IPV4).assert_echoes(100);
        site.lab.guideway(1, "status --check")
    });
}

/// Linux announces nothing when it gets an address.
pub(crate) fn host_that_takes_the_address_later_is_named(site: &mut Site) {
    let _route = Route::served(site, "TCP", Mode::Nat);
    site.wait_for_members();
    let_heartbeats_pass(site);
    let mac = site.lab.must(UNCONFIGURED, "cat /sys/class/net/eth0/address");
    for (address, flags) in site.addresses.into_iter().zip(["", " nodad"]) {
        site.lab
            .boxes()
            .ip(UNCONFIGURED, &format!("addr add {address} dev eth0{flags}"));
        let status = wait::until("the check fails", || {
            site.lab.guideway(1, "status --check").err().ok_or_else(String::new)
        });
        site.lab
            .boxes()
            .ip(UNCONFIGURED, &format!("addr flush dev eth0 to {address}"));
        assert!(
            status.contains(mac.trim()) && status.contains(&address.to_string()),
            "{status}"
        );
        wait::until("the check passes", || site.lab.guideway(1, "status --check"));
    }
}
