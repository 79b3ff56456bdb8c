//! Promise: a Secret is never on disk in plaintext: not in the Raft log, a snapshot or a log file. Every node can
//! decrypt it, and a node without the key refuses to start.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use guideway_chaos_tests::{Cluster, http, program, wait};
use serde_json::{Value, json};

/// A marker in the Secret's data.
const DATA: &str = "tell-nobody-7c1f";
/// A marker in an annotation.
const NOTE: &str = "nor-of-this-b04e";
/// The name is not encrypted, so it proves that the search works.
const NAME: &str = "a-name-in-clear-55aa";

/// The Secret's size in bytes; two writes trigger a snapshot.
const LARGE: usize = 600 * 1024;

#[test]
fn secrets_are_encrypted_at_rest() {
    let mut cluster = Cluster::start_with(&["store.snapshot_log_bytes=\"1MiB\""]);
    for round in 0..4 {
        cluster.api(round % 3).apply(&secret(round));
    }
    for index in 0..3 {
        wait::until(&format!("node {index} has made a snapshot"), || {
            let metrics = http::get(&cluster.node(index).metrics).map_err(|error| error.to_string())?;
            let text = metrics.text();
            let count = text
                .lines()
                .find_map(|line| line.strip_prefix("guideway_consensus_snapshot_seconds_count "));
            match count {
                Some(count) if count != "0" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        let found = cluster.api(index).read(&secret(3));
        assert_eq!(found["data"]["text"], STANDARD.encode(DATA), "node {index} decrypts it");
        assert_eq!(found["metadata"]["annotations"]["example.com/note"], NOTE);
    }
    cluster.wait_caught_up(&[0, 1, 2]);
    let folder = cluster.directory().to_owned();
    assert!(!holders(&folder, NAME).is_empty(), "the search covers the store");
    assert_not_on_disk(&folder);

    let key = cluster.data_dir(1).join("identity/sealing.key");
    let (own, mode) = (std::fs::read(&key).expect("a key"), mode(&key));
    assert_eq!(mode, 0o600, "only the owner can read the key");
    for index in [0, 2] {
        let other = std::fs::read(cluster.data_dir(index).join("identity/sealing.key")).expect("a key");
        assert_eq!(other, own, "one key in the cluster");
    }
    cluster.kill(1);
    std::fs::remove_file(&key).expect("removed");
    let said = refusal(&mut cluster);
    assert!(
        said.contains("identity/sealing.key is missing") && said.contains("another member"),
        "{said}"
    );
    let strange = format!("guideway-sealing-key-1 {}\n", "5a".repeat(32));
    std::fs::write(&key, strange).expect("written");
    let said = refusal(&mut cluster);
    assert!(
        said.contains("is not this cluster's encryption key") && said.contains("another member"),
        "{said}"
    );
    assert!(!said.contains("5a5a5a5a"), "it is not shown: {said}");
    std::fs::write(&key, own).expect("written");
    cluster.restart(1);
    let found = cluster.api(1).read(&secret(3));
    assert_eq!(found["data"]["text"], STANDARD.encode(DATA), "the node is back");
    assert_not_on_disk(&folder);
}

fn secret(round: usize) -> Value {
    // `kubectl apply` copies the data into an annotation.
    let sent = json!({ "apiVersion": "v1", "kind": "Secret", "stringData": { "text": DATA } }).to_string();
    let annotations = json!({ "kubectl.kubernetes.io/last-applied-configuration": sent, "example.com/note": NOTE });
    json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": { "name": NAME, "namespace": "default", "annotations": annotations },
        "stringData": { "text": DATA, "large": format!("{round}{}", DATA.repeat(LARGE / DATA.len())) },
    })
}

#[track_caller]
fn assert_not_on_disk(folder: &Path) {
    for text in [DATA, NOTE] {
        for form in forms(text) {
            let files = holders(folder, &form);
            assert!(files.is_empty(), "{form} is in {files:?}");
        }
    }
}

/// A text, and its base64 encoding at each of the three alignments.
fn forms(text: &str) -> Vec<String> {
    let at = |offset: usize| {
        let whole = STANDARD.encode(format!("{}{text}", "x".repeat(offset)));
        let [first, last] = [[0, 2, 3][offset], (offset + text.len()) * 8 / 6];
        whole[first..last].to_owned()
    };
    (0..3).map(at).chain([text.to_owned()]).collect()
}

/// The files below a directory that hold a text.
fn holders(folder: &Path, wanted: &str) -> Vec<PathBuf> {
    let output = program::command("grep").arg("-rlFe").arg(wanted).arg(folder).output();
    let output = output.expect("grep runs");
    // It exits with 2 if a running node deletes a file meanwhile.
    assert!(matches!(output.status.code(), Some(0..=2)), "{output:?}");
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(PathBuf::from)
        .collect()
}

fn mode(path: &Path) -> u32 {
    use std::os::unix::fs::PermissionsExt;
    std::fs::metadata(path).expect("a file").permissions().mode() & 0o777
}

/// Starts node 1, expects it to fail, and returns its output.
fn refusal(cluster: &mut Cluster) -> String {
    cluster.start_again(1);
    let process = cluster.restarted(1);
    assert!(!process.wait().success(), "it must not start: {}", process.tail());
    process.tail()
}
