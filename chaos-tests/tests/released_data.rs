//! Promise: a data directory and a backup that a release wrote open whole: every object, the Secret's content, the token, the
//! pins, and the endpoint of every flow key. They survive finalizing, too.

use std::collections::BTreeSet;
use std::path::Path;

use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::released::{self, data};
use guideway_chaos_tests::{Addresses, http, wait};
use serde_json::Value;

#[test]
fn a_released_data_directory_opens_whole() {
    for release in released::directories() {
        let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
        let mut node = Member::prepare(directory.path(), data::NODE, addresses.base());
        data::unpack(&release, node.data_dir());

        // Snapshot plus log tail give the state that the release computed, to the byte, and in the release's format.
        let backup = directory.path().join("again.backup");
        let to = backup.to_str().expect("UTF-8");
        node.guideway(&["backup", "--stopped", "--to", to]).expect("a backup");
        let read = |path: &Path| std::fs::read(path).expect("a backup");
        assert!(
            read(&backup) == read(&release.join(data::BACKUP)),
            "the state differs from {}",
            data::BACKUP
        );

        check_before_and_after_finalizing(&release, &mut node);
    }
}

#[test]
fn a_released_backup_is_restored_whole() {
    for release in released::directories() {
        let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
        let kept = directory.path().join("kept");
        data::unpack(&release, &kept);
        let mut node = Member::prepare(directory.path(), "restored", addresses.base());
        let [backup, identity] =
            [release.join(data::BACKUP), kept.join("identity")].map(|path| path.display().to_string());
        node.guideway(&["restore", "--from", &backup, "--identity", &identity])
            .expect("restored");
        check_before_and_after_finalizing(&release, &mut node);
    }
}

fn check_before_and_after_finalizing(release: &Path, node: &mut Member) {
    let json = std::fs::read(release.join(data::EXPECTED)).expect("expectations");
    let expected: data::Expected = serde_json::from_slice(&json).expect("JSON");
    let kinds: BTreeSet<&str> = expected
        .objects
        .iter()
        .filter_map(|object| object["kind"].as_str())
        .collect();
    let stored_kinds = match expected.level {
        None => 22,
        Some(7) => 28,
        Some(_) => 33,
    };
    assert!(
        kinds.len() >= stored_kinds && expected.flows.len() == 200 && !expected.pins.is_empty(),
        "{kinds:?}"
    );
    node.set("api.plain_http = true");
    node.start();
    check(node, &expected, |_| true);

    let [level, supported] = data::levels(&node.api());
    assert_eq!(level, expected.level.unwrap_or(6));
    let said = wait::until("finalizing", || node.guideway(&["cluster", "finalize"]));
    let outcome = match supported > level {
        true => format!("cluster level raised from {level} to {supported}"),
        false => format!("the cluster is at level {level} already"),
    };
    assert!(said.starts_with(&outcome), "{said}");
    node.kill();
    node.start();
    // A new level may add built-in roles, and rules to the existing ones.
    check(node, &expected, |object| {
        object["metadata"]["labels"]["guideway.dev/built-in"].is_null()
    });
}

fn check(node: &Member, expected: &data::Expected, is_compared: impl Fn(&Value) -> bool) {
    let api = node.api();
    let found = data::objects(&api);
    for object in expected.objects.iter().filter(|object| is_compared(object)) {
        let stored = found
            .iter()
            .find(|stored| stored["metadata"]["uid"] == object["metadata"]["uid"]);
        let stored = stored.unwrap_or_else(|| panic!("gone: {object}"));
        assert_eq!(written_part(stored), written_part(object));
    }
    let count = |objects: &[Value]| objects.iter().filter(|object| is_compared(object)).count();
    assert_eq!(count(&found), count(&expected.objects));
    if expected.level.is_some() {
        assert_eq!(data::revisions(&api), expected.revisions);
    }
    assert_eq!(data::pins(&api), expected.pins);
    for [listener, client, endpoint] in &expected.flows {
        assert_eq!(
            data::endpoint_of(&api, listener, client),
            *endpoint,
            "{listener}, {client}"
        );
    }
    let bearer = format!("Bearer {}", expected.token);
    let as_jane = |resource: &str| {
        let url = format!("http://{}:7443/api/v1/namespaces/default/{resource}", node.address());
        http::send("GET", &url, &[("authorization", &bearer)], b"")
            .expect("a response")
            .status
    };
    assert_eq!((as_jane("services"), as_jane("secrets")), (200, 403));
}

/// Without the status, which names the node's address; the comparison of backups covers it.
fn written_part(object: &Value) -> Value {
    let mut object = object.clone();
    object["status"] = Value::Null;
    object["metadata"]["resourceVersion"] = Value::Null;
    object
}
