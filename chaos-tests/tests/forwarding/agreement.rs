//! Promise: every node sends a client with affinity to the same endpoint, on both data paths.
//!
//! Needs root, BIRD and the tools: ip, nft.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site};
use guideway_chaos_tests::lab::{OUTSIDE, bgp, others};
use guideway_chaos_tests::workload::clients::{Connection, Flow};
use guideway_chaos_tests::workload::servers::Greeting;
use guideway_chaos_tests::{manifest, wait};
use serde_json::{Value, json};

use crate::forwarding::cables::drop_on_switch;

/// ECMP sends so many sessions of a client through more than one node.
const SESSIONS: usize = 12;

/// The endpoint of each client.
type Placement = BTreeMap<IpAddr, u8>;

/// A route for each data path. Without `is_checked`, a redispatch moves a client.
fn routes(site: &Site, protocol: &'static str, policy: &Value, is_checked: bool) -> [Route; 2] {
    [Mode::Proxy, Mode::Nat].map(|mode| {
        let mut route = Route::new(site, protocol, mode);
        route.policy = policy.clone();
        route.endpoints.retain(|(address, _)| address.is_ipv4());
        if is_checked {
            // On a port of their own, the checks miss an outage of the service.
            let port = route.port + 1;
            for number in ENDPOINTS {
                route
                    .servers
                    .insert(100 + number, route.start_server(site, number, port));
            }
            route.policy["healthCheck"] =
                json!({"active": {"type": "TCP", "interval": "500ms", "overrides": {"port": port}}});
        }
        serve(site, &route);
        route
    })
}

fn serve(site: &Site, route: &Route) {
    let mut objects = route.objects();
    if route.policy.get("standby").is_some() {
        let endpoints = objects[0]["spec"]["endpoints"].as_array_mut().expect("endpoints");
        (endpoints.iter_mut().skip(1)).for_each(|endpoint| endpoint["backup"] = true.into());
    }
    objects[1]["spec"]["addresses"] = json!([{"value": site.addresses[IPV4]}]);
    site.lab.api(1).apply_together(&objects);
    site.lab.api(1).wait_condition(&objects[1], "Programmed", "True");
    route.wait_for_all(IPV4, route.mode.name(), |greeting| {
        Mode::of(greeting.peer.ip()) == route.mode
    });
}

fn policy(algorithm: &str, replication: &str) -> Value {
    json!({"loadBalancer": {"type": algorithm}, "affinity": {"type": "ClientIP", "replication": replication}})
}

fn visit(route: &Route, client: IpAddr) -> Result<Greeting, String> {
    let greeting = match route.protocol {
        "UDP" => Flow::open(route.target(IPV4), client).map(|flow| flow.greeting),
        _ => Connection::open(route.target(IPV4), client).map(|connection| connection.greeting),
    };
    greeting.map_err(|error| format!("{client}: {error}"))
}

/// The agreement oracle: waits until all sessions of each client reach one endpoint.
fn agreed(route: &Route, clients: &[IpAddr]) -> Placement {
    wait::until(&format!("the nodes agree on the clients of {}", route.name), || {
        let placed = clients.iter().map(|client| {
            let reached = (0..SESSIONS).map(|_| Ok(visit(route, *client)?.endpoint));
            match Vec::from_iter(reached.collect::<Result<BTreeSet<u8>, String>>()?)[..] {
                [endpoint] => Ok((*client, endpoint)),
                ref several => Err(format!("{client} reaches {several:?}")),
            }
        });
        placed.collect()
    })
}

fn wait_for_placement(route: &Route, clients: &[IpAddr], expected: &Placement) {
    wait::until_equal(&route.name, expected, || agreed(route, clients));
}

fn all_at(clients: &[IpAddr], endpoint: u8) -> Placement {
    clients.iter().map(|client| (*client, endpoint)).collect()
}

fn endpoint_of(site: &Site, route: &Route, number: u8) -> SocketAddr {
    SocketAddr::new(site.lab.v4(number), route.port)
}

pub(crate) fn parallel_first_sessions_end_on_one_endpoint(site: &mut Site) {
    let clients = site.add_clients(60);
    for (protocol, algorithm) in [
        ("TCP", "LeastConnections"),
        ("TCP", "RoundRobin"),
        ("UDP", "LeastConnections"),
        ("UDP", "RoundRobin"),
    ] {
        for route in routes(site, protocol, &policy(algorithm, "Always"), false) {
            std::thread::scope(|scope| {
                for client in clients.iter().flat_map(|client| [*client; 4]) {
                    let route = &route;
                    scope.spawn(move || visit(route, client));
                }
            });
            agreed(&route, &clients);
        }
    }
}

