//! The ports of NAT and of listeners.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, FAMILIES, IPV4, Site};
use guideway_chaos_tests::lab::transparency::many_clients;
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::named::{Named, ZONE};
use guideway_chaos_tests::nginx::Nginx;
use guideway_chaos_tests::workload::churn;
use guideway_chaos_tests::{manifest, wait};
use serde_json::{Value, json};

/// NAT uses the longest gap between the listeners of its address.
const PORTS: u16 = 2100;
const SESSIONS: usize = 3 * PORTS as usize;
/// At these rates the ports would run out if connections kept them for their linger, or queries for the idle timeout.
const REQUEST_RATE: u32 = 900;
const QUERY_RATE: u32 = 500;
/// If a busy machine takes longer for the requests, lingers end in time and no port needs to be reclaimed.
const RECLAIMS_WITHIN: Duration = Duration::from_secs(12);

pub(crate) fn short_sessions_outlast_the_nat_ports(site: &mut Site) {
    let (clients, host, address) = (
        many_clients(site),
        site.lab.boxes().host(ENDPOINTS[0]),
        site.addresses[IPV4],
    );
    let ports = (PORTS..=u16::MAX).step_by(PORTS.into());
    let listeners =
        Value::from_iter(ports.map(|port| json!({"name": format!("p{port}"), "port": port, "protocol": "TCP"})));
    let mut gateway = manifest::gateway_with("gaps", listeners);
    gateway["spec"]["addresses"] = json!([{"value": address}]);
    site.lab.api(1).apply(&gateway);
    let named = site.lab.inside(ENDPOINTS[0], || Named::start_on("a", host));
    let nginx = site
        .lab
        .inside(ENDPOINTS[0], || Nginx::labelled("a", (host, 8080).into()));
    let expose = |arguments: String| {
        let output = site
            .lab
            .guideway(1, &format!("expose {arguments} --address {address}"))
            .expect("a service");
        assert!(output.contains("yes (NAT)"), "{output}");
    };
    expose(format!(
        "dns --port 53 --allow any --udp --check dns:{ZONE} --to {}",
        named.address()
    ));
    expose(format!("web --port 80 --to {}", nginx.address()));
    let retransmitted = || {
        site.lab
            .must(OUTSIDE, "nstat --ignore --noupdate --zeros TcpExtTCPSynRetrans")
    };
    let (before, at) = (retransmitted(), |port| SocketAddr::new(address, port));
    let began = Instant::now();
    std::thread::scope(|scope| {
        let requests = scope.spawn(|| churn::request(at(80), &clients, SESSIONS, REQUEST_RATE));
        let lost = churn::query(at(53), &clients, SESSIONS / 2, QUERY_RATE);
        assert_eq!(lost.ok(), Some(0));
        requests.join().expect("no panic").expect("every request is answered");
    });
    if began.elapsed() < RECLAIMS_WITHIN {
        site.wait_sample(&NODES, "guideway_forwarding_nat_ports_reclaimed_total", &[], 100.0);
    }
    assert_eq!(retransmitted(), before);
    site.wait_sample(&NODES, "guideway_forwarding_time_wait_resets_total", &[], 100.0);
    assert_eq!(
        site.sample(&NODES, "guideway_forwarding_nat_ports_exhausted_total", &[]),
        0.0
    );
}

pub(crate) fn rtp_range_is_forwarded(site: &mut Site) {
    let mut route = Route::without_servers(site, "UDP", Mode::Nat);
    route.port = 10_000;
    let _servers = [10_000, 15_000, 20_000].map(|port| route.start_server(site, ENDPOINTS[0], port));
    route.set_weights(site, &[(ENDPOINTS[0], 1)]);
    route.apply(site);
    route.apply_client_policy(site, json!({"portRange": {"start": 10_000, "end": 20_000}}));
    for (family, port) in FAMILIES
        .into_iter()
        .flat_map(|family| [(family, 20_000), (family, 15_000)])
    {
        let greeting = wait::until("the range is served", || route.probe(family, port));
        assert_eq!((greeting.port, Mode::of(greeting.peer.ip())), (port, Mode::Nat));
    }
}
