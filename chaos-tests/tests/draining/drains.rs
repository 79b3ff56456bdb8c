//! Promise: a drain reports progress, keeps its deadline through a leader loss, can be cancelled, runs concurrently
//! with others, and takes the last endpoint only with `force`.
//!
//! See docs/concepts/sessions.md.

use std::net::{SocketAddr, UdpSocket};
use std::time::Instant;

use guideway_chaos_tests::mesh::{wait_pinned, wait_settled};
use guideway_chaos_tests::workload::datagrams::{self, DatagramEndpoint};
use guideway_chaos_tests::workload::traffic::{self, Answer, Session};
use guideway_chaos_tests::{Api, Cluster, Endpoint, manifest, wait};
use serde_json::{Value, json};

const NODES: [usize; 3] = [0, 1, 2];

struct Site {
    endpoints: Vec<Endpoint>,
    port: u16,
}

impl Site {
    fn start(cluster: &Cluster, count: u8) -> Site {
        let endpoints: Vec<Endpoint> = (0..count)
            .map(|number| Endpoint::start(&format!("e{number}"), cluster.addresses().endpoint(number)))
            .collect();
        let site = Site {
            endpoints,
            port: cluster.free_port(),
        };
        let api = cluster.api(0);
        let gateway = manifest::gateway("site", &[("main", site.port)]);
        api.apply(&gateway);
        api.apply(&manifest::backend(
            "site",
            &site.endpoints.iter().map(Endpoint::address).collect::<Vec<_>>(),
        ));
        api.apply(&manifest::tcp_route_to_backend("site", "site", "main", "site"));
        api.wait_condition(&gateway, "Programmed", "True");
        cluster.wait_traffic(&NODES, site.port, "an endpoint", |answer| {
            matches!(answer, Answer::Label(_))
        });
        site
    }

    fn address(&self, number: usize) -> SocketAddr {
        self.endpoints[number].address()
    }

    /// A session to this endpoint, through a node.
    fn session_to(&self, cluster: &Cluster, index: usize, number: usize) -> Session {
        wait::until("a session to the endpoint", || {
            let session = Session::open(cluster.listener(index, self.port), cluster.addresses().client(3))
                .map_err(|error| error.to_string())?;
            if session.label() == self.endpoints[number].label() {
                Ok(session)
            } else {
                Err(session.label().to_owned())
            }
        })
    }

    /// Waits until a node's new sessions reach exactly these endpoints. A drain changes no table, so no generation
    /// shows when it takes effect.
    fn wait_answering(&self, cluster: &Cluster, index: usize, wanted: &[&str]) {
        wait::until(&format!("{wanted:?} answer through node {index}"), || {
            let found = self.answering(cluster, index);
            if found == wanted {
                Ok(())
            } else {
                Err(format!("{found:?}"))
            }
        });
    }

    /// Endpoints that answer forty new sessions through a node.
    fn answering(&self, cluster: &Cluster, index: usize) -> Vec<String> {
        let mut seen = std::collections::BTreeSet::new();
        for _ in 0..40 {
            match traffic::ask(cluster.listener(index, self.port), cluster.addresses().client(4)) {
                Ok(Answer::Label(label)) => seen.insert(label),
                other => panic!("through node {index}: {other:?}"),
            };
        }
        seen.into_iter().collect()
    }
}

fn drain(name: &str, endpoint: SocketAddr, more: Value) -> Value {
    let mut spec = json!({"target": {"endpoint": {"ip": endpoint.ip().to_string(), "port": endpoint.port()}}});
    if let (Some(spec), Value::Object(more)) = (spec.as_object_mut(), more) {
        spec.extend(more);
    }
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "Drain", "metadata": {"name": name}, "spec": spec})
}

fn phase(api: &Api, drain: &Value, wanted: &str) {
    wait::until(&format!("{} is {wanted}", drain["metadata"]["name"]), || {
        let status = api.read(drain)["status"].clone();
        if status["phase"] == wanted {
            Ok(())
        } else {
            Err(status.to_string())
        }
    });
}

