//! Measures what 100 000 ban entries add to the CPU time of a connection, and how soon a Ban is in force. Needs root.
//!
//! Each mode has two equal routes, and the entries name the Gateway of one. Batches alternate between the two, so that both meet the
//! same load on the machine. Every client is a different address between two banned ones, which makes each lookup as long as it can be.
#![forbid(unsafe_code)]

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener};
use std::time::{Duration, Instant};

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site, Topology};
use guideway_chaos_tests::lab::{NODES, OUTSIDE};
use guideway_chaos_tests::workload::traffic;
use guideway_chaos_tests::{manifest, wait};
use serde_json::json;

/// The odd addresses are banned, and the even ones are clients.
const NETWORK: Ipv4Addr = Ipv4Addr::new(100, 64, 0, 0);
const PREFIX: u8 = 14;
const ENTRIES: u32 = 100_000;
const ENTRIES_PER_BAN: u32 = 10_000;
const BATCHES: u32 = 200;
const CONNECTIONS_PER_BATCH: u32 = 100;
const TIMED_BANS: u32 = 20;

/// A route whose endpoint is a socket of this thread.
struct Target {
    route: Route,
    endpoint: TcpListener,
}

fn main() -> io::Result<()> {
    // Removing the lab kills every process whose main thread is in one of its namespaces.
    std::thread::spawn(run).join().expect("the benchmark completes")
}

fn run() -> io::Result<()> {
    let site = Site::start(Topology::Layer2);
    site.lab
        .must(OUTSIDE, &format!("ip route add local {NETWORK}/{PREFIX} dev lo"));
    for number in NODES.into_iter().chain([ENDPOINTS[0]]) {
        let route = format!("ip route add {NETWORK}/{PREFIX} via {}", site.lab.v4(OUTSIDE));
        site.lab.must(number, &route);
    }
    let mut out = io::stdout();
    writeln!(
        out,
        "| mode | CPU µs per connection, without bans | with {ENTRIES} entries | ratio | standard error |"
    )?;
    writeln!(out, "|---|---:|---:|---:|---:|")?;
    for mode in [Mode::Proxy, Mode::Nat, Mode::DirectReturn] {
        let targets = [(); 2].map(|()| Target::start(&site, mode));
        ban_odd_addresses(&site, &targets[1]);
        let ([without, with], error) = compare(&site, &targets)?;
        let (name, ratio) = (mode.name(), with / without);
        writeln!(out, "| {name} | {without:.1} | {with:.1} | {ratio:.3} | {error:.3} |")?;
    }
    let mut delays: Vec<Duration> = (0..TIMED_BANS).map(|number| time_ban(&site, number)).collect();
    delays.sort_unstable();
    let [median, worst] = [delays.len() / 2, delays.len() - 1].map(|index| delays[index].as_millis());
    writeln!(
        out,
        "\nOne more Ban is in force on all nodes after {median} ms (median), {worst} ms (worst)."
    )
}

fn address(offset: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(NETWORK.to_bits() + offset)
}

/// Replaces the entries of the previous mode.
fn ban_odd_addresses(site: &Site, target: &Target) {
    let gateways = json!([{"namespace": manifest::NAMESPACE, "name": target.route.name}]);
    let numbers = |first| first..first + ENTRIES_PER_BAN;
    for first in (0..ENTRIES).step_by(ENTRIES_PER_BAN as usize) {
        let cidrs: Vec<Ipv4Addr> = numbers(first).map(|number| address(2 * number + 1)).collect();
        let spec = json!({"cidrs": cidrs, "gateways": gateways});
        site.lab.api(1).apply(&manifest::ban(&format!("from-{first}"), &spec));
    }
    let listener = target.route.target(IPV4);
    // Nodes apply changes in order, so this Ban shows when they have the others.
    let marker = site
        .lab
        .api(1)
        .apply(&manifest::ban("marker", &json!({"cidrs": ["192.0.2.1"]})));
    wait_for_entries(site, ENTRIES + 1);
    site.lab.api(1).delete(&marker);
    wait_for_entries(site, ENTRIES);
    let answer = traffic::ask(listener, address(2 * ENTRIES - 1));
    assert!(
        answer.is_ok_and(|answer| !matches!(answer, traffic::Answer::Label(_))),
        "a banned client is refused"
    );
}

