//! Promise: whatever succeeds in mode Proxy succeeds in mode Auto, and no client's path changes another client's result.
//! `GUIDEWAY_SOAK` asks for the whole matrix.
//!
//! Needs root, BIND, MariaDB, nginx, ngtcp2 and the tools: curl, ethtool, ip, nft, openssl.

pub(crate) mod endpoints;
pub(crate) mod on_nodes;
pub(crate) mod paths;
pub(crate) mod ports;

use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::routed::{Client, Link};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::transparency::{Outcome, Served, Service, Work, compare};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::nginx::Nginx;
use guideway_chaos_tests::workload::transfer::{Kind, Transfer};

use crate::forwarding::survival::is_soak;

/// A service in mode Proxy, and in mode Auto.
pub(crate) struct Pair(Service, [Served; 2]);

/// A name, and work to do in mode Proxy (0) or Auto (1).
type Cell<'a> = (String, Box<dyn Fn(usize) -> Outcome + Send + 'a>);

pub(crate) fn pairs(site: &Site, services: &[Service]) -> Vec<Pair> {
    let apply = |service: &Service| {
        Pair(
            *service,
            [Some(Mode::Proxy), None].map(|mode| Served::apply(site, *service, mode)),
        )
    };
    let pairs = Vec::from_iter(services.iter().map(apply));
    site.wait_for_members();
    if services.contains(&Service::PreservingTcp) {
        site.configure(&ENDPOINTS, "");
    }
    pairs
        .iter()
        .flat_map(|pair| &pair.1)
        .for_each(|served| served.wait(site));
    pairs
}

/// Runs so many cells at a time. Returns the violations, and the cells that have failed in the proxy.
fn run(cells: Vec<Cell<'_>>, width: usize) -> [Vec<String>; 2] {
    let (cells, found) = (Mutex::new(cells), Mutex::new([Vec::new(), Vec::new()]));
    let work = || {
        while let Some((name, cell)) = { cells.lock().expect("a lock").pop() } {
            let (proxy, auto) = (cell(0), cell(1));
            let [violations, failed] = &mut *found.lock().expect("a lock");
            violations.extend(compare(&name, &proxy, &auto));
            failed.extend(proxy.err().map(|error| format!("{name}: {error}")));
        }
    };
    std::thread::scope(|scope| (0..width).for_each(|_| drop(scope.spawn(work))));
    found.into_inner().expect("a lock")
}

fn works(service: Service) -> Vec<Work> {
    if matches!(service, Service::Udp | Service::PreservingUdp) {
        return vec![
            Work::Datagrams(20, 64),
            Work::Datagrams(2, 1380),
            Work::Datagrams(2, 4000),
        ];
    }
    let transfer = |kind, blocks, is_bbr| Work::Transfer(Transfer { kind, blocks, is_bbr });
    let kinds = [Kind::Download, Kind::Upload, Kind::HalfClose, Kind::SlowReader].into_iter();
    match is_soak() {
        true => kinds
            .flat_map(|kind| [false, true].map(|is_bbr| transfer(kind, 256, is_bbr)))
            .collect(),
        false => kinds
            .zip(0..)
            .map(|(kind, number)| transfer(kind, 16, number % 2 == 0))
            .collect(),
    }
}

/// Checks every service, client, family and kind of work.
pub(crate) fn assert_matrix(site: &Site, pairs: &[Pair], clients: &[Client], conditions: &str) {
    let mut cells: Vec<Cell<'_>> = Vec::new();
    for (Pair(service, routes), client) in pairs
        .iter()
        .flat_map(|pair| clients.iter().map(move |client| (pair, *client)))
    {
        // An endpoint could not tell a node's preserved address from the node.
        if client.link == Link::OnNode && routes[0].route.preserves_client_address {
            continue;
        }
        for (family, work) in FAMILIES
            .into_iter()
            .flat_map(|family| works(*service).into_iter().map(move |work| (family, work)))
        {
            let name = format!(
                "{service:?} for {:?} at {}, {work:?}",
                client.link, client.addresses[family]
            );
            cells.push((
                name,
                Box::new(move |mode| routes[mode].run(site, (client, family, 0), work)),
            ));
        }
    }
    assert_eq!(run(cells, 16), [[""; 0]; 2], "{conditions}");
}

