//! Time to apply a change and to compile a plan, as the number of routes grows: `cargo bench -p guideway-bench`.
//!
//! A plain program like that of `maglev`: one figure each, the median of several rounds. Without `--bench` (as in
//! `cargo test --all-targets`) it runs one round of the smallest size, which shows that it works.
#![expect(clippy::print_stdout, reason = "a program whose output is its result")]

#[path = "../times.rs"]
mod times;

use std::hint::black_box;
use std::net::Ipv4Addr;
use std::time::Instant;

use guideway_model::command::Part;
use guideway_model::meta::{Uid, UnixMillis};
use guideway_model::node::NodeFacts;
use guideway_model::object::FieldValidation;
use guideway_model::plan::{self, ListenerService, Plan};
use guideway_model::{Command, Kind, Object, Outcome, Proposal, State};
use serde_json::{Value, json};
use times::{Times, measure};

/// Listeners of one Gateway; the Gateway API allows 64.
const LISTENERS: usize = 50;
const ENDPOINTS: usize = 10;

fn main() {
    let full = std::env::args().any(|argument| argument == "--bench");
    let (sizes, rounds): (&[usize], usize) = if full { (&[10, 1_000, 10_000], 15) } else { (&[10], 1) };
    println!("routes of {ENDPOINTS} endpoints each                      median      least");
    for routes in sizes {
        let mut cluster = Cluster::with_routes(*routes);
        let plan = plan::compile(&cluster.state, None);
        assert_eq!(plan.listeners.len(), *routes, "every route has its listener");
        if *routes <= 1_000 {
            let whole = measure(rounds.min(5), 1, || {
                black_box(plan::compile(&cluster.state, None));
            });
            println!("{routes:>6} compile, nothing there yet            {whole}");
        }
        let mut number = 0;
        let apply = measure(rounds, 1, || {
            number += 1;
            cluster.reweigh(number);
        });
        println!("{routes:>6} apply another weight of an endpoint   {apply}");
        let mut newest = plan;
        let mut times = Vec::new();
        for number in 0..rounds {
            cluster.reweigh(100 + number);
            let start = Instant::now();
            let next: Plan = plan::compile(black_box(&cluster.state), Some(&newest));
            times.push(start.elapsed());
            newest = next;
        }
        println!("{routes:>6} compile after it                      {}", Times::of(times));
    }
    sources(rounds);
}

