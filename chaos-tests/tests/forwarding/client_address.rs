//! Promise: with `preserveClientAddress`, endpoints see their clients' addresses through NAT and the proxy, also after a failover. Direct
//! connections and health checks keep working, and what cannot work is named.
//!
//! Needs root, and BIRD, and BIND, and nginx, and PostgreSQL, and the tools: curl, ethtool, ip, nft.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use crate::forwarding::diagnosis::assert_diagnosed;
use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site, VICTIM};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::named::{self, Named};
use guideway_chaos_tests::nginx::Nginx;
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::scenario::Fault;
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::{Connection, Flow};
use socket2::{Domain, Socket, Type};

/// Far longer than a failover and the retransmission backoff that follows it.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Several fragments, or several segments.
const LARGE: usize = 4000;

/// Applies a TCP and a UDP route. With NAT on a site whose pool is Auto, they ask for Auto.
fn preserving(site: &Site, mode: Mode) -> [Route; 2] {
    ["TCP", "UDP"].map(|protocol| {
        let mut route = Route::new(site, protocol, mode);
        route.preserves_client_address = true;
        route.inherits_mode &= mode == Mode::Nat;
        route.apply(site);
        route
    })
}

fn wait_until_served(site: &Site, route: &Route) {
    for family in FAMILIES {
        let client = site.host(OUTSIDE)[family];
        route.wait_for_all(family, "the client's address", |greeting| greeting.peer.ip() == client);
    }
    if route.mode == Mode::Nat {
        let api = site.lab.api(site.lab.running()[0]);
        api.wait_parent_condition(&route.object(), "guideway.dev/SurvivesNodeLoss", "True", "NAT");
    }
}

/// Checks sessions through the listener, and directly from a client and from each node, as their health checks are.
fn assert_serves(site: &Site, route: &Route) {
    for family in FAMILIES {
        match route.protocol {
            "UDP" => route.flow(family).assert_kept(LARGE),
            _ => route.connect(family).assert_echoes(LARGE),
        }
        let endpoint = SocketAddr::new(site.host(ENDPOINTS[0])[family], route.port);
        for number in site.lab.running().into_iter().chain([OUTSIDE]) {
            let client = site.host(number)[family];
            site.lab.inside(number, || match route.protocol {
                "UDP" => wait::until(&format!("a direct flow from {client} to {endpoint}"), || {
                    Flow::open(endpoint, client).map_err(|error| error.to_string())
                })
                .assert_kept(LARGE),
                _ => Connection::open(endpoint, client)
                    .expect("a direct connection")
                    .assert_echoes(LARGE),
            });
        }
    }
}

fn survives_a_power_cut(site: &mut Site, nat: &[Route; 2], proxied: &[Route; 2], fault: Fault<'_, Site>) {
    for route in nat.iter().chain(proxied) {
        wait_until_served(site, route);
        assert_serves(site, route);
    }
    site.gather_on(VICTIM);
    let mut load = Load::new(TIMEOUT);
    load.add(nat, 12);
    fault.inject(site);
    load.assert_progress("after the power cut");
    for route in nat.iter().chain(proxied) {
        wait_until_served(site, route);
        assert_serves(site, route);
    }
    load.finish();
}

pub(crate) fn endpoints_see_clients_with_layer_2(site: &mut Site, fault: Fault<'_, Site>) {
    site.disable_offload(NODES.into_iter().chain([OUTSIDE, ENDPOINTS[0]]));
    let (nat, proxied) = (preserving(site, Mode::Nat), preserving(site, Mode::Proxy));
    site.wait_for_members();
    site.configure(&ENDPOINTS[..1], "");
    for route in nat.iter().chain(&proxied) {
        let unconfigured = site
            .host(ENDPOINTS[1])
            .map(|address| SocketAddr::new(address, route.port).to_string());
        wait::until("the endpoint without the rule is named", || {
            let message = assert_diagnosed(site, route, "ReturnPathNotConfigured", "guideway endpoint-config");
            let is_named = unconfigured.iter().any(|endpoint| message.contains(endpoint));
            is_named.then_some(()).ok_or(message)
        });
    }
    // The script can run again.
    site.configure(&ENDPOINTS, "");
    site.wait_for_status("ReturnPathNotConfigured", false);

    // Both the client's packets and the endpoint's now arrive at a node that does not have the sockets.
    site.gather_on(1);
    wait_until_served(site, &proxied[0]);
    let mut connections = FAMILIES.map(|family| proxied[0].connect(family));
    site.gather_on(2);
    connections
        .iter_mut()
        .for_each(|connection| connection.assert_echoes(LARGE));

    survives_a_power_cut(site, &nat, &proxied, fault);
}

/// The listeners' addresses are routed, so the endpoints' gateway is a source address, which one node has.
pub(crate) fn endpoints_see_clients_with_ecmp(site: &mut Site, fault: Fault<'_, Site>) {
    let (nat, proxied) = (preserving(site, Mode::Nat), preserving(site, Mode::Proxy));
    site.wait_for_members();
    site.configure(&ENDPOINTS, "");
    survives_a_power_cut(site, &nat, &proxied, fault);
}

fn cut_the_owner(site: &mut Site, fault: Fault<'_, Site>) {
    // The site's waits expect its IPv6 address to be in use too.
    Route::new(site, "TCP", Mode::Nat).apply(site);
    site.wait_for_members();
    site.gather_on(VICTIM);
    fault.inject(site);
}