fn wait_for_entries(site: &Site, entries: u32) {
    for node in NODES {
        wait::until(&format!("node {node} has {entries} entries"), || {
            let found = site.sample(&[node], "guideway_node_ban_entries", &[]);
            (found == f64::from(entries))
                .then_some(())
                .ok_or_else(|| found.to_string())
        });
    }
}

/// The time from the request until the metrics of all nodes show the Ban.
fn time_ban(site: &Site, number: u32) -> Duration {
    let ban = manifest::ban(&format!("timed-{number}"), &json!({"cidrs": [address(2 * number)]}));
    let start = Instant::now();
    site.lab.api(1).apply(&ban);
    wait_for_entries(site, ENTRIES + number + 1);
    start.elapsed()
}

/// The mean microseconds per connection of each target, and the standard error of their ratio.
fn compare(site: &Site, targets: &[Target; 2]) -> io::Result<([f64; 2], f64)> {
    let mut costs = [Vec::new(), Vec::new()];
    for batch in 0..BATCHES {
        for side in if batch % 2 == 0 { [0, 1] } else { [1, 0] } {
            let (target, first) = (&targets[side], batch * CONNECTIONS_PER_BATCH);
            let before = cpu_ns(site, target.route.mode)?;
            for number in first..first + CONNECTIONS_PER_BATCH {
                // The factor is coprime to the number of clients, and scatters them.
                target.exchange(address(2 * (number * 61_803 % ENTRIES)))?;
            }
            let spent = cpu_ns(site, target.route.mode)?.saturating_sub(before);
            costs[side].push(spent as f64 / 1000.0 / f64::from(CONNECTIONS_PER_BATCH));
        }
    }
    let batches = f64::from(BATCHES);
    let [without, with] = costs.each_ref().map(|costs| costs.iter().sum::<f64>() / batches);
    let deviations = (costs[0].iter().zip(&costs[1])).map(|(one, other)| (other - one - (with - without)).powi(2));
    let error = (deviations.sum::<f64>() / (batches - 1.0) / batches).sqrt();
    Ok(([without, with], error / without))
}

/// The CPU time of the nodes. The BPF program runs in the sender's context, so a forwarded mode counts this thread too.
fn cpu_ns(site: &Site, mode: Mode) -> io::Result<u64> {
    let mut total = 0;
    if mode != Mode::Proxy {
        let own = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
        total = own.tv_sec.unsigned_abs() * 1_000_000_000 + own.tv_nsec.unsigned_abs();
    }
    for node in NODES {
        for thread in fs::read_dir(format!("/proc/{}/task", site.lab.process(node).pid()))? {
            // A thread may have just ended.
            let text = fs::read_to_string(thread?.path().join("schedstat")).unwrap_or_default();
            total += text
                .split(' ')
                .next()
                .and_then(|ns| ns.parse::<u64>().ok())
                .unwrap_or(0);
        }
    }
    Ok(total)
}

impl Target {
    fn start(site: &Site, mode: Mode) -> Target {
        let mut route = Route::without_servers(site, "TCP", mode);
        route.set_weights(site, &[(ENDPOINTS[0], 1)]);
        let server = route.start_server(site, ENDPOINTS[0], route.port);
        route.serve(site);
        drop(server);
        let bind = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, route.port)).map_err(|error| error.to_string());
        let endpoint = wait::until("the port is free", || site.lab.inside(ENDPOINTS[0], bind));
        Target { route, endpoint }
    }

    /// One connection with one byte from the endpoint, which the client closes.
    fn exchange(&self, from: Ipv4Addr) -> io::Result<()> {
        let mut client = traffic::connect_from(self.route.target(IPV4), SocketAddr::new(from.into(), 0))?;
        let (mut server, _) = self.endpoint.accept()?;
        server.write_all(b"x")?;
        client.read_exact(&mut [0])?;
        client.shutdown(Shutdown::Write)?;
        server.read_to_end(&mut Vec::new())?;
        drop(server);
        client.read_to_end(&mut Vec::new()).map(drop)
    }
}
