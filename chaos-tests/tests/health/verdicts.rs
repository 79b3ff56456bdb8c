//! Promise: an endpoint that most nodes find down gets no new sessions until it recovers, and keeps its open ones
//! unless a policy closes them. Refused connections are redispatched. An endpoint that only one node cannot reach stays
//! in the tables.
//!
//! See docs/concepts/health.md.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use guideway_chaos_tests::closings::Closings;
use guideway_chaos_tests::mesh::wait_settled;
use guideway_chaos_tests::workload::traffic::{self, Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, healths, manifest, namespace, wait};
use serde_json::{Value, json};

const NODES: [usize; 3] = [0, 1, 2];

struct Site {
    endpoints: Vec<Option<Endpoint>>,
    places: Vec<SocketAddr>,
    port: u16,
}

impl Site {
    fn start(cluster: &Cluster, count: u8, check: Value) -> Site {
        let endpoints: Vec<Endpoint> = (0..count)
            .map(|number| Endpoint::start(&format!("e{number}"), cluster.addresses().endpoint(number)))
            .collect();
        let site = Site {
            places: endpoints.iter().map(Endpoint::address).collect(),
            endpoints: endpoints.into_iter().map(Some).collect(),
            port: cluster.free_port(),
        };
        let api = cluster.api(0);
        let gateway = manifest::gateway("site", &[("main", site.port)]);
        api.apply(&gateway);
        site.check(cluster, check);
        api.apply(&manifest::tcp_route_to_backend("site", "site", "main", "site"));
        api.wait_condition(&gateway, "Programmed", "True");
        cluster.wait_traffic(&NODES, site.port, "an endpoint", |answer| {
            matches!(answer, Answer::Label(_))
        });
        site
    }

    /// Applies the Backend with this health check.
    fn check(&self, cluster: &Cluster, check: Value) {
        let mut backend = manifest::backend("site", &self.places);
        backend["spec"]["healthCheck"] = check;
        cluster.api(0).apply(&backend);
    }

    /// Stops an endpoint, and waits until it refuses connections.
    fn stop(&mut self, number: usize) {
        self.endpoints[number] = None;
        wait::until("the endpoint refuses", || {
            match TcpStream::connect(self.places[number]) {
                Ok(_) => Err("it accepts".to_owned()),
                Err(_) => Ok(()),
            }
        });
    }

    fn start_again(&mut self, number: usize) {
        self.endpoints[number] = Some(Endpoint::start_at(&format!("e{number}"), self.places[number]));
    }

    fn session_to(&self, cluster: &Cluster, index: usize, number: usize) -> Session {
        let wanted = format!("e{number}");
        wait::until("a session to the endpoint", || {
            let session = Session::open(cluster.listener(index, self.port), cluster.addresses().client(3))
                .map_err(|error| error.to_string())?;
            if session.label() == wanted {
                Ok(session)
            } else {
                Err(session.label().to_owned())
            }
        })
    }

    /// Endpoints that answer forty new sessions through a node; each of them must be answered.
    fn answering(&self, cluster: &Cluster, index: usize) -> BTreeSet<String> {
        let asked =
            (0..40).map(
                |_| match traffic::ask(cluster.listener(index, self.port), cluster.addresses().client(4)) {
                    Ok(Answer::Label(label)) => label,
                    other => panic!("through node {index}: {other:?}\n{}", cluster.output()),
                },
            );
        asked.collect()
    }

    /// Waits until a node's new sessions reach all of these endpoints, and asserts that they reach no other. A node
    /// skips an endpoint until its own check passes, even if the cluster says it is up.
    fn wait_answering(&self, cluster: &Cluster, index: usize, wanted: &[usize]) {
        let wanted = labels(wanted);
        wait::until(&format!("{wanted:?} answer through node {index}"), || {
            let answering = self.answering(cluster, index);
            assert!(answering.is_subset(&wanted), "through node {index}: {answering:?}");
            if answering == wanted {
                Ok(())
            } else {
                Err(format!("{answering:?}"))
            }
        });
    }

    /// A node's EndpointHealth for an endpoint.
    fn health(&self, cluster: &Cluster, index: usize, number: usize) -> Result<Value, String> {
        healths::of(cluster, index, "site", self.places[number])
    }

    /// Waits until exactly these endpoints take sessions; damping may delay a recovered one.
    fn wait_taking(&self, cluster: &Cluster, wanted: [bool; 3]) {
        wait::until(&format!("{wanted:?} take new sessions"), || {
            for (number, wanted) in wanted.iter().enumerate() {
                let health = self.health(cluster, 0, number)?;
                if health["status"]["takesSessions"] != *wanted {
                    return Err(health["status"].to_string());
                }
            }
            Ok(())
        });
        wait_settled(cluster, &NODES);
    }

