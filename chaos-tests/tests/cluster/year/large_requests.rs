//! Promise: scrapes, lists, exports, backups and support bundles of 20 000 endpoints cause no election, and no node is marked down.
//!
//! Needs root.

use std::net::{Ipv4Addr, SocketAddr};

use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, Endpoint, manifest};

const ROUTES: u16 = 40;
const ENDPOINTS_PER_ROUTE: u32 = 500;
const FIRST_PORT: u16 = 8000;
const ROUNDS: usize = 5;

#[test]
fn large_requests_do_not_delay_raft() {
    let cluster = Cluster::start_in_boxes(&[], 32_768..=60_999);
    cluster.boxes().ip(4, "route add local 10.9.0.0/16 dev lo");
    for number in 1..=3 {
        (cluster.boxes()).ip(
            number,
            &format!("route add 10.9.0.0/16 via {}", cluster.boxes().host(4)),
        );
    }
    let server = Endpoint::start("pod", Ipv4Addr::UNSPECIFIED);
    let leader = cluster.leader(&[0, 1, 2]);
    let api = cluster.api(leader);
    for route in 0..ROUTES {
        let (name, port) = (format!("route-{route}"), FIRST_PORT + route);
        let first = u32::from(Ipv4Addr::new(10, 9, 0, 1)) + u32::from(route) * ENDPOINTS_PER_ROUTE;
        let address = |bits| SocketAddr::from((Ipv4Addr::from(bits), server.address().port()));
        api.apply_together(&[
            manifest::gateway(&name, &[("main", port)]),
            manifest::backend(
                &name,
                &Vec::from_iter((first..first + ENDPOINTS_PER_ROUTE).map(address)),
            ),
            manifest::tcp_route_to_backend(&name, &name, "main", &name),
        ]);
        cluster.wait_traffic(&[leader], port, "a pod", |answer| matches!(answer, Answer::Label(_)));
        for number in 0..3 * ENDPOINTS_PER_ROUTE {
            let client = cluster.addresses().client(u8::try_from(number % 32).expect("small"));
            traffic::ask(cluster.listener(leader, port), client).expect("a connection");
        }
    }

    let leader = cluster.leader(&[0, 1, 2]);
    let progress = ["guideway_consensus_term", "guideway_consensus_applied_index"];
    let follower = (leader + 1) % 3;
    let observe = || progress.map(|metric| cluster.sample(&[follower], metric, &[]).to_string());
    let before = observe();
    let file = |name: &str, round: usize| {
        cluster
            .directory()
            .join(format!("{name}-{round}"))
            .display()
            .to_string()
    };
    let run = |arguments: &[&str]| {
        cluster
            .member(leader)
            .guideway(arguments)
            .expect("the command succeeds")
    };
    for round in 0..ROUNDS {
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    let page = cluster.api(leader).get("/metrics").expect("a scrape");
                    assert_eq!(page.status, 200);
                    println!("a scrape has {} MB", page.text().len() / 1_000_000);
                });
            }
            scope.spawn(|| run(&["get", "backends", "-o", "yaml"]));
            scope.spawn(|| run(&["export"]));
            scope.spawn(|| run(&["backup", "--to", &file("backup", round)]));
            scope.spawn(|| run(&["support-bundle", "--to", &file("bundle", round)]));
        });
    }
    // An election raises the term, and a change of liveness is a log entry.
    assert_eq!(observe(), before, "{}", cluster.output());
}
