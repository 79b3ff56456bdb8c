//! Promise: `guideway rollback` undoes a bad change, also after a key rotation and a restore from a backup.

use std::fs;
use std::path::PathBuf;

use guideway_chaos_tests::member::{self, Member};
use guideway_chaos_tests::workload::traffic::{Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, credentials, manifest, program};
use serde_json::{Value, json};

pub(crate) fn a_bad_change_is_found_and_undone(cluster: &Cluster) {
    let [good, bad] = ["good", "bad"].map(|label| Endpoint::start(label, cluster.addresses().endpoint(0)));
    let port = cluster.free_port();
    let reaches = |label: &str| {
        cluster.wait_traffic(&[0, 1, 2], port, label, |answer| {
            *answer == Answer::Label(label.to_owned())
        });
    };
    let (route, gateway) = (
        manifest::tcp_route_to_backend("web", "edge", "main", "web"),
        manifest::gateway("edge", &[("main", port)]),
    );
    let steady = manifest::backend("web", &[good.address()]);
    let first = file(cluster, "good.yaml", &[gateway, steady, route]);
    guideway(cluster, &["apply", "-f", &first]);
    reaches("good");

    let second = file(cluster, "bad.yaml", &[manifest::backend("web", &[bad.address()])]);
    let shows = |diff: &str, removed: &Endpoint, added: &Endpoint| {
        for (sign, endpoint) in [('-', removed), ('+', added)] {
            let port = format!("port: {}", endpoint.address().port());
            let is_there = diff.lines().any(|line| line.starts_with(sign) && line.ends_with(&port));
            assert!(is_there, "no {sign} {port} in:\n{diff}");
        }
    };
    shows(&guideway(cluster, &["diff", "-f", &second]), &good, &bad);
    guideway(cluster, &["apply", "-f", &second]);
    reaches("bad");

    let history = guideway(cluster, &["history"]);
    let newest = history.lines().nth(1).expect("a row");
    assert!(
        newest.contains("admin") && newest.ends_with("Backend default/web configured"),
        "{history}"
    );
    let number = newest.split(' ').next().expect("a number");
    shows(&guideway(cluster, &["diff"]), &good, &bad);
    shows(&guideway(cluster, &["rollback", "--dry-run"]), &bad, &good);
    let refusal = member::guideway(&config(cluster), &["rollback"]).expect_err("no terminal");
    assert!(refusal.contains("--yes"), "{refusal}");
    assert_eq!(guideway(cluster, &["history"]), history, "nothing was written");

    guideway(cluster, &["rollback", "--yes"]);
    reaches("good");
    let history = guideway(cluster, &["history", "--limit", "1"]);
    assert!(history.contains("rollback to "), "{history}");
    let later = history
        .lines()
        .nth(1)
        .and_then(|row| row.split(' ').next())
        .expect("a number");
    shows(&guideway(cluster, &["diff", number]), &good, &bad);
    shows(&guideway(cluster, &["diff", number, later]), &bad, &good);

    let mut session = Session::open(cluster.listener(1, port), cluster.addresses().client(0)).expect("a session");
    cluster.api(1).apply(&manifest::config_map("unrelated", "value"));
    guideway(cluster, &["rollback", "--yes"]);
    session.echo("still here").expect("the session lives");

    guideway(cluster, &["rollback", "--to", number, "--yes"]);
    reaches("bad");
}

#[test]
fn secret_rolls_back_after_rotation_and_restore() {
    let cluster = Cluster::start();
    let secret = |value: &str| {
        json!({
            "apiVersion": "v1", "kind": "Secret", "stringData": {"password": value},
            "metadata": {"name": "db", "namespace": "default"},
        })
    };
    let old = cluster.api(0).apply(&secret("old"));
    cluster.api(0).apply(&secret("new"));
    let history = guideway(&cluster, &["history"]);
    guideway(&cluster, &["cluster", "rotate-keys"]);
    guideway(&cluster, &["kubeconfig"]);
    credentials::read(&cluster.data_dir(0).join("admin.kubeconfig"));
    assert_eq!(
        guideway(&cluster, &["history"]),
        history,
        "re-encryption is no revision"
    );

    let path = |name: &str| cluster.directory().join(name).display().to_string();
    guideway(&cluster, &["backup", "--to", &path("backup")]);
    let identity = cluster.data_dir(0).join("identity");
    program::must(program::command("cp").arg("-r").arg(identity).arg(path("kept")));
    let keys = fs::read_to_string(path("kept/sealing.key")).expect("the keys");
    fs::write(path("kept/sealing.key"), keys.lines().next().expect("the active key")).expect("it is written");

    let mut restored = Member::prepare(cluster.directory(), "restored", cluster.addresses().endpoint(22));
    let restore = restored.guideway(&["restore", "--from", &path("backup"), "--identity", &path("kept")]);
    restore.expect("a restore");
    restored.start();
    assert_eq!(restored.guideway(&["history"]), Ok(history));
    restored.guideway(&["rollback", "--yes"]).expect("a rollback");
    assert_eq!(restored.api().read(&old)["data"], old["data"]);
}

fn file(cluster: &Cluster, name: &str, objects: &[Value]) -> String {
    let path = cluster.directory().join(name);
    fs::write(&path, manifest::stream(objects)).expect("it is written");
    path.display().to_string()
}

fn config(cluster: &Cluster) -> PathBuf {
    cluster.data_dir(0).with_file_name("guideway.toml")
}

fn guideway(cluster: &Cluster, arguments: &[&str]) -> String {
    member::guideway(&config(cluster), arguments).unwrap_or_else(|error| panic!("{error}\n{}", cluster.output()))
}