#[test]
fn drains_complete_cancel_and_overlap() {
    let mut cluster = Cluster::start();
    let site = Site::start(&cluster, 4);
    let api = cluster.api(0);

    // After a cancel, the endpoint takes new sessions again and its open session is intact.
    let mut held = site.session_to(&cluster, 1, 0);
    let cancelled = drain("cancelled", site.address(0), json!({}));
    api.apply(&cancelled);
    site.wait_answering(&cluster, 2, &["e1", "e2", "e3"]);
    held.echo("while it is drained").expect("the session stays");
    phase(&api, &cancelled, "Draining");
    api.delete(&cancelled);
    wait_settled(&cluster, &NODES);
    let again = site.session_to(&cluster, 2, 0);
    held.echo("after the drain was cancelled").expect("the session stays");
    drop(again);

    // Two concurrent drains; the one without sessions completes immediately.
    let mut kept = site.session_to(&cluster, 0, 1);
    let one = drain("one", site.address(1), json!({}));
    let two = drain("two", site.address(2), json!({}));
    api.apply(&one);
    api.apply(&two);
    wait_settled(&cluster, &NODES);
    site.wait_answering(&cluster, 0, &["e0", "e3"]);
    api.wait_condition(&two, "Drained", "True");
    phase(&api, &one, "Draining");
    let remaining = api.read(&one)["status"]["remaining"].clone();
    let left: u64 = remaining
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|node| node["sessions"].as_u64())
        .sum();
    assert_eq!(left, 1, "{remaining}");
    kept.echo("still").expect("the session stays");
    drop(kept);
    api.wait_condition(&one, "Drained", "True");
    api.delete(&one);
    api.delete(&two);

    // The deadline passes while the leader is lost.
    wait_settled(&cluster, &NODES);
    let leader = cluster.leader(&NODES);
    let (other, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut held = site.session_to(&cluster, third, 0);
    let mut closing = site.session_to(&cluster, other, 3);
    let ends = drain(
        "ends",
        site.address(3),
        json!({"deadline": "3s", "atDeadline": "Close"}),
    );
    cluster.api(other).apply(&ends);
    cluster.kill(leader);
    wait::until("the session is closed at the deadline", || {
        match closing.echo("still") {
            Ok(()) => Err("it is open".to_owned()),
            Err(_) => Ok(()),
        }
    });
    cluster.leader(&[other, third]);
    cluster.api(other).wait_condition(&ends, "Drained", "True");
    held.echo("at the end").expect("a session elsewhere is not touched");
    cluster.restart(leader);
}

/// UDP flows through every node, which only pins keep on their endpoint.
struct Flows {
    old: DatagramEndpoint,
    new: DatagramEndpoint,
    clients: Vec<UdpSocket>,
}

impl Flows {
    fn pinned(cluster: &Cluster, count: usize) -> Flows {
        let [old, new] = [0, 1].map(|number| DatagramEndpoint::start(cluster.addresses().endpoint(number), false));
        let port = cluster.free_port();
        let api = cluster.api(0);
        let listeners = json!([{"name": "flows", "port": port, "protocol": "UDP"}]);
        let gateway = manifest::gateway_with("flows", listeners);
        api.apply(&gateway);
        api.apply(&manifest::backend("flows", &[old.address()]));
        api.apply(&manifest::route_to_backend(
            "UDPRoute", "flows", "flows", "flows", "flows",
        ));
        api.wait_condition(&gateway, "Programmed", "True");
        cluster.wait_caught_up(&NODES);
        let clients = (0..count).map(|number| {
            let listener = cluster.listener(number % NODES.len(), port);
            datagrams::client(listener, cluster.addresses().client(5)).expect("a socket")
        });
        let clients: Vec<UdpSocket> = clients.collect();
        let flows = Flows { old, new, clients };
        flows.ask("first").expect("the old endpoint answers");
        api.apply(&manifest::backend("flows", &[flows.old.address(), flows.new.address()]));
        wait_settled(cluster, &NODES);
        wait_pinned(cluster, &NODES);
        flows
    }