pub(crate) fn path_fault_of_one_node_moves_no_client(site: &mut Site) {
    let clients = site.add_clients(70);
    let routes = ["OnChange", "Always"].map(|replication| routes(site, "TCP", &policy("Maglev", replication), true));
    let before = Vec::from_iter(routes.iter().flatten().map(|route| (route, agreed(route, &clients))));
    let unreachable = format!("unreachable {}", site.lab.v4(ENDPOINTS[0]));
    site.lab.must(1, &format!("ip route add {unreachable}"));
    for (route, placement) in &before {
        for (client, _) in placement.iter().filter(|(_, endpoint)| **endpoint == ENDPOINTS[0]) {
            wait::until("a diverted session", || {
                let endpoint = visit(route, *client)?.endpoint;
                (endpoint != ENDPOINTS[0]).then_some(()).ok_or_else(String::new)
            });
        }
    }
    site.lab.must(1, &format!("ip route del {unreachable}"));
    for (route, placement) in &before {
        wait_for_placement(route, &clients, placement);
    }
}

pub(crate) fn short_outage_moves_a_client_on_all_nodes_or_none(site: &mut Site) {
    let clients = &site.add_clients(80)[..1];
    for is_checked in [true, false] {
        for mut route in routes(site, "TCP", &policy("Maglev", "Always"), is_checked) {
            let before = agreed(&route, clients);
            let endpoint = before[&clients[0]];
            route.servers.remove(&endpoint);
            let other = wait::until("a redispatch", || {
                let reached = visit(&route, clients[0])?.endpoint;
                (reached != endpoint).then_some(reached).ok_or_else(String::new)
            });
            if !is_checked {
                wait_for_pin(site, &route, endpoint_of(site, &route, other), clients[0]);
            }
            route
                .servers
                .insert(endpoint, route.start_server(site, endpoint, route.port));
            wait_for_placement(
                &route,
                clients,
                &if is_checked { before } else { all_at(clients, other) },
            );
        }
    }
}

/// Opens sessions until then, because a move loses against a pin that its node had not seen yet.
fn wait_for_pin(site: &Site, route: &Route, endpoint: SocketAddr, client: IpAddr) {
    wait::until(&format!("{client} is pinned to {endpoint} on {}", route.name), || {
        visit(route, client)?;
        let pins = site.lab.api(1).list("/apis/guideway.dev/v1alpha1/pins", 1000)?;
        let is_it = |pin: &Value| {
            pin["spec"]["endpoint"] == endpoint.to_string()
                && pin["spec"]["client"].to_string().contains(&client.to_string())
        };
        pins.iter()
            .any(is_it)
            .then_some(())
            .ok_or_else(|| String::from_iter(pins.iter().map(|pin| format!("\n{}", pin["spec"]["message"]))))
    });
}

/// Drains the first endpoint until every client is pinned to the second. A node that is cut off may still send some to the first.
fn move_by_drain(site: &Site, route: &Route, clients: &[IpAddr]) {
    let drain = manifest::drain(&route.name, endpoint_of(site, route, ENDPOINTS[0]));
    site.lab.api(1).apply(&drain);
    for client in clients {
        (0..SESSIONS).for_each(|_| drop(visit(route, *client)));
        wait::until_equal("a session", &Ok(ENDPOINTS[1]), || {
            Ok::<_, String>(visit(route, *client)?.endpoint)
        });
        wait_for_pin(site, route, endpoint_of(site, route, ENDPOINTS[1]), *client);
    }
    site.lab.api(1).delete(&drain);
}

pub(crate) fn change_of_mode_moves_no_client_back(site: &mut Site) {
    let clients = site.add_clients(90);
    let [mut route, _] = routes(site, "TCP", &policy("Maglev", "Always"), false);
    agreed(&route, &clients);
    route.mode = Mode::Nat;
    serve(site, &route);
    route.servers.remove(&ENDPOINTS[0]);
    for client in &clients {
        wait_for_pin(site, &route, endpoint_of(site, &route, ENDPOINTS[1]), *client);
    }
    let _returned = route.start_server(site, ENDPOINTS[0], route.port);
    route.mode = Mode::Proxy;
    serve(site, &route);
    assert_eq!(agreed(&route, &clients), all_at(&clients, ENDPOINTS[1]));
}

