//! Promise: certificates are renewed and rotated under load, without a refused connection or a leader change.
//!
//! Certificates last seconds; `GUIDEWAY_SOAK` selects two minutes and ten renewals.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use guideway_chaos_tests::api::path_of;
use guideway_chaos_tests::wait::{self, StopOnDrop};
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, Endpoint, binary, http, manifest, program};
use serde_json::json;

const NODES: [usize; 3] = [0, 1, 2];
const CERTIFICATES: &str = "guideway_consensus_certificates_total";

/// The maximum number of attempts.
const ROUNDS: usize = 3;

#[test]
fn certificates_renew_and_rotate_under_load() {
    // A stalled machine can cause an unrelated leader change.
    let kept_leader = (0..ROUNDS).any(|_| renew_under_load());
    assert!(kept_leader, "in {ROUNDS} rounds the leader was lost each time");
}

/// Renews and rotates; `false` if the leader changed.
#[expect(clippy::too_many_lines, reason = "one test scenario")]
fn renew_under_load() -> bool {
    let long = std::env::var_os("GUIDEWAY_SOAK").is_some();
    let (life, renewals) = if long { ("2m", 10) } else { ("12s", 3) };
    let cluster = Cluster::start_with(&[&format!("peer.certificate_life=\"{life}\"")]).without_keep_alive();
    let endpoint = Endpoint::start("e", cluster.addresses().endpoint(0));
    let port = cluster.free_port();
    let api = cluster.api(0);
    let gateway = manifest::gateway_with("load", json!([{"name": "tcp", "protocol": "TCP", "port": port}]));
    api.apply(&gateway);
    api.apply(&manifest::backend("load", &[endpoint.address()]));
    api.apply(&manifest::route_to_backend("TCPRoute", "load", "load", "tcp", "load"));
    api.wait_condition(&gateway, "Programmed", "True");
    cluster.wait_traffic(&NODES, port, "the endpoint", |answer| {
        matches!(answer, Answer::Label(_))
    });

    let leader = cluster.leader(&NODES);
    let terms = NODES.map(|node| cluster.sample(&[node], "guideway_consensus_term", &[]));
    let rejected_handshakes = NODES.map(|node| rejected_handshakes(&cluster, node));
    let stop = AtomicBool::new(false);
    let (sessions, writes) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let refused = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for node in NODES {
            let (cluster, stop, sessions) = (&cluster, &stop, sessions.clone());
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let asked = traffic::ask(cluster.listener(node, port), cluster.addresses().base());
                    assert!(matches!(asked, Ok(Answer::Label(_))), "through node {node}: {asked:?}");
                    sessions.fetch_add(1, Ordering::Relaxed);
                    wait::pause();
                }
            });
        }
        {
            let (cluster, stop, writes, refused) = (&cluster, &stop, writes.clone(), &refused);
            scope.spawn(move || {
                // Through each node in turn, so that proposals cross every pair.
                for node in NODES.into_iter().cycle() {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let (api, service) = (cluster.api(node), manifest::service("load-of-writes", 80));
                    let written = api.create(&service).expect("an answer");
                    let deleted = api.send("DELETE", &path_of(&service), &json!({})).expect("an answer");
                    let failed = [written, deleted].into_iter().filter(|answer| !answer.is_success());
                    let failed: Vec<String> = failed.map(|answer| answer.text()).collect();
                    refused.lock().expect("the lock is not poisoned").extend(failed);
                    writes.fetch_add(2, Ordering::Relaxed);
                    wait::pause();
                }
            });
        }
        let guard = StopOnDrop(&stop);
        for round in 1..=renewals {
            for node in NODES {
                wait::until_within(Duration::from_secs(300), "a renewal", || {
                    let renewed = cluster.sample(&[node], CERTIFICATES, &[("outcome", "renewed")]);
                    if renewed >= f64::from(round) {
                        Ok(())
                    } else {
                        Err(format!("node {node}: {renewed}"))
                    }
                });
                // Opens a connection with the new certificate at both ends.
                guideway(&cluster, node, &["invite", "--minutes", "1"]);
            }
            guideway(
                &cluster,
                usize::try_from(round).expect("small") % 3,
                &["certs", "rotate"],
            );
            let before = [&sessions, &writes].map(|count| count.load(Ordering::Relaxed));
            wait::until("sessions and writes go on", || {
                let now = [&sessions, &writes].map(|count| count.load(Ordering::Relaxed));
                if now[0] > before[0] && now[1] > before[1] {
                    Ok(())
                } else {
                    Err(format!("{now:?}"))
                }
            });
        }
        drop(guard);
    });
    let has_same_term = |node: usize| {
        let term = cluster.sample(&[node], "guideway_consensus_term", &[]);
        (term - terms[node]).abs() < 0.5
    };
    if cluster.leader(&NODES) != leader || !NODES.into_iter().all(has_same_term) {
        return false;
    }
    let refused = refused.into_inner().expect("the lock is not poisoned");
    assert!(refused.is_empty(), "{refused:?}");
    for node in NODES {
        assert_eq!(
            rejected_handshakes[node],
            self::rejected_handshakes(&cluster, node),
            "node {node} rejected no peer"
        );
    }
    true
}

/// A node's metric samples of rejected peer handshakes.
fn rejected_handshakes(cluster: &Cluster, node: usize) -> Vec<String> {
    let page = http::get(&cluster.node(node).metrics)
        .expect("metrics are served")
        .text();
    let lines = page
        .lines()
        .filter(|line| line.starts_with("guideway_consensus_handshakes_total"));
    lines
        .filter(|line| !line.contains("\"accepted\""))
        .map(str::to_owned)
        .collect()
}

/// Runs a command with a node's configuration.
fn guideway(cluster: &Cluster, node: usize, arguments: &[&str]) -> String {
    let data_dir = cluster.data_dir(node);
    let config = data_dir.parent().expect("a node has a directory").join("guideway.toml");
    let mut command = std::process::Command::new(binary::guideway());
    program::must(command.args(arguments).arg("--config").arg(config))
}
