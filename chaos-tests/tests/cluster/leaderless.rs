//! Promise: a node that crashes and starts alone serves what it served before, follows its own health checks, and says that it has no
//! quorum. A node whose disk has been restored catches up.

use std::net::SocketAddr;

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::workload::traffic::{Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, healths, manifest, mesh, program, wait};
use serde_json::json;

use crate::routing::balancing::serve;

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
    backend["spec"]["healthCheck"] = json!({"active": check, "panicThreshold": 0, "sessionsOnDown": "Close"});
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

    assert_reports_no_quorum(&cluster);

    let mut session = Session::open(cluster.listener(0, db), cluster.addresses().client(0)).expect("a session");
    drop(primary);
    wait::until("the deposed server's session is closed", || {
        session
            .echo("a write")
            .map_or(Ok(()), |()| Err("it is open".to_owned()))
    });
    cluster.wait_traffic(&[0], db, "no server", |answer| !matches!(answer, Answer::Label(_)));
    let _primary = promote(&new);
    wait_for(&cluster, db, "new");

    cluster.start_again(1);
    wait::until("the status succeeds", || cluster.member(0).guideway(&["status"]));
}

/// Only the first node runs.
fn assert_reports_no_quorum(cluster: &Cluster) {
    let cli = CommandLine::new(&cluster.member(0).kubeconfig());
    let status = wait::until("the status fails", || cli.exits(6, "status"));
    assert!(status.err.contains("reaches 1 of 3 voters"), "{status:?}");
    let rows = status.out.lines().skip(1).take(3);
    let rows = Vec::from_iter(rows.map(|row| Vec::from_iter(row.split_whitespace().skip(2).take(2)).join(" ")));
    assert_eq!(rows, ["follower yes", "follower NO", "follower NO"], "{status:?}");
    assert!(!status.out.contains("No listener has a problem"), "{status:?}");
    assert_eq!(status.err.matches("warning: no quorum").count(), 1, "{status:?}");

    let path = "/apis/guideway.dev/v1alpha1/backends?resourceVersion=0";
    let response = cluster.api(0).get(path).expect("a response");
    let warning = response.header("warning").unwrap_or_default();
    assert!(response.is_success() && warning.contains(" s old"), "{response:?}");
}

#[test]
fn follower_with_a_restored_disk_catches_up_once_that_is_safe() {
    let mut cluster = Cluster::start();
    let [old, new] =
        [("old", 0), ("new", 1)].map(|(label, number)| Endpoint::start(label, cluster.addresses().endpoint(number)));
    let web = serve(&cluster, "TCP", manifest::backend("web", &[old.address()]), json!({}));
    let leader = cluster.leader(&[0, 1, 2]);
    let (restored, third) = ((leader + 1) % 3, (leader + 2) % 3);
    let (disk, snapshot) = (cluster.data_dir(restored), cluster.directory().join("snapshot"));
    let copy = |from, to| {
        program::must(
            program::command("cp")
                .args(["-aT", "--sparse=always"])
                .arg(from)
                .arg(to),
        )
    };
    let wait_for_new = |cluster: &Cluster| {
        cluster.wait_traffic(&[restored], web, "new", |answer| {
            *answer == Answer::Label("new".to_owned())
        });
    };
    cluster.kill(restored);
    copy(&disk, &snapshot);
    cluster.restart(restored);
    cluster.api(leader).apply(&manifest::backend("web", &[new.address()]));
    wait_for_new(&cluster);

    // The third node might have been elected with a vote that the restored one has forgotten.
    cluster.kill(third);
    cluster.kill(restored);
    std::fs::remove_dir_all(&disk).expect("the test owns it");
    copy(&snapshot, &disk);
    cluster.start_again(restored);
    wait::until("the leader names the remedy", || {
        let log = std::fs::read_to_string(cluster.log_file(leader)).unwrap_or_default();
        log.contains("only when more voters are reachable")
            .then_some(())
            .ok_or(log)
    });
    let cli = CommandLine::new(&cluster.member(restored).kubeconfig());
    wait::until("the restored node reports its old data", || cli.exits(6, "status"));

    cluster.restart(third);
    wait_for_new(&cluster);
    cluster.kill(third);
    cluster
        .api(restored)
        .apply(&manifest::config_map("written", "by two nodes"));
}
