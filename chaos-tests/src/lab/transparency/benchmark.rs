//! Compares the modes Proxy, Auto and NAT side by side with a direct connection to the endpoint, and prints Markdown tables.
//!
//! `ONLY` selects the rows that contain its value.

mod applications;

use std::io::Write;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use super::{Served, Service, Work, many_clients};
use crate::lab::route::Mode;
use crate::lab::routed::Link;
use crate::lab::site::{ENDPOINTS, IPV4, Site, Topology};
use crate::lab::{NODES, OUTSIDE, Setup};
use crate::named::{Named, ZONE};
use crate::nginx::Nginx;
use crate::workload::churn;
use crate::workload::transfer::{BLOCK_BYTES, Kind, Transfer};

const RUNS: usize = 5;
const QUERY_RATE: u32 = 20_000;
/// Longer than the idle timeout of UDP flows.
const QUERY_SECONDS: usize = 70;
const REQUESTS: usize = 150_000;

/// Runs all comparisons. Moves the calling thread into the lab.
pub fn run() {
    let layout = Site::layout().patient().with("access_log.to", "\"off\"");
    let mut site = Site::start_auto(Topology::Layer2, &Setup::Plain, &layout);
    short_sessions(&site);
    applications::compare(&site);
    transfers(&mut site);
}

fn transfers(site: &mut Site) {
    site.routed_clients();
    // The proxy sends with its host's congestion control, and this is Debian's.
    for node in NODES {
        let router = site.lab.v4(OUTSIDE);
        site.lab.must(
            node,
            &format!("ip route replace 172.30.0.0/24 via {router} congctl cubic"),
        );
    }
    let start = |service| [Some(Mode::Proxy), None, Some(Mode::Nat)].map(|mode| Served::apply(site, service, mode));
    let (tcp, sni) = (start(Service::Tcp), start(Service::Sni));
    tcp.iter().chain(&sni).for_each(|served| served.wait(site));
    site.gather_on(1);
    print("| route | client | transfer | direct s | Proxy s | Auto s | NAT s |\n|---|---|---|---|---|---|---|");
    for routes in [&tcp, &sni] {
        row(site, routes, (Link::Near, "near"), (Kind::Download, u16::MAX, false));
        row(site, routes, (Link::Near, "near"), (Kind::SlowReader, 384, false));
        row(
            site,
            routes,
            (Link::Narrow, "MTU 1 400"),
            (Kind::Download, 16_384, false),
        );
    }
    for (rtt, blocks) in [(2, 8192), (40, 384), (100, 384)] {
        site.set_distance(Duration::from_millis(rtt));
        for (routes, is_bbr) in [(&tcp, false), (&sni, false), (&sni, true)] {
            row(
                site,
                routes,
                (Link::Far, &format!("{rtt} ms")),
                (Kind::Download, blocks, is_bbr),
            );
        }
    }
    // A real link loses frames. With offloads this one loses whole bursts, which favours the sender with the longest.
    site.lab.must(OUTSIDE, "ethtool -K eth2 tx off");
    for routes in [&tcp, &sni] {
        row(site, routes, (Link::Lossy, "2 % loss"), (Kind::Download, 1024, false));
    }
}

/// The paths take turns, so that a slow phase of the machine affects all alike.
fn row(site: &Site, routes: &[Served; 3], (link, client): (Link, &str), (kind, blocks, is_bbr): (Kind, u16, bool)) {
    let (route, control) = (&routes[0].route, if is_bbr { "BBR" } else { "CUBIC" });
    let mebibytes = (usize::from(blocks) * BLOCK_BYTES) >> 20;
    let name = format!(
        "| {} | {client} | {kind:?}, {mebibytes} MiB, {control} |",
        route.protocol
    );
    if !is_selected(&name) {
        return;
    }
    let direct = SocketAddr::new(site.host(ENDPOINTS[0])[IPV4], route.port);
    let [proxy, auto, nat] = routes.each_ref().map(|served| served.route.target(IPV4));
    let (from, work) = (
        (site.client(link), IPV4, 0),
        Work::Transfer(Transfer { kind, blocks, is_bbr }),
    );
    let time = |server| routes[0].run_against(site, server, from, work).expect("a transfer");
    let runs = [(); RUNS].map(|()| [direct, proxy, auto, nat].map(time));
    let medians = [0, 1, 2, 3].map(|path| {
        let mut times = runs.map(|times| times[path]);
        times.sort();
        format!("{:.2}", times[RUNS / 2].as_secs_f64())
    });
    print(&format!("{name} {} |", medians.join(" | ")));
}

fn is_selected(row: &str) -> bool {
    std::env::var("ONLY").map_or(true, |only| row.contains(&only))
}

fn short_sessions(site: &Site) {
    let (clients, host, address) = (
        many_clients(site),
        site.lab.boxes().host(ENDPOINTS[0]),
        site.addresses[IPV4],
    );
    let named = site.lab.inside(ENDPOINTS[0], || Named::start_on("a", host));
    let nginx = site
        .lab
        .inside(ENDPOINTS[0], || Nginx::labelled("a", (host, 8080).into()));
    let expose = |arguments: String| {
        site.lab
            .guideway(1, &format!("expose {arguments} --address {address}"))
            .expect("a service")
    };
    expose(format!(
        "dns --port 53 --allow any --udp --check dns:{ZONE} --to {}",
        named.address()
    ));
    expose(format!("web --port 80 --to {}", nginx.address()));
    print("\n| Auto, one endpoint | sessions | a second | lost, or a second late |\n|---|---|---|---|");
    let row = |name: &str, count: usize, work: &dyn Fn() -> std::io::Result<usize>| {
        if !is_selected(name) {
            return;
        }
        let (start, failed) = (Instant::now(), work().expect("the clients work"));
        print(&format!(
            "| {name} | {count} | {:.0} | {failed} |",
            count as f64 / start.elapsed().as_secs_f64()
        ));
    };
    let queries = QUERY_RATE as usize * QUERY_SECONDS;
    row("BIND", queries, &|| {
        churn::query(SocketAddr::new(address, 53), &clients, queries, QUERY_RATE)
    });
    row("nginx", REQUESTS, &|| {
        churn::request(SocketAddr::new(address, 80), &clients, REQUESTS, u32::MAX)
    });
}

fn print(line: &str) {
    writeln!(std::io::stdout(), "{line}").ok();
}