    /// Every client sends through this node from now on.
    fn turn_to(&self, cluster: &Cluster, index: usize) {
        for client in &self.clients {
            let port = client.peer_addr().expect("it is connected").port();
            client
                .connect(cluster.listener(index, port))
                .expect("it is on loopback");
        }
    }

    /// Echoes `word` on every flow.
    fn ask(&self, word: &str) -> Result<(), String> {
        let is_echo = |answer: &[u8]| answer == word.as_bytes();
        let mut clients = self.clients.iter();
        clients.try_for_each(|client| datagrams::ask(client, word.as_bytes(), is_echo))
    }
}

/// Sessions that have been closed for a reason.
fn closed(cluster: &Cluster, reason: &str) -> f64 {
    let metric = "guideway_dataplane_sessions_closed_total";
    cluster.sample(&NODES, metric, &[("reason", reason)])
}

/// The clients keep sending, and each flow is pinned to the drained endpoint.
pub(crate) fn deadline_closes_udp_flows_at_the_rate(cluster: &Cluster) {
    const FLOWS: usize = 24;
    const PACE: usize = 6;
    let flows = Flows::pinned(cluster, FLOWS);
    let api = cluster.api(0);
    let begun = Instant::now();
    let pace = json!({"sessionsPerSecond": PACE, "jitterPercent": 0});
    let ends = drain(
        "flows",
        flows.old.address(),
        json!({"deadline": "1s", "atDeadline": "Close", "pace": pace}),
    );
    api.apply(&ends);
    wait::until("every flow is closed", || {
        flows.ask("still")?;
        let count = closed(cluster, "drained");
        if count >= FLOWS as f64 {
            Ok(())
        } else {
            Err(count.to_string())
        }
    });
    let took = begun.elapsed();
    // Each node may close two that are due together.
    assert!(
        took.as_secs_f64() * PACE as f64 >= (FLOWS - 2 * NODES.len()) as f64,
        "{FLOWS} flows were closed within {took:?}, at a pace of {PACE} in a second"
    );
    flows.ask("last").expect("the new endpoint answers");
    assert!(!flows.old.received().contains(b"last".as_slice()), "a flow is back");
    api.wait_condition(&ends, "Drained", "True");
    let (drained, gone) = (closed(cluster, "drained"), closed(cluster, "endpoint_gone"));
    assert!(
        drained == FLOWS as f64 && gone == 0.0,
        "{drained} were closed by the drain, {gone} lost their endpoint"
    );
}

/// Operators stop the server once it is `Drained`, so no flow may reach it from then on.
#[test]
fn drain_waits_for_a_lost_nodes_flow() {
    let mut cluster = Cluster::start();
    let flows = Flows::pinned(&cluster, 1);
    let (lost, others) = (0, [1, 2]);
    let api = cluster.api(others[0]);
    let waits = drain("flows", flows.old.address(), json!({}));
    api.apply(&waits);
    wait_settled(&cluster, &NODES);
    wait_pinned(&cluster, &NODES);
    cluster.kill(lost);
    cluster.leader(&others);
    // Drains are counted together and reported in name order, so when this one completes, the first has been recounted
    // since the loss.
    let later = drain(
        "later",
        SocketAddr::new(flows.old.address().ip(), 1),
        json!({"force": true}),
    );
    api.apply(&later);
    api.wait_condition(&later, "Drained", "True");
    let status = api.read(&waits)["status"].clone();
    assert_eq!(status["phase"], "Draining", "{status}");
    flows.turn_to(&cluster, others[0]);
    flows.ask("over").expect("the old endpoint answers");
    assert_eq!(flows.new.received().len(), 0, "the flow has moved");

    let closing = json!({"deadline": "1s", "atDeadline": "Close"});
    let ends = drain("flows", flows.old.address(), closing);
    api.apply(&ends);
    api.wait_condition(&ends, "Drained", "True");
    cluster.wait_caught_up(&others);
    flows.ask("last").expect("the new endpoint answers");
    assert!(flows.new.received().contains(b"last".as_slice()), "the flow is back");
}

