//! Time to apply a change and to compile a plan, as the number of routes grows:
//! `cargo bench -p guideway-bench --bench state`.

#![forbid(unsafe_code)]

use std::cell::LazyCell;
use std::net::Ipv4Addr;

use criterion::{BatchSize, BenchmarkId, Criterion, criterion_main};
use guideway_plan::node::NodeInfo;
use guideway_plan::plan::{ListenerService, Plan};
use guideway_resources::level;
use guideway_resources::meta::{Uid, UnixMillis};
use guideway_resources::object::FieldValidation;
use guideway_resources::{Kind, Object};
use guideway_state::command::Part;
use guideway_state::plan;
use guideway_state::{Command, Outcome, Proposal, State};
use serde_json::{Value, json};

/// Listeners of one Gateway; the Gateway API allows 64.
const LISTENERS: usize = 50;
const ENDPOINTS: usize = 10;

criterion_main!(all);

fn all() {
    let mut criterion = Criterion::default().sample_size(10).configure_from_args();
    for count in [10, 1_000, 10_000] {
        routes(&mut criterion, count);
    }
    sources(&mut criterion);
}

fn routes(criterion: &mut Criterion, count: usize) {
    // Lazy, because the setup is slow and a filter may exclude these benchmarks.
    let scene = LazyCell::new(|| {
        let cluster = Cluster::with_routes(count);
        let plan = plan::compile(&cluster.state, None);
        assert_eq!(plan.listeners.len(), count, "every route has its listener");
        (cluster, plan)
    });
    let mut group = criterion.benchmark_group("routes");
    group.bench_function(BenchmarkId::new("compile anew", count), |bencher| {
        let state = &scene.0.state;
        bencher.iter(|| plan::compile(state, None));
    });
    group.bench_function(BenchmarkId::new("apply another weight", count), |bencher| {
        let (mut cluster, mut weights) = (scene.0.clone(), (2..200).cycle());
        bencher.iter_batched(
            || reweighing(weights.next().expect("a cycle")),
            |command| cluster.apply(command),
            BatchSize::SmallInput,
        );
    });
    group.bench_function(BenchmarkId::new("compile after it", count), |bencher| {
        let (mut cluster, before): (Cluster, &Plan) = (scene.0.clone(), &scene.1);
        cluster.apply(reweighing(2));
        assert_eq!(
            plan::compile(&cluster.state, Some(before)).tables_built(Some(before)),
            1
        );
        bencher.iter(|| plan::compile(&cluster.state, Some(before)));
    });
}

/// Benchmarks compiling, reusing and querying an ACL with 100 000 CIDRs.
fn sources(criterion: &mut Criterion) {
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
    let mut group = criterion.benchmark_group("100 000 networks");
    group.bench_function("compile anew", |bencher| {
        bencher.iter(|| plan::compile(&cluster.state, None));
    });
    let plan = plan::compile(&cluster.state, None);
    let listeners = json!([{"name": "l", "protocol": "TCP", "port": 20_000}]);
    cluster.create(Kind::Gateway, gateway("one-more", &listeners));
    group.bench_function("compile with a listener more", |bencher| {
        bencher.iter(|| plan::compile(&cluster.state, Some(&plan)));
    });
    let ListenerService::Opaque(listener) = &plan.listeners[0].service else {
        unreachable!("the routes are TCP routes");
    };
    let filter = listener.settings.guard.sources.as_ref();
    let filter = filter.expect("the policy is for this listener");
    let mut client = 0_u32;
    group.bench_function("look up", |bencher| {
        bencher.iter(|| {
            client = client.wrapping_add(0x9e37_79b9);
            filter.admits(Ipv4Addr::from_bits(client).into())
        });
    });
}

#[derive(Clone)]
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
            node: NodeInfo {
                name: "node-1".to_owned(),
                peer_address: "192.0.2.1:7444".to_owned(),
                api_url: String::new(),
                metrics_url: String::new(),
                data_address: None,
                version: String::new(),
                level: level::CURRENT,
                witness: false,
            },
        });
        for first in (0..routes).step_by(LISTENERS) {
            let numbers = first..routes.min(first + LISTENERS);
            let listeners: Vec<Value> = numbers
                .clone()
                .map(|number| json!({"name": format!("l{number}"), "protocol": "TCP", "port": 1024 + number}))
                .collect();
            let name = format!("gateway-{first}");
            cluster.create(Kind::Gateway, gateway(&name, &listeners.into()));
            for number in numbers {
                cluster.create(Kind::Backend, backend(number, 1));
                cluster.create(Kind::TcpRoute, route(number, &name));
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

    fn apply(&mut self, command: Command) {
        let outcome = self.state.apply(Proposal {
            time: UnixMillis(1_800_000_000_000),
            command,
        });
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }
}

/// Gives the first endpoint of the first Backend another weight.
fn reweighing(weight: usize) -> Command {
    Command::Replace {
        object: decode(Kind::Backend, backend(0, weight)),
        part: Part::Main,
        expected: None,
        uid: None,
    }
}

fn decode(kind: Kind, json: Value) -> Object {
    let decoded = Object::decode(kind, json, FieldValidation::Strict);
    decoded.expect("a valid object").object
}

fn metadata(name: &str) -> Value {
    json!({"namespace": "default", "name": name})
}

fn gateway(name: &str, listeners: &Value) -> Value {
    json!({
        "apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway", "metadata": metadata(name),
        "spec": {"gatewayClassName": "guideway", "listeners": listeners},
    })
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