pub(crate) fn what_succeeds_in_the_proxy_succeeds_in_auto(site: &mut Site) {
    let clients = [&site.routed_clients()[..], &[site.client(Link::Near)]].concat();
    let pairs = pairs(
        site,
        &[
            Service::Tcp,
            Service::Sni,
            Service::PreservingTcp,
            Service::Udp,
            Service::PreservingUdp,
        ],
    );
    site.gather_on(1);
    assert_matrix(site, &pairs, &clients, "by default");
    assert_socket_options(site, &clients);

    for client in &clients {
        site.lab.must(client.number, "echo 1 >/proc/sys/net/ipv4/tcp_ecn");
    }
    site.lab.must(
        OUTSIDE,
        "nft 'add table inet congestion; add counter inet congestion marks; add chain inet congestion forward { type filter hook forward priority 0; }; \
         add rule inet congestion forward ip ecn ect0 numgen random mod 50 0 ip ecn set ce counter name marks; \
         add rule inet congestion forward ip6 ecn ect0 numgen random mod 50 0 ip6 ecn set ce counter name marks'",
    );
    site.disable_offload(ENDPOINTS.into_iter().chain([OUTSIDE]));
    site.set_narrow_mtu(1280);
    site.gather_on(NODES[2]);
    assert_matrix(
        site,
        &pairs,
        &clients,
        "with ECN, an MTU of 1280, no offloads, and the address on the client's node",
    );
    assert!(
        !site
            .lab
            .must(OUTSIDE, "nft list counter inet congestion marks")
            .contains("packets 0")
    );
    let dropped = |reason| {
        site.sample(
            &NODES,
            "guideway_forwarding_packets_dropped_total",
            &[("reason", reason)],
        )
    };
    assert_eq!(
        dropped("malformed"),
        0.0,
        "and {} had a congestion mark",
        dropped("congestion_marked")
    );
    for rtt in [2, 10, 100, 300].into_iter().filter(|_| is_soak()) {
        site.set_distance(Duration::from_millis(rtt));
        // A datagram is not repeated, so it does not share the link with the transfers.
        let (tcp, udp) = pairs.split_at(3);
        for pairs in [tcp, udp] {
            assert_matrix(site, pairs, &[site.client(Link::Far)], &format!("at {rtt} ms"));
        }
    }
}

/// nginx and curl, with the options of listening sockets that change a handshake or its end.
fn assert_socket_options(site: &Site, clients: &[Client]) {
    let body = "x".repeat(4000);
    site.lab.must(
        OUTSIDE,
        "nft 'add table inet first; add chain inet first forward { type filter hook forward priority 0; }; \
         add set inet first seen { type inet_service; flags dynamic; }; \
         add rule inet first forward tcp dport 11000-11999 tcp dport != @seen add @seen { tcp dport } drop'",
    );
    let ports = &AtomicU16::new(11_000);
    for options in ["deferred", "fastopen=16", "rcvbuf=4k sndbuf=4k so_keepalive=1:1:2"] {
        let (port, directives) = (
            site.ports(),
            format!("reset_timedout_connection on; location / {{ return 200 {body}; }}"),
        );
        let address = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
        site.lab.must(ENDPOINTS[0], "echo 3 >/proc/sys/net/ipv4/tcp_fastopen");
        let _nginx = site.lab.inside(ENDPOINTS[0], || {
            Nginx::serving(address, &format!("ipv6only=off {options}"), &directives)
        });
        let mut cells: Vec<Cell<'_>> = Vec::new();
        let routes = [Mode::Proxy, Mode::Nat].map(|mode| {
            let mut route = Route::without_servers(site, "TCP", mode);
            (route.inherits_mode, route.endpoint_port) = (mode == Mode::Nat, Some(port));
            route.set_weights(site, &[(ENDPOINTS[0], 1)]);
            route.apply(site);
            route
        });
        (site.lab.api(1)).wait_parent_condition(&routes[1].object(), "guideway.dev/SurvivesNodeLoss", "True", "NAT");
        for (client, family) in clients
            .iter()
            .flat_map(|client| FAMILIES.map(|family| (*client, family)))
        {
            let (targets, body) = (routes.each_ref().map(|route| route.target(family)), &body);
            let fetch = move |mode: usize| {
                // The second connection has a Fast Open cookie. Behind the router it loses its first SYN-ACK.
                let port = ports.fetch_add(1, Ordering::Relaxed);
                let curl = format!(
                    "curl -sSg --noproxy '*' --max-time 30 --tcp-fastopen http://{}/",
                    targets[mode]
                );
                let fetched = site
                    .lab
                    .try_run(client.number, &format!("{curl} && {curl} --local-port {port}"))?;
                (fetched.trim() == body.repeat(2))
                    .then_some(Duration::ZERO)
                    .ok_or(fetched)
            };
            cells.push((
                format!("{options} for {:?} at {}", client.link, targets[1]),
                Box::new(fetch),
            ));
        }
        assert_eq!(run(cells, 16), [[""; 0]; 2]);
    }
    let accepted = site
        .lab
        .must(ENDPOINTS[0], "nstat --ignore --noupdate TcpExtTCPFastOpenPassive");
    assert!(accepted.contains("FastOpen"), "{accepted}");
}

