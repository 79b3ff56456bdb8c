//! Promise: a node that crashes and starts alone serves what it served before, and follows its own health checks.

use std::net::SocketAddr;

use guideway_chaos_tests::workload::traffic::Answer;
use guideway_chaos_tests::{Cluster, Endpoint, healths, manifest, mesh};
use serde_json::json;

use crate::balancing::serve;

#[test]
fn node_without_a_leader_keeps_its_configuration_and_follows_its_probes() {
    let mut cluster = Cluster::start();
    let [old, new] =
        [("old", 0), ("new", 1)].map(|(label, number)| Endpoint::start(label, cluster.addresses().endpoint(number)));
    // Both servers always accept clients. Only the primary one answers on the port of the check.
    let check_port = cluster.free_port();
    let promote = |server: &Endpoint| Endpoint::start_at("primary", SocketAddr::new(server.address().ip(), check_port));
    let primary = promote(&old);
    let mut backend = manifest::backend("db", &[old.address(), new.address()]);
    let check = json!({"type": "TCP", "interval": "200ms", "overrides": {"port": check_port}});
    backend["spec"]["healthCheck"] = json!({"active": check, "panicThreshold": 0});
    let db = serve(&cluster, "TCP", backend, json!({}));
    let web = serve(&cluster, "TCP", manifest::backend("web", &[old.address()]), json!({}));
    healths::wait(&cluster, &[0, 1, 2], "db", new.address(), "Down");
    mesh::wait_settled(&cluster, &[0, 1, 2]);
    let wait_for = |cluster: &Cluster, port, label: &str| {
        cluster.wait_traffic(&[0], port, label, |answer| *answer == Answer::Label(label.to_owned()));
    };

    cluster.api(0).apply(&manifest::backend("web", &[new.address()]));
    wait_for(&cluster, web, "new");
    (0..3).for_each(|node| cluster.kill(node));
    cluster.start_again(0);
    wait_for(&cluster, web, "new");
    wait_for(&cluster, db, "old");

    drop(primary);
    cluster.wait_traffic(&[0], db, "no server", |answer| !matches!(answer, Answer::Label(_)));
    let _primary = promote(&new);
    wait_for(&cluster, db, "new");
}