pub(crate) fn node_that_missed_a_drain_pulls_no_client_back(site: &mut Site) {
    let clients = site.add_clients(110);
    let routes = routes(site, "TCP", &policy("Maglev", "Always"), false);
    routes.iter().for_each(|route| drop(agreed(route, &clients)));
    for side in ["saddr", "daddr"] {
        drop_on_switch(
            site,
            &format!("ip {side} {} tcp dport 7444", site.lab.boxes().second_host(3)),
        );
    }
    let is_live = || site.sample(&[1], "guideway_cluster_node_live", &[("node", "box-3")]) > 0.0;
    wait::until_equal("the liveness of box-3", &false, is_live);
    routes.iter().for_each(|route| move_by_drain(site, route, &clients));
    site.lab.pass_frames();
    wait::until_equal("the liveness of box-3", &true, is_live);
    bgp::wait_next_hops(&site.lab, site.addresses[IPV4], site.lab.members());
    for route in &routes {
        wait_for_placement(route, &clients, &all_at(&clients, ENDPOINTS[1]));
    }
}

/// All clients share one key, as with HAProxy's `stick on dst`.
pub(crate) fn short_outage_of_a_primary_without_failback_moves_nobody(site: &mut Site) {
    let clients = &site.add_clients(120)[..2];
    let policy = json!({
        "standby": {"mode": "First"},
        "affinity": {"type": "ClientIP", "clientIP": {"ipv4PrefixLength": 0, "ipv6PrefixLength": 0}},
    });
    for mut route in routes(site, "TCP", &policy, true) {
        let (primary, expected) = (ENDPOINTS[0], all_at(clients, ENDPOINTS[0]));
        assert_eq!(agreed(&route, clients), expected);
        route.servers.remove(&primary);
        wait::until_equal("a session", &Ok(ENDPOINTS[1]), || {
            Ok::<_, String>(visit(&route, clients[0])?.endpoint)
        });
        (route.servers).insert(primary, route.start_server(site, primary, route.port));
        wait_for_placement(&route, clients, &expected);
    }
}

pub(crate) fn affinity_group_follows_a_move_on_all_nodes_and_both_data_paths(site: &mut Site) {
    let clients = &site.add_clients(130)[..2];
    for (moved, replication) in [(0, "OnChange"), (1, "Always")] {
        let mut policy = policy("Maglev", replication);
        policy["affinity"]["clientIP"] = json!({"group": replication.to_lowercase()});
        let mut tcp = routes(site, "TCP", &policy, false);
        let udp = routes(site, "UDP", &policy, false);
        let left = agreed(&tcp[moved], clients)[&clients[0]];
        for route in tcp.iter().chain(&udp) {
            assert_eq!(agreed(route, clients)[&clients[0]], left, "{}", route.name);
        }
        // The pin may be that of any route of the group. The first always has one.
        let pinned_port = tcp[0].port;
        let route = &mut tcp[moved];
        route.servers.remove(&left);
        let other = wait::until("a redispatch", || Ok(visit(route, clients[0])?.endpoint));
        wait_for_pin(site, route, (site.lab.v4(other), pinned_port).into(), clients[0]);
        route.servers.insert(left, route.start_server(site, left, route.port));
        for route in tcp.iter().chain(&udp) {
            wait_for_placement(route, &clients[..1], &all_at(&clients[..1], other));
        }
    }
}

pub(crate) fn node_without_a_leader_withdraws_only_while_another_has_one(site: &mut Site) {
    // With a NAT route, a node would also withdraw once a peer with a longer log has taken its source address.
    let mut route = Route::new(site, "TCP", Mode::Proxy);
    route.policy = policy("Maglev", "OnChange");
    route.endpoints.retain(|(address, _)| address.is_ipv4());
    serve(site, &route);
    let wait_for_readiness = |node, text: &str| {
        wait::until(&format!("/readyz of node {node} says {text}"), || {
            let response = site.lab.api(node).get("/readyz?verbose");
            let found = response.map_err(|error| error.to_string())?.text();
            found.contains(text).then_some(()).ok_or(found)
        });
    };
    let block_peer_port = |node| {
        let address = site.lab.boxes().second_host(node);
        drop_on_switch(site, &format!("ip daddr {address} tcp dport 7444"));
    };
    let cut_off = site.lab.leader() % 3 + 1;
    block_peer_port(cut_off);
    bgp::wait_next_hops(&site.lab, site.addresses[IPV4], &others(cut_off));
    wait_for_readiness(cut_off, "[-]leader failed");

    site.lab.members().iter().copied().for_each(block_peer_port);
    bgp::wait_next_hops(&site.lab, site.addresses[IPV4], site.lab.members());
    for node in site.lab.members() {
        wait_for_readiness(*node, "[+]leader ok: no quorum");
    }
    agreed(&route, &[site.lab.v4(OUTSIDE)]);
}
