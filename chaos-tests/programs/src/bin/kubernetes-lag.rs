//! Measures how long an endpoint change in Kubernetes takes to reach all three nodes; `bench/run.sh kubernetes` runs it.
//! Needs root.
//!
//! `SERVICES` (1000) Services with ten endpoints each are mirrored, and `RUNS` (50) changes are timed: from just before
//! the write to the API server until a new connection through every node reaches the new endpoint.
#![forbid(unsafe_code)]

use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use guideway_chaos_tests::api::path_of;
use guideway_chaos_tests::kubernetes::{Site, unused_port};
use guideway_chaos_tests::workload::traffic::{Answer, ask};
use guideway_chaos_tests::{Endpoint, manifest, wait};
use serde_json::json;

const NODES: [usize; 3] = [0, 1, 2];

fn main() -> io::Result<()> {
    let number = |name: &str, default: u32| {
        std::env::var(name)
            .ok()
            .and_then(|text| text.parse().ok())
            .unwrap_or(default)
    };
    let (services, runs) = (number("SERVICES", 1000).max(1), number("RUNS", 50).max(1));
    let site = Site::connected();
    let (api, port) = (&site.kubernetes.api, unused_port());
    let listeners = json!([
        {"name": "main", "protocol": "TCP", "port": port},
        {"name": "tls", "protocol": "TLS", "port": unused_port(), "tls": {"mode": "Passthrough"}},
    ]);
    api.apply(&manifest::gateway_with("edge", listeners));
    fill(&site, services);
    api.apply_all(&[
        manifest::service("app", 80),
        manifest::tcp_route("app", "edge", "main", &[("app", 80, 1)]),
    ]);
    let endpoints = [("a", 10), ("b", 11)].map(|(label, last)| Endpoint::start(label, site.address(last)));
    let slice = |endpoint: &Endpoint| manifest::slice("app", "app", &[endpoint.address()]);
    api.apply(&slice(&endpoints[1]));
    site.wait_only(&NODES, port, "b");

    let mut times = Vec::new();
    for endpoint in endpoints.iter().cycle().take(runs as usize) {
        let (slice, began) = (slice(endpoint), Instant::now());
        let response = api.send("PUT", &path_of(&slice), &slice)?;
        assert!(response.is_success(), "{}", response.text());
        let wanted = Answer::Label(endpoint.label().to_owned());
        for node in NODES {
            while ask(site.cluster.listener(node, port), site.cluster.addresses().client(0))? != wanted {
                assert!(began.elapsed() < wait::DEADLINE, "{}", site.describe(node));
                #[expect(clippy::disallowed_methods, reason = "the resolution of a measurement")]
                std::thread::park_timeout(Duration::from_millis(2));
            }
        }
        times.push(began.elapsed().as_millis());
        site.wait_only(&NODES, port, endpoint.label());
    }
    times.sort_unstable();
    let [median, p90, max] = [50, 90, 100].map(|percent| times[(times.len() - 1) * percent / 100]);
    let endpoints = services * 10;
    writeln!(
        io::stdout(),
        "{services} Services, {endpoints} endpoints, {runs} changes: median {median} ms, p90 {p90} ms, max {max} ms"
    )
}

/// Creates the Services, each behind a TLSRoute, and waits until the last route has its status.
fn fill(site: &Site, services: u32) {
    let api = &site.kubernetes.api;
    let mut last = json!(null);
    for index in 0..services {
        let name = format!("service-{index:05}");
        let addresses =
            (1..=10).map(|host| SocketAddr::from((Ipv4Addr::from_bits(0x0a00_0000 + index * 16 + host), 80)));
        last = manifest::tcp_route(&name, "edge", "tls", &[(&name, 80, 1)]);
        last["kind"] = json!("TLSRoute");
        last["spec"]["hostnames"] = json!([format!("{name}.example.test")]);
        let slice = manifest::slice(&name, &name, &addresses.collect::<Vec<SocketAddr>>());
        api.apply_all(&[manifest::service(&name, 80), slice, last.clone()]);
    }
    api.wait_parent_condition(&last, "ResolvedRefs", "True", "ResolvedRefs");
}