    fn wait_health(&self, cluster: &Cluster, number: usize, wanted: &str) -> Value {
        let last = healths::wait(cluster, &NODES, "site", self.places[number], wanted);
        wait_settled(cluster, &NODES);
        last
    }
}

fn labels(numbers: &[usize]) -> BTreeSet<String> {
    numbers.iter().map(|number| format!("e{number}")).collect()
}

/// The route as the log names it.
fn route() -> String {
    format!("TCPRoute {}", namespace::qualified("site"))
}

fn quick() -> Value {
    json!({"active": {"interval": "100ms", "timeout": "2s"}})
}

pub(crate) fn down_endpoint_is_skipped_until_it_recovers(cluster: &Cluster) {
    let mut site = Site::start(cluster, 3, quick());
    let mut held = site.session_to(cluster, 1, 1);
    let (stop, closings) = (AtomicBool::new(false), Closings::default());
    let port = site.port;
    let endpoint = format!("endpoint {} of {}", site.places[1], route());
    let (down, up) = (format!("{endpoint} is DOWN: "), format!("{endpoint} is UP: "));
    std::thread::scope(|scope| {
        let guard = wait::StopOnDrop(&stop);
        // No connection may fail meanwhile, except those in the accept queue of a closing endpoint.
        let load = scope.spawn(|| {
            let mut asked = 0_u32;
            while !stop.load(Ordering::Relaxed) {
                let index = NODES[asked as usize % NODES.len()];
                let beginning = closings.begin();
                let answer = traffic::ask(cluster.listener(index, port), cluster.addresses().client(5));
                let answered = matches!(answer, Ok(Answer::Label(_)));
                assert!(
                    answered || closings.excuse(beginning),
                    "through node {index}: {answer:?}"
                );
                asked += 1;
                wait::pause();
            }
            asked
        });
        closings.close(|| site.stop(1));
        let health = site.wait_health(cluster, 1, "Down");
        let status = &health["status"];
        assert_eq!(status["takesSessions"], false, "{status}");
        assert!(
            status["reason"]
                .as_str()
                .is_some_and(|reason| reason.contains("refused")),
            "{status}"
        );
        let votes = status["nodes"].as_array().expect("nodes");
        assert!(
            votes.iter().filter(|node| node["vote"] == "Down").count() >= 2,
            "{status}"
        );
        for index in NODES {
            assert_eq!(site.answering(cluster, index), labels(&[0, 2]));
        }
        held.echo("it was there before").expect("its session stays");
        let events = cluster
            .api(0)
            .list(&format!("/api/v1/namespaces/{}/events", namespace::current()), 100)
            .expect("events");
        assert!(
            events.iter().any(|event| event["reason"] == "EndpointDown"),
            "{events:?}"
        );
        // Before the recovery, because a node logs only the net change between two comparisons.
        wait_logged(cluster, &[&down, "refused", "(2 of 3 endpoints up)"]);
        site.start_again(1);
        site.wait_health(cluster, 1, "Up");
        for index in NODES {
            drop(site.session_to(cluster, index, 1));
        }
        drop(guard);
        assert!(load.join().expect("every client was answered") > 0);
    });
    wait_logged(cluster, &[&format!("configuration changed: {} created", route())]);
    wait_logged(cluster, &[&up]);
}

/// Waits until every node has logged an info line that contains all of `parts`.
fn wait_logged(cluster: &Cluster, parts: &[&str]) {
    for index in NODES {
        wait::until(&format!("node {index} logs {parts:?}"), || {
            let log = std::fs::read_to_string(cluster.log_file(index)).map_err(|error| error.to_string())?;
            let is_it = |line: &str| line.contains("INFO") && parts.iter().all(|part| line.contains(part));
            if log.lines().any(is_it) { Ok(()) } else { Err(log) }
        });
    }
}

pub(crate) fn close_on_down_and_fail_open(cluster: &Cluster) {
    let mut check = quick();
    (check["sessionsOnDown"], check["panicThreshold"]) = (json!("Close"), json!(1));
    let mut site = Site::start(cluster, 3, check);
    let mut closing = site.session_to(cluster, 2, 0);
    let mut staying = site.session_to(cluster, 2, 1);
    site.stop(0);
    site.wait_health(cluster, 0, "Down");
    wait::until("the session is closed", || match closing.echo("still") {
        Ok(()) => Err("it is open".to_owned()),
        Err(_) => Ok(()),
    });
    staying.echo("elsewhere").expect("the other's session stays");
    site.stop(2);
    site.wait_health(cluster, 2, "Down");
    // With all endpoints down, all are tried, so sessions succeed as soon as one is back.
    site.stop(1);
    site.wait_health(cluster, 1, "Down");
    site.wait_taking(cluster, [true, true, true]);
    wait_logged(cluster, &[&format!("{} has no endpoint available (0 of 3", route())]);
    staying
        .echo("there is no other")
        .expect("sessions stay open when no endpoint is up");
    site.start_again(2);
    cluster.wait_traffic(&NODES, site.port, "the first that is back", |answer| {
        *answer == Answer::Label("e2".to_owned())
    });
    // The endpoints recover in a different order.
    for (back, taking) in [
        (2, [false, false, true]),
        (0, [true, false, true]),
        (1, [true, true, true]),
    ] {
        if back != 2 {
            site.start_again(back);
        }
        site.wait_health(cluster, back, "Up");
        site.wait_taking(cluster, taking);
        let up: Vec<usize> = (0..3).filter(|number| taking[*number]).collect();
        for index in NODES {
            site.wait_answering(cluster, index, &up);
        }
    }
}