/// Closing a flow would release its pin, and its next datagram would select another endpoint.
pub(crate) fn node_drain_closes_tcp_and_keeps_udp(cluster: &Cluster) {
    let site = Site::start(cluster, 1);
    let flows = Flows::pinned(cluster, 24);
    let mut session = site.session_to(cluster, 1, 0);
    let name = &cluster.node(1).name;
    let ends = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "Drain", "metadata": {"name": "node"},
        "spec": {"target": {"node": {"name": name}}, "deadline": "1s", "atDeadline": "Close"},
    });
    cluster.api(0).apply(&ends);
    wait::until("the connection is closed at the deadline", || {
        flows.ask("still")?;
        match session.echo("still") {
            Ok(()) => Err("it is open".to_owned()),
            Err(_) => Ok(()),
        }
    });
    // The scan that closed the connection has also visited the flows.
    wait::until("exactly one session is closed", || match closed(cluster, "drained") {
        1.0 => Ok(()),
        count => Err(count.to_string()),
    });
    flows.ask("last").expect("the old endpoint answers");
    assert_eq!(flows.new.received().len(), 0, "a flow has moved");
}

pub(crate) fn draining_the_last_endpoint_needs_force(cluster: &Cluster) {
    let site = Site::start(cluster, 2);
    let api = cluster.api(0);
    api.apply(&drain("first", site.address(0), json!({})));
    let second = drain("second", site.address(1), json!({}));
    let refused = api.create(&second).expect("an answer");
    assert_eq!(refused.status, 422, "{}", refused.text());
    assert!(
        refused.text().contains("force"),
        "it says what to do: {}",
        refused.text()
    );
    assert!(
        refused.text().contains("site"),
        "it names the route: {}",
        refused.text()
    );
    site.wait_answering(cluster, 1, &["e1"]);
    let forced = drain("second", site.address(1), json!({"force": true}));
    api.apply(&forced);
    cluster.wait_traffic(&NODES, site.port, "nobody", |answer| *answer == Answer::Rejected);
}

/// Replacing a node's binary, as docs/operations/cluster.md has it: drain, stop, start, undrain.
#[test]
fn node_is_drained_restarted_and_undrained() {
    let mut cluster = Cluster::start();
    let site = Site::start(&cluster, 3);
    let leader = cluster.leader(&NODES);
    let others: Vec<usize> = NODES.into_iter().filter(|index| *index != leader).collect();
    let mut session = site.session_to(&cluster, leader, 0);
    let name = cluster.node(leader).name.clone();
    let drain = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "Drain", "metadata": {"name": "replace"},
        "spec": {"target": {"node": {"name": name}}},
    });
    let api = cluster.api(others[0]);
    api.apply(&drain);
    wait::until("leadership is handed over", || {
        let now = cluster.leader(&NODES);
        if now == leader {
            Err(format!("node {now} leads"))
        } else {
            Ok(())
        }
    });
    wait::until("the drained node is not ready", || {
        let answer = cluster.api(leader).get("/readyz").map_err(|error| error.to_string())?;
        if answer.status == 200 {
            Err(answer.text().to_owned())
        } else {
            Ok(())
        }
    });
    session.echo("while its node is drained").expect("the session stays");
    drop(session);
    api.wait_condition(&drain, "Drained", "True");
    cluster.kill(leader);
    cluster.start_again(leader);
    api.delete(&drain);
    cluster.wait_ready(leader);
    cluster.wait_traffic(&NODES, site.port, "an endpoint", |answer| {
        matches!(answer, Answer::Label(_))
    });
}
