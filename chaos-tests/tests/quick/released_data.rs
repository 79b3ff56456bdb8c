//! Promise: a data directory and a backup that a release wrote open whole: every object, the Secret's content, the token, the
//! pins, and the endpoint of every flow key. They survive finalizing, too. A cluster below the level of the last release
//! gets there by itself, with a backup.

use std::collections::BTreeSet;
use std::path::Path;

use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::released::{self, data};
use guideway_chaos_tests::{Addresses, http, wait};
use serde_json::Value;

/// The level of the last release.
const SERVED_LEVEL: u64 = 12;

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

        let level = check_before_and_after_finalizing(&release, &mut node);
        let saved = node.data_dir().join(format!("level-{level}.backup"));
        assert_eq!(saved.exists(), level < SERVED_LEVEL, "{}", saved.display());
        if level < SERVED_LEVEL {
            let first_line = |path: &Path| read(path).split(|byte| *byte == b'\n').next().map(<[u8]>::to_vec);
            assert_eq!(
                first_line(&saved),
                first_line(&backup),
                "the release must be able to restore it"
            );
            restore_and_check(&release, &saved);
        }
    }
}

#[test]
fn a_released_backup_is_restored_whole() {
    for release in released::directories() {
        restore_and_check(&release, &release.join(data::BACKUP));
    }
}

fn restore_and_check(release: &Path, backup: &Path) {
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let kept = directory.path().join("kept");
    data::unpack(release, &kept);
    let mut node = Member::prepare(directory.path(), "restored", addresses.base());
    let [backup, identity] = [backup, &kept.join("identity")].map(|path| path.display().to_string());
    node.guideway(&["restore", "--from", &backup, "--identity", &identity])
        .expect("restored");
    check_before_and_after_finalizing(release, &mut node);
}

/// Returns the level of the release.
fn check_before_and_after_finalizing(release: &Path, node: &mut Member) -> u64 {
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
    let recorded_level = expected.level.unwrap_or(6);
    check(node, &expected, |object| {
        recorded_level == SERVED_LEVEL || !data::is_built_in(object)
    });

    let [level, supported] = data::levels(&node.api());
    assert_eq!(level, SERVED_LEVEL);
    let said = wait::until("finalizing", || {
        node.guideway(&["cluster", "finalize", "--accept-changes"])
    });
    let outcome = format!("cluster level raised from {level} to {supported}");
    assert!(said.starts_with(&outcome), "{said}");
    node.kill();
    node.start();
    check(node, &expected, |object| !data::is_built_in(object));
    recorded_level
}

fn check(node: &Member, expected: &data::Expected, is_compared: impl Fn(&Value) -> bool) {
    let api = node.api();
    if let Some(revision) = expected.unconfirmed {
        data::wait_for_rollback(&api, revision);
    }
    data::assert_objects(&api, &expected.objects, is_compared);
    if expected.level.is_some() {
        // The newest revision is first.
        let rollbacks = usize::from(expected.unconfirmed.is_some());
        assert_eq!(data::revisions(&api)[rollbacks..], expected.revisions);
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