/// The router drops all packets of a connection for ten seconds, from the first that matches its stage on.
pub(crate) fn outages_of_ten_seconds_end_no_connection(site: &Site) {
    const STAGES: [(&str, &str); 7] = [
        ("sport", "tcp flags & (syn | ack) == syn"),
        ("dport", "tcp flags & (syn | ack) == (syn | ack)"),
        ("sport", "tcp flags & (syn | ack) == ack"),
        ("sport", "tcp flags & psh == psh"),
        ("dport", "meta length > 1000"),
        ("sport", "tcp flags & fin == fin"),
        ("dport", "tcp flags & fin == fin"),
    ];
    let [client, ..] = site.routed_clients();
    let pairs = pairs(site, &[Service::Tcp, Service::Sni]);
    let first_port = |stage: usize| 10_000 + 100 * u16::try_from(stage).expect("a few");
    let mut rules = "add table inet outage; add chain inet outage forward { type filter hook forward priority 0; }; \
                     add set inet outage begun { type inet_service; flags dynamic; }; \
                     add set inet outage out { type inet_service; flags dynamic, timeout; timeout 10s; }"
        .to_owned();
    let mut cells: Vec<Cell<'_>> = Vec::new();
    for (stage, (side, packet)) in STAGES.into_iter().enumerate() {
        let (first, port) = (first_port(stage), format!("tcp {side}"));
        rules += &format!(
            "; add rule inet outage forward {port} {first}-{} {port} != @begun {packet} add @begun {{ {port} }} add @out {{ {port} }}",
            first + 99
        );
        let variants = pairs
            .iter()
            .flat_map(|pair| [Kind::Download, Kind::HalfClose].map(|kind| (pair, kind)));
        for ((Pair(service, routes), kind), port) in variants.zip((first..).step_by(2)) {
            let work = Work::Transfer(Transfer {
                kind,
                blocks: (stage == 4).into(),
                is_bbr: false,
            });
            let both =
                move |mode: usize| routes[mode].run(site, (client, stage % 2, port + u16::from(mode == 1)), work);
            cells.push((format!("{service:?} {kind:?} at {side} {packet}"), Box::new(both)));
        }
    }
    rules += "; add rule inet outage forward tcp sport @out drop; add rule inet outage forward tcp dport @out drop";
    site.lab.must(OUTSIDE, &format!("nft '{rules}'"));
    let count = cells.len();
    let [violations, failed] = run(cells, count);
    assert_eq!(violations, [""; 0]);
    // With TCP's backoff, the first retransmission after the outage may come too late for the handshake timeout.
    assert!(failed.iter().all(|cell| cell.starts_with("Sni")), "{failed:#?}");
    let begun = site.lab.must(OUTSIDE, "nft list set inet outage begun");
    assert!(
        (0..STAGES.len()).all(|stage| begun.contains(&(first_port(stage) + 1).to_string())),
        "{begun}"
    );
}

/// The negative control: these endpoints lack the listener's address, which only DirectReturn needs.
pub(crate) fn a_failure_that_the_proxy_lacks_is_caught(site: &Site) {
    let routes = [Mode::Proxy, Mode::DirectReturn].map(|mode| Served::apply(site, Service::Udp, Some(mode)));
    for served in &routes {
        site.lab
            .api(1)
            .wait_condition(&served.route.gateway(), "Programmed", "True");
    }
    let cell = |mode: usize| routes[mode].run(site, (site.client(Link::Near), IPV4, 0), Work::Datagrams(1, 64));
    let [violations, _] = run(vec![("control".to_owned(), Box::new(cell))], 1);
    assert_eq!(violations, ["control: datagram 0 got no reply"]);
}