/// A policy with 100 000 networks: what its filter costs to make, to ask, and to take over.
fn sources(rounds: usize) {
    const LOOK_UPS: u32 = 10_000;
    let mut cluster = Cluster::with_routes(10);
    let networks: Vec<String> = (0..100_000_u32)
        .map(|number| format!("{}/24", Ipv4Addr::from_bits(0x0a00_0000 + (number << 9))))
        .collect();
    let target = json!({"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "gateway-0"});
    let rule = json!({"action": "Deny", "principal": {"clientCIDRs": networks}});
    cluster.create(
        Kind::ClientTrafficPolicy,
        json!({
            "apiVersion": "guideway.dev/v1alpha1", "kind": "ClientTrafficPolicy", "metadata": metadata("sources"),
            "spec": {"targetRefs": [target], "authorization": {"defaultAction": "Allow", "rules": [rule]}},
        }),
    );
    let first = measure(rounds, 1, || {
        black_box(plan::compile(&cluster.state, None));
    });
    println!("10 routes, 100 000 networks: compile anew      {first}");
    let plan = plan::compile(&cluster.state, None);
    let mut weight = 0;
    let mut newest = plan.clone();
    let mut times = Vec::new();
    for _ in 0..rounds {
        weight += 1;
        // Another listener, so that listeners are put together again.
        let name = format!("more-{weight}");
        let listeners = json!([{"name": "l", "protocol": "TCP", "port": 20_000 + weight}]);
        cluster.create(
            Kind::Gateway,
            json!({
                "apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway", "metadata": metadata(&name),
                "spec": {"gatewayClassName": "guideway", "listeners": listeners},
            }),
        );
        let start = Instant::now();
        newest = plan::compile(black_box(&cluster.state), Some(&newest));
        times.push(start.elapsed());
    }
    println!("10 routes, 100 000 networks: a listener more   {}", Times::of(times));
    let ListenerService::Opaque(listener) = &plan.listeners[0].service else {
        unreachable!("the routes are TCP routes");
    };
    let filter = listener.settings.guard.sources.as_ref();
    let filter = filter.expect("the policy is for this listener");
    let look_up = measure(rounds, LOOK_UPS, || {
        for number in 0..LOOK_UPS {
            let client = Ipv4Addr::from_bits(number.wrapping_mul(0x9e37_79b9));
            black_box(filter.admits(client.into()));
        }
    });
    println!("a look-up among 100 000 networks               {look_up}");
}

struct Cluster {
    state: State,
    uids: u64,
}

impl Cluster {
    fn with_routes(routes: usize) -> Cluster {
        let mut cluster = Cluster {
            state: State::default(),
            uids: 0,
        };
        cluster.apply(Command::InitCluster {
            cluster: Uid("bench".to_owned()),
            hash_seed: *b"guideway's bench",
            uids: [Uid("namespace".to_owned()), Uid("class".to_owned())],
            node: NodeFacts {
                name: "node-1".to_owned(),
                peer_address: "192.0.2.1:7444".to_owned(),
                api_url: String::new(),
                metrics_url: String::new(),
                data_address: None,
                version: String::new(),
                level: State::LEVEL,
            },
        });
        for first in (0..routes).step_by(LISTENERS) {
            let numbers = first..routes.min(first + LISTENERS);
            let listeners: Vec<Value> = numbers
                .clone()
                .map(|number| json!({"name": format!("l{number}"), "protocol": "TCP", "port": 1024 + number}))
                .collect();
            let gateway = format!("gateway-{first}");
            cluster.create(
                Kind::Gateway,
                json!({
                    "apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway", "metadata": metadata(&gateway),
                    "spec": {"gatewayClassName": "guideway", "listeners": listeners},
                }),
            );
            for number in numbers {
                cluster.create(Kind::Backend, backend(number, 1));
                cluster.create(Kind::TcpRoute, route(number, &gateway));
            }
        }
        cluster
    }

    fn create(&mut self, kind: Kind, json: Value) {
        self.uids += 1;
        let uid = Uid(format!("uid-{}", self.uids));
        let object = decode(kind, json);
        self.apply(Command::Create { object, uid });
    }

    /// Gives the first endpoint of the first Backend another weight.
    fn reweigh(&mut self, number: usize) {
        let object = decode(Kind::Backend, backend(0, 1 + number % 200));
        self.apply(Command::Replace {
            object,
            part: Part::Main,
            expected: None,
            uid: None,
        });
    }

    fn apply(&mut self, command: Command) {
        let outcome = self.state.apply(Proposal {
            time: UnixMillis(1_800_000_000_000),
            command,
        });
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }
}

fn decode(kind: Kind, json: Value) -> Object {
    let decoded = Object::decode(kind, json, FieldValidation::Strict);
    decoded.expect("a valid object").object
}

fn metadata(name: &str) -> Value {
    json!({"namespace": "default", "name": name})
}

fn backend(number: usize, weight: usize) -> Value {
    let endpoints: Vec<Value> = (0..ENDPOINTS)
        .map(|endpoint| {
            let ip = format!("10.{}.{}.{endpoint}", number / 256, number % 256);
            json!({"ip": ip, "port": 9000, "weight": if endpoint == 0 { weight } else { 1 }})
        })
        .collect();
    json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "Backend", "metadata": metadata(&format!("backend-{number}")),
        "spec": {"endpoints": endpoints},
    })
}

fn route(number: usize, gateway: &str) -> Value {
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "TCPRoute", "metadata": metadata(&format!("route-{number}")),
        "spec": {
            "parentRefs": [{"name": gateway, "sectionName": format!("l{number}")}],
            "rules": [{"backendRefs": [{
                "group": "guideway.dev", "kind": "Backend", "name": format!("backend-{number}"),
            }]}],
        },
    })
}