pub(crate) fn panic_threshold_overrides_local_health(cluster: &Cluster) {
    // The checks go to a port at which only the first endpoint's address answers.
    let port = cluster.free_port();
    let _well = TcpListener::bind((cluster.addresses().endpoint(0), port)).expect("a port");
    let active = json!({"interval": "100ms", "timeout": "5s", "overrides": {"port": port}});
    let site = Site::start(cluster, 3, json!({"active": active, "panicThreshold": 50}));
    for number in [1, 2] {
        site.wait_health(cluster, number, "Down");
    }
    for index in NODES {
        site.wait_answering(cluster, index, &[0, 1, 2]);
    }
}

pub(crate) fn first_recovered_endpoint_bypasses_damping(cluster: &Cluster) {
    // More failures than damping allows table changes per minute.
    let mut site = Site::start(cluster, 8, quick());
    for number in 0..8 {
        site.stop(number);
        site.wait_health(cluster, number, "Down");
    }
    for back in [0, 7] {
        site.start_again(back);
        site.wait_health(cluster, back, "Up");
        for index in NODES {
            site.wait_answering(cluster, index, &[back]);
        }
        site.stop(back);
        site.wait_health(cluster, back, "Down");
    }
}

/// The number of state changes; a minute's worth in the long version.
fn flips() -> usize {
    if std::env::var_os("GUIDEWAY_SOAK").is_some() {
        200
    } else {
        40
    }
}

pub(crate) fn flapping_endpoint_is_damped(cluster: &Cluster) {
    let check = json!({"active": {"interval": "100ms", "unhealthyThreshold": 2, "healthyThreshold": 1}});
    let mut site = Site::start(cluster, 3, check);
    let mut held = site.session_to(cluster, 1, 2);
    let generation = || {
        let nodes = cluster
            .api(0)
            .list("/apis/guideway.dev/v1alpha1/nodes", 100)
            .expect("nodes");
        let generations = nodes
            .iter()
            .filter_map(|node| node["status"]["activeGeneration"].as_u64());
        generations.max().expect("every node has one")
    };
    wait_settled(cluster, &NODES);
    let (before, begun) = (generation(), Instant::now());
    for flip in 0..flips() {
        if flip % 2 == 0 {
            site.stop(1);
        } else {
            // Its old socket may take a moment to close.
            wait::until("it listens again", || match TcpListener::bind(site.places[1]) {
                Ok(_) => Ok(()),
                Err(error) => Err(error.to_string()),
            });
            site.start_again(1);
        }
        // About 300 ms.
        for _ in 0..15 {
            wait::pause();
        }
        held.echo("it has nothing to do with it").expect("its session stays");
    }
    let health = site.health(cluster, 0, 1).expect("it is checked");
    assert!(
        health["status"]["relapses"]
            .as_u64()
            .is_some_and(|relapses| relapses > 0),
        "{health}"
    );
    wait_settled(cluster, &NODES);
    let changes = generation() - before;
    // Damping allows six table changes per minute.
    let minutes = begun.elapsed().as_secs() / 60 + 1;
    assert!((1..=6 * minutes).contains(&changes), "{changes} changes of tables");
}

