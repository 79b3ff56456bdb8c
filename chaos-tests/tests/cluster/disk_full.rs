//! Promise: a full disk stops only writes, with a clear error. Traffic and health checks continue, and writes resume
//! when space is freed. Needs root, to mount small file systems.
//!
//! Proposals are refused when any node, including a follower, is below the free-space threshold.

use std::path::Path;

use guideway_chaos_tests::tmpfs::Tmpfs;
use guideway_chaos_tests::workload::traffic::{Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, healths, manifest, wait};
use serde_json::json;

/// Just enough for the free-space threshold, the ballast and the store.
const MEBIBYTES: u32 = 160;

#[test]
fn a_full_disk_stops_writes_and_nothing_else() {
    // Dropped in reverse: first the nodes end, then their disks go, then the directory.
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let disks = disks(directory.path());
    let cluster = Cluster::start_in(directory.path());
    let endpoint = Endpoint::start("steady", cluster.addresses().endpoint(0));
    let port = cluster.free_port();
    let api = cluster.api(0);
    let gateway = manifest::gateway("steady", &[("main", port)]);
    api.apply(&gateway);
    api.apply_all(&manifest::service_with("steady", 80, &[endpoint.address()]));
    api.apply(&manifest::tcp_route("steady", "steady", "main", &[("steady", 80, 1)]));
    api.wait_condition(&gateway, "Programmed", "True");
    cluster.wait_traffic(&[0, 1, 2], port, "the endpoint", |answer| {
        matches!(answer, Answer::Label(_))
    });
    let mut session = Session::open(cluster.listener(1, port), cluster.addresses().client(0)).expect("opens");

    let leader = cluster.leader(&[0, 1, 2]);
    let follower = (leader + 1) % 3;
    let everyone = [0, 1, 2];
    let cases: [(&str, &[usize]); 3] = [
        ("a follower", &[follower]),
        ("the leader", &[leader]),
        ("all", &everyone),
    ];
    for (what, full) in cases {
        for &index in full {
            disks[index].fill("filler");
        }
        for index in 0..3 {
            let refusal = refused(&cluster, index, what);
            assert!(
                refusal.contains("space") || refusal.contains("full"),
                "{what}: through node {index}: the refusal says why: {refusal}"
            );
        }
        cluster.assert_running(&everyone);
        session.echo(what).expect("the open session goes on");
        cluster.wait_traffic(&everyone, port, "fresh sessions", |answer| {
            matches!(answer, Answer::Label(_))
        });
        let local = api
            .get("/api/v1/namespaces/default/services?resourceVersion=0")
            .expect("answers");
        assert_eq!(local.status, 200, "{what}: reads go on: {}", local.text());
        for &index in full {
            disks[index].free("filler");
        }
        for index in 0..3 {
            let name = format!("after-{}-{index}", what.replace(' ', "-"));
            cluster.api(index).apply(&manifest::service(&name, 80));
        }
        session.echo("recovered").expect("the open session goes on");
        cluster.wait_caught_up(&everyone);
    }
    cluster.assert_running(&everyone);
}

#[test]
fn health_checks_work_with_a_full_disk() {
    let directory = tempfile::tempdir().expect("a temporary directory can be made");
    let disks = disks(directory.path());
    let cluster = Cluster::start_in(directory.path());
    let steady = Endpoint::start("steady", cluster.addresses().endpoint(0));
    let mut failing = Some(Endpoint::start("failing", cluster.addresses().endpoint(1)));
    let place = failing.as_ref().expect("has just been started").address();
    let port = cluster.free_port();
    let api = cluster.api(0);
    let mut backend = manifest::backend("site", &[steady.address(), place]);
    backend["spec"]["healthCheck"] = json!({"active": {"interval": "100ms", "timeout": "2s"}});
    api.apply_all(&[
        manifest::gateway("site", &[("main", port)]),
        backend,
        manifest::tcp_route_to_backend("site", "site", "main", "site"),
    ]);
    cluster.wait_traffic(
        &[0, 1, 2],
        port,
        "the failing one",
        |answer| matches!(answer, Answer::Label(label) if label == "failing"),
    );

    for what in ["a follower", "the leader"] {
        let leader = cluster.leader(&[0, 1, 2]);
        let full = if what == "the leader" { leader } else { (leader + 1) % 3 };
        let others: Vec<usize> = (0..3).filter(|index| *index != full).collect();
        disks[full].fill("filler");
        refused(&cluster, others[0], what);
        failing = None;
        healths::wait(&cluster, &others, "site", place, "Down");
        refused(&cluster, others[0], what);
        failing.replace(Endpoint::start_at("failing", place));
        healths::wait(&cluster, &others, "site", place, "Up");
        disks[full].free("filler");
        cluster.wait_caught_up(&[0, 1, 2]);
    }
    drop(failing);
}

fn disks(directory: &Path) -> Vec<Tmpfs> {
    let folders = Cluster::data_dirs(directory, 3);
    folders.iter().map(|path| Tmpfs::mount(path, MEBIBYTES)).collect()
}

/// Writes until a write is refused; the refusal's message.
fn refused(cluster: &Cluster, index: usize, what: &str) -> String {
    let mut number = 0;
    wait::until(&format!("{what} full: a write through node {index} is refused"), || {
        number += 1;
        let name = format!("full-{}-{index}-{number}", what.replace(' ', "-"));
        let answer = cluster
            .api(index)
            .create(&manifest::service(&name, 80))
            .map_err(|error| error.to_string())?;
        match answer.status {
            // 409: an earlier call created this name.
            201 | 409 => Err("the write was accepted".to_owned()),
            507 => Ok(answer.json()["message"].as_str().unwrap_or_default().to_owned()),
            500..=599 => Err(answer.text()),
            status => panic!("{what}: refused with {status}: {}", answer.text()),
        }
    })
}
