//! Promise: what the kernel cannot forward is refused with a condition that says why, and neither a full flow table nor a lack of NAT
//! ports costs an established session.
//!
//! Needs root, which makes network namespaces, and the tools: ip, nft, openssl.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::lab::load::Load;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site, UNCONFIGURED};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::trouble::{Behaviour, FaultyServer};
use guideway_chaos_tests::workload::preamble::TLS_NAME;
use guideway_chaos_tests::workload::servers::SMALL;
use guideway_chaos_tests::{manifest, wait};
use serde_json::json;
use socket2::{Domain, Socket, Type};

const HEALTHY: &str = "guideway.dev/Healthy";
const DROPPED: &str = "guideway_forwarding_packets_dropped_total";

/// Returns the message.
#[track_caller]
pub(crate) fn assert_diagnosed(site: &Site, route: &Route, reason: &str, detail: &str) -> String {
    let found = site
        .lab
        .api(2)
        .wait_parent_condition(&route.object(), HEALTHY, "False", reason);
    assert!(
        found.message.contains(detail),
        "{}: no {detail:?} in {found:?}",
        route.name
    );
    found.message
}

pub(crate) fn what_the_kernel_cannot_forward_is_explained(site: &mut Site) {
    missing_source_pool(site);
    let checks: [fn(&Site); 5] = [
        settings_that_need_the_proxy,
        unreachable_endpoint,
        unconfigured_endpoint,
        endpoint_that_hangs_up,
        port_exhaustion,
    ];
    std::thread::scope(|scope| {
        for check in checks {
            let site = &*site;
            scope.spawn(move || check(site));
        }
    });
}

fn missing_source_pool(site: &Site) {
    let route = Route::new(site, "TCP", Mode::Nat);
    route.apply(site);
    // The endpoints have the listener's address on loopback, so they cannot answer it.
    assert_diagnosed(site, &route, "EndpointNotForwardable", "purpose Source");
    let too_few = manifest::address_pool("sources", &[site.lab.v4(200).to_string()], json!({"purpose": "Source"}));
    site.lab.api(1).apply(&too_few);
    assert_diagnosed(site, &route, "PortNotBound", "for each of the 3 nodes");
    site.lab.api(2).wait_condition(&route.gateway(), "Programmed", "False");
    expose_fails_with_too_few_sources(site, &route);
    site.add_sources();
    route.serve(site);
}

/// The status from before the change says that the service is programmed.
fn expose_fails_with_too_few_sources(site: &Site, route: &Route) {
    let (address, to) = (
        site.addresses[IPV4],
        SocketAddr::new(site.host(ENDPOINTS[0])[IPV4], route.port),
    );
    let expose = format!(
        "expose db --address {address} --port {} --to {to} --check none",
        site.ports()
    );
    site.lab.guideway(1, &expose).expect("a proxied service");
    // The second command keeps the stored mode.
    for flags in ["--forwarding NAT", ""] {
        let failure = site
            .lab
            .guideway(1, &format!("{expose} {flags} --timeout 2s"))
            .expect_err("too few source addresses");
        assert!(failure.contains("The service stays"), "{failure}");
    }
    site.lab
        .guideway(1, &format!("{expose} --reset forwarding"))
        .expect("a proxied service");
}

fn settings_that_need_the_proxy(site: &Site) {
    let certificate = Certificate::make(&site.lab.boxes().folder(OUTSIDE), TLS_NAME);
    site.lab.api(1).apply(&certificate.secret(TLS_NAME));
    for mode in Mode::FORWARDED {
        let tls = Route::new(site, "TLS", mode);
        tls.apply(site);
        assert_diagnosed(site, &tls, "ForwardingNotSupported", "TLS termination");

        let mut route = Route::new(site, "TCP", mode);
        let (setting, value) = match mode {
            Mode::Nat => ("tcpKeepalive", json!({"probes": 3})),
            _ => ("proxyProtocol", json!({"version": "V2"})),
        };
        route.policy = json!({setting: value});
        route.apply(site);
        assert_diagnosed(site, &route, "ForwardingNotSupported", setting);
        let refused = route.try_connect(IPV4);
        assert!(
            refused.is_err(),
            "it is served without the mode or the setting: {refused:?}"
        );
        route.policy = json!({});
        route.serve(site);
    }
}

fn unreachable_endpoint(site: &Site) {
    let mut route = Route::new(site, "TCP", Mode::Nat);
    let unreachable = IpAddr::from([198, 51, 100, 1]);
    for node in NODES {
        site.lab
            .boxes()
            .ip(node, &format!("route replace unreachable {unreachable}"));
    }
    route.endpoints.push((unreachable, 1));
    route.serve(site);
    assert_diagnosed(site, &route, "EndpointNotForwardable", &unreachable.to_string());
}

fn endpoint_that_hangs_up(site: &Site) {
    let everywhere = std::net::Ipv6Addr::UNSPECIFIED;
    let server = site
        .lab
        .inside(ENDPOINTS[0], || FaultyServer::start(everywhere, Behaviour::HangsUp));
    let mut route = Route::without_servers(site, "TCP", Mode::Nat);
    route.set_weights(site, &[(ENDPOINTS[0], 1)]);
    route.endpoint_port = Some(server.address().port());
    route.apply(site);
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = wait::StopOnDrop(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                route.try_connect(IPV4).ok();
                wait::pause();
            }
        });
        assert_diagnosed(site, &route, "EndpointHangsUp", "without a response");
    });
}