pub(crate) fn real_servers_see_clients(site: &mut Site, fault: Fault<'_, Site>) {
    let (host, address, port) = (ENDPOINTS[0], site.addresses[IPV4], site.ports());
    let IpAddr::V4(endpoint) = site.lab.v4(host) else {
        unreachable!("it is IPv4")
    };
    let (postgres, _nginx, dns) = site.lab.inside(host, || {
        (
            Postgres::start_inside(Vec::new(), Ipv4Addr::UNSPECIFIED, port),
            Nginx::labelled("$remote_addr", (endpoint, port + 1).into()),
            Named::logging_queries("first", endpoint),
        )
    });
    // A client on another subnet, to which the endpoint has no route of its own.
    let (near, far) = (site.lab.v4(OUTSIDE).to_string(), "198.51.100.7");
    site.lab.must(OUTSIDE, &format!("ip address add {far}/32 dev lo"));
    for node in NODES {
        site.lab.must(node, &format!("ip route replace {far} via {near}"));
    }
    let services = [
        ("db", port, port, ""),
        ("web", port + 1, port + 1, ""),
        ("dns", port + 2, dns.address().port(), "--udp"),
    ];
    // The flag stays when a later command omits it.
    let rounds = [
        ("--preserve-client-address", "NAT"),
        ("", "NAT after a power cut"),
        ("--forwarding Proxy", "Proxy"),
    ];
    let mut fault = Some(fault);
    for (flags, mode) in rounds {
        if let Some(fault) = fault.take_if(|_| flags.is_empty()) {
            cut_the_owner(site, fault);
        }
        for (name, port, to, protocol) in services.into_iter().filter(|_| !flags.is_empty()) {
            let line =
                format!("expose {name} --address {address} --port {port} --to {endpoint}:{to} {protocol} {flags}");
            site.lab.guideway(1, &line).expect("exposed");
        }
        site.configure(&[host], "");
        let expect = |expected: &str, ask: &dyn Fn() -> Result<String, String>| {
            wait::until(&format!("{expected} with {mode}"), || {
                ask().and_then(|seen| if seen.trim() == expected { Ok(()) } else { Err(seen) })
            });
        };
        expect(&near, &|| {
            postgres.psql((address, port).into(), "select inet_client_addr()")
        });
        expect(&near, &|| {
            postgres.psql((endpoint, port).into(), "select inet_client_addr()")
        });
        for client in [near.as_str(), far] {
            let curl = format!(
                "curl -sS --noproxy '*' -m 5 --interface {client} http://{address}:{}/",
                port + 1
            );
            expect(client, &|| site.lab.try_run(OUTSIDE, &curl));
            let skipped = dns.log().len();
            wait::until(&format!("BIND logs {client} with {mode}"), || {
                named::dig(
                    (address, port + 2).into(),
                    &["-b", client, "www.example.test", "+time=1", "+tries=1"],
                )?;
                let log = dns.log();
                let mut queries = log.iter().skip(skipped).filter(|line| line.contains("query: www"));
                queries
                    .any(|line| line.contains(&format!(" {client}#")))
                    .then_some(())
                    .ok_or_else(|| log.join("\n"))
            });
        }
    }
}

fn connect_from(client: SocketAddr, server: SocketAddr) -> std::io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(client), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.set_linger(Some(Duration::ZERO))?;
    socket.bind(&client.into())?;
    socket.connect_timeout(&server.into(), TIMEOUT)?;
    Ok(socket)
}

pub(crate) fn bad_combinations_are_named(site: &mut Site) {
    let mut first = Route::new(site, "TCP", Mode::Nat);
    (first.preserves_client_address, first.inherits_mode) = (true, false);
    first.set_weights(site, &[(ENDPOINTS[0], 1)]);
    first.apply(site);
    let (address, endpoint, port) = (site.addresses[IPV4], site.lab.v4(ENDPOINTS[0]), site.ports());
    let line = format!(
        "expose second --address {address} --port {port} --to {endpoint}:{} --forwarding NAT --preserve-client-address",
        first.port
    );
    site.lab.guideway(1, &line).expect("exposed");
    site.wait_for_members();
    site.configure(&ENDPOINTS[..1], "");
    wait_until_served(site, &first);

    let (client, second) = (
        SocketAddr::new(site.lab.v4(OUTSIDE), site.ports()),
        SocketAddr::new(address, port),
    );
    let open = connect_from(client, first.target(IPV4)).expect("a connection");
    let refusal = connect_from(client, second).map(drop).map_err(|error| error.kind());
    assert_eq!(refusal, Err(ErrorKind::ConnectionRefused));
    let reason = [("reason", "client_port_conflict")];
    site.wait_sample(&NODES, "guideway_forwarding_packets_dropped_total", &reason, 1.0);
    site.wait_sample(&NODES, "guideway_dataplane_sessions_closed_total", &reason, 1.0);
    drop(open);
    wait::until("the port is free", || {
        connect_from(client, second).map_err(|error| error.to_string())
    });

    let mut mixed = Route::new(site, "TCP", Mode::Proxy);
    (mixed.preserves_client_address, mixed.inherits_mode) = (true, false);
    mixed.endpoints = vec![(site.host(ENDPOINTS[0])[1], 1)];
    mixed.apply(site);
    assert_diagnosed(site, &mixed, "EndpointNotForwardable", "address family");
    assert!(mixed.try_connect(IPV4).is_err());

    let mut on_node = Route::without_servers(site, "TCP", Mode::Nat);
    (on_node.preserves_client_address, on_node.inherits_mode) = (true, false);
    on_node.set_weights(site, &[(2, 1)]);
    on_node.apply(site);
    assert_diagnosed(site, &on_node, "EndpointNotForwardable", "needs it on another host");
}