pub(crate) fn passive_check_ejects_on_one_node(cluster: &Cluster) {
    let passive = json!({"consecutiveLocalOriginFailures": 2, "baseEjectionTime": "1h"});
    let mut site = Site::start(cluster, 3, json!({"passive": passive}));
    wait_settled(cluster, &NODES);
    site.stop(0);
    // Redispatch hides the failures from these sessions.
    let ejected = wait::until("the second node ejects the endpoint", || {
        assert_eq!(site.answering(cluster, 1), labels(&[1, 2]));
        let health = site.health(cluster, 0, 0)?;
        let one = cluster.api(0).read(&health);
        // The node's report of the ejection reaches the state a moment later.
        if one["status"]["nodes"][1]["ejected"]["reason"] == "NotAccepting" && one["status"]["health"] == "Down" {
            Ok(one)
        } else {
            Err(one.to_string())
        }
    });
    assert_eq!(ejected["spec"]["check"], json!({"type": "Passive"}));
    assert_eq!(
        ejected["status"]["reason"],
        "ejected by node-2, where its sessions have failed"
    );
    assert_eq!(
        ejected["status"]["takesSessions"], true,
        "one node alone decides nothing: {ejected}"
    );
    for other in [0, 2] {
        assert_eq!(ejected["status"]["nodes"][other]["ejected"], Value::Null, "{ejected}");
    }
    site.start_again(0);
    assert_eq!(
        site.answering(cluster, 1),
        labels(&[1, 2]),
        "the ejection has not expired"
    );
    assert_eq!(site.answering(cluster, 2), labels(&[0, 1, 2]));
}

/// Waits until a node's `/readyz` has this status and contains `line`.
fn wait_readiness(cluster: &Cluster, index: usize, status: u16, line: &str) {
    wait::until(&format!("/readyz of node {index} says {status}, {line}"), || {
        let answer = cluster.api(index).get("/readyz?verbose");
        let answer = answer.map_err(|error| error.to_string())?;
        if answer.status == status && answer.text().contains(line) {
            Ok(())
        } else {
            Err(format!("{}: {}", answer.status, answer.text()))
        }
    });
}

/// Needs root, which makes network namespaces, and the tools: ip, nft.
#[test]
#[expect(clippy::too_many_lines, reason = "one test scenario")]
fn locally_unreachable_endpoint_stays_in_tables() {
    let cluster = Cluster::start_in_boxes(&[], 40_000..=49_999);
    let site = Site::start(
        &cluster,
        3,
        json!({"active": {"interval": "100ms", "timeout": "300ms"}}),
    );
    let generation = || {
        let nodes = cluster
            .api(1)
            .list("/apis/guideway.dev/v1alpha1/nodes", 100)
            .expect("nodes");
        // A node that does not report in time has no generation.
        let generations = nodes
            .iter()
            .filter_map(|node| node["status"]["activeGeneration"].as_u64());
        generations.collect::<BTreeSet<_>>()
    };
    wait_settled(&cluster, &NODES);
    let before = generation();
    cluster.in_box(
        0,
        "nft add table ip cut\n\
         nft add chain ip cut out '{ type filter hook output priority 0; }'",
    );
    let cut = |place: SocketAddr| {
        let (ip, port) = (place.ip(), place.port());
        cluster.in_box(
            0,
            &format!("nft add rule ip cut out ip daddr {ip} tcp dport {port} drop"),
        );
    };
    cut(site.places[1]);
    let vote = |wanted: &str| {
        wait::until(&format!("the first node says {wanted}"), || {
            let health = site.health(&cluster, 1, 1)?;
            let nodes = health["status"]["nodes"].as_array().cloned().unwrap_or_default();
            let own = nodes
                .iter()
                .find(|node| node["name"] == "box-1")
                .map(|node| node["vote"].clone());
            if own == Some(json!(wanted)) {
                Ok(health)
            } else {
                Err(health["status"].to_string())
            }
        })
    };
    let health = vote("Down");
    assert_eq!(health["status"]["health"], "Up", "two of three reach it: {health}");
    wait::until("the last probe of each node", || {
        let one = cluster.api(2).read(&health);
        let probes = one["status"]["nodes"].as_array().expect("nodes").iter();
        let passed: Vec<&Value> = probes.map(|node| &node["lastProbe"]["passed"]).collect();
        if passed == [&json!(false), &json!(true), &json!(true)] {
            Ok(())
        } else {
            Err(one.to_string())
        }
    });
    let line = "[+]reaches-endpoints ok: 1 of 3 health checks are failing on this node (1 TCP)";
    wait_readiness(&cluster, 0, 200, line);
    wait_readiness(&cluster, 1, 200, "[+]reaches-endpoints ok\n");
    assert_eq!(site.answering(&cluster, 0), labels(&[0, 2]));
    for index in [1, 2] {
        drop(site.session_to(&cluster, index, 1));
    }
    // A node that reaches no endpoint is not ready.
    cut(site.places[0]);
    cut(site.places[2]);
    wait_readiness(&cluster, 0, 503, "[-]reaches-endpoints failed");
    wait_readiness(&cluster, 1, 200, "[+]reaches-endpoints ok\n");
    assert_eq!(generation(), before, "no table changed");
    cluster.in_box(0, "nft delete table ip cut");
    wait_readiness(&cluster, 0, 200, "[+]reaches-endpoints ok\n");
    vote("NoObjection");
    drop(site.session_to(&cluster, 0, 1));
    assert_eq!(generation(), before, "no table changed");
}