fn unconfigured_endpoint(site: &Site) {
    let mut route = Route::without_servers(site, "TCP", Mode::DirectReturn);
    let _server = route.start_server(site, UNCONFIGURED, route.port);
    route.set_weights(site, &[(UNCONFIGURED, 1)]);
    route.apply(site);
    let message = assert_diagnosed(site, &route, "DirectReturnNotConfigured", "guideway endpoint-config");
    let mut endpoints = site
        .host(UNCONFIGURED)
        .into_iter()
        .map(|address| SocketAddr::new(address, route.port));
    assert!(
        endpoints.any(|endpoint| message.contains(&endpoint.to_string())),
        "{message}"
    );
    // Without --address the command asks the cluster.
    site.configure(&[UNCONFIGURED], "");
    site.lab
        .api(1)
        .wait_parent_condition(&route.object(), HEALTHY, "True", "Healthy");
    route.serve(site);
}

/// Gives the outside box another address.
fn add_client(site: &Site, last: u8) -> IpAddr {
    site.lab.boxes().add_address(OUTSIDE, site.lab.boxes().host(last));
    site.lab.v4(last)
}

/// Gives the outside box an address whose incoming packets are dropped, so that its connections stay half-open.
pub(crate) fn add_silent_client(site: &Site, last: u8) -> IpAddr {
    let address = add_client(site, last);
    let chain = "add table inet spoofed; add chain inet spoofed input { type filter hook input priority 0; }";
    site.lab.must(
        OUTSIDE,
        &format!("nft '{chain}; add rule inet spoofed input ip daddr {address} drop'"),
    );
    address
}

/// Opens UDP flows from consecutive ports.
pub(crate) fn send_datagrams(from: IpAddr, to: SocketAddr, count: u16) {
    for port in 1024..1024 + count {
        UdpSocket::bind((from, port))
            .and_then(|socket| socket.send_to(&[0], to))
            .expect("a datagram is sent");
    }
}

fn port_exhaustion(site: &Site) {
    let mut route = Route::new(site, "UDP", Mode::Nat);
    route.set_weights(site, &[(ENDPOINTS[0], 1)]);
    route.policy = json!({"udp": {"idleTimeout": "10m"}});
    route.serve(site);
    let mut older = route.flow(IPV4);
    // A source address has 64 512 ports, and a client may have 16 384 flows.
    let clients = Vec::from_iter((50..55).map(|last| add_client(site, last)));
    // A receive queue drops a part of each burst.
    wait::until("the ports are exhausted", || {
        clients
            .iter()
            .for_each(|client| send_datagrams(*client, route.target(IPV4), 14_000));
        let used = site.sample(&NODES, "guideway_forwarding_nat_ports_used_ratio", &[]);
        let refused = site.sample(&NODES, "guideway_forwarding_nat_ports_exhausted_total", &[]);
        (refused >= 1.0 && used >= 0.99)
            .then_some(())
            .ok_or(format!("{used} are used"))
    });
    assert_diagnosed(site, &route, "NATPortsExhausted", "purpose Source");
    older.assert_kept(SMALL.bytes);
}

pub(crate) fn a_flood_that_fills_the_flow_table_evicts_no_established_session(site: &mut Site) {
    let routes: Vec<Route> = (["TCP", "UDP"].into_iter())
        .flat_map(|protocol| Mode::FORWARDED.map(|mode| Route::served(site, protocol, mode)))
        .collect();
    site.gather_on(1);
    let mut load = Load::new(Duration::from_secs(30));
    load.add(&routes, 200);

    let spoofed = add_silent_client(site, 50);
    let flood = |reason: &str, send: &dyn Fn()| {
        let dropped = || site.sample(&[1], DROPPED, &[("reason", reason)]);
        let before = dropped();
        wait::until(&format!("packets are dropped with {reason}"), || {
            send();
            (dropped() > before)
                .then_some(())
                .ok_or_else(|| format!("still {before}"))
        });
    };
    let (tcp, udp) = routes.split_at(2);
    let send_syns = || {
        for route in tcp.iter().cycle().take(3000) {
            send_syn(spoofed, route.target(IPV4));
        }
    };
    send_syns();
    for route in tcp {
        assert_diagnosed(site, route, "Flooded", "forwarding.max_flows");
    }
    load.assert_progress("after the SYN flood");

    // The endpoints answer these, so they fill what the listeners may borrow.
    flood("table_full", &|| {
        udp.iter()
            .for_each(|route| send_datagrams(spoofed, route.target(IPV4), 5000))
    });
    // The shortage is named for longer than the flood.
    assert_diagnosed(site, &udp[0], "FlowTableFull", "forwarding.max_flows");
    send_syns();
    load.assert_progress("with a full table");

    site.lab.cut_power(1);
    site.wait_for_takeover(&[2, 3]);
    load.assert_progress("after a power cut with full tables");
    load.finish();
}

/// Closing a socket in SYN-SENT sends nothing more.
pub(crate) fn send_syn(from: IpAddr, to: SocketAddr) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_nonblocking(true).expect("O_NONBLOCK");
    socket.bind(&SocketAddr::new(from, 0).into()).expect("a free port");
    socket.connect(&to.into()).expect_err("EINPROGRESS");
}
