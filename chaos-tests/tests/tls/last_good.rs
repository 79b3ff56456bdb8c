//! Promise: a certificate with the wrong key does not replace a good one, also after a key rotation, a restart from a
//! snapshot and a restore. Deleting the Secret takes effect.
//!
//! Needs the tools: openssl.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use guideway_chaos_tests::api::condition_of;
use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::{Addresses, Endpoint, manifest, program, tls_server, wait};
use serde_json::json;

#[test]
fn a_certificate_with_the_wrong_key_is_ignored() {
    let (folder, addresses) = (tempfile::tempdir().expect("a directory"), Addresses::claim());
    let mut node = Member::prepare(folder.path(), "solo", addresses.base());
    let mut restored = Member::prepare(folder.path(), "restored", addresses.endpoint(22));
    node.set("store.snapshot_log_bytes = \"1MiB\"");
    node.guideway(&["init"]).expect("a new cluster");
    node.start();
    // The hardest case: the file of an Ed25519 key has no public key to compare.
    let commands = "openssl req -x509 -nodes -newkey ed25519 -subj /CN=$N -addext subjectAltName=DNS:$N -keyout $N.key -out $N.crt";
    let [old, new] = ["old", "new"].map(|name| Certificate::by_commands(folder.path(), name, commands));
    let endpoint = Endpoint::start("app", addresses.endpoint(0));
    let port = addresses.free_port();
    node.api().apply_together(&[
        old.secret("site"),
        manifest::gateway_with("edge", json!([manifest::terminating_listener("tls", port, "site")])),
        manifest::backend("app", &[endpoint.address()]),
        manifest::tcp_route_to_backend("app", "edge", "tls", "app"),
    ]);
    wait_for_subject(&node, port, Some("CN=old"));

    let wrong = Certificate {
        key: old.key.clone(),
        ..new.clone()
    };
    let file = folder.path().join("wrong.yaml");
    fs::write(&file, manifest::stream(&[wrong.secret("site")])).expect("written");
    let cli = CommandLine::new(&node.data_dir().join("admin.kubeconfig"));
    let warnings = cli.must(&format!("apply --force-conflicts -f {}", file.display())).err;
    assert!(
        warnings.contains("last good version stays in force: its private key"),
        "{warnings}"
    );
    assert_eq!(up_to_date(&node).as_deref(), Some("False"));
    wait_for_subject(&node, port, Some("CN=old"));

    node.force_snapshot();
    node.guideway(&["cluster", "rotate-keys"]).expect("a rotation");
    node.guideway(&["kubeconfig"]).expect("a kubeconfig");
    node.kill();
    node.start();
    wait_for_subject(&node, port, Some("CN=old"));

    let backup = restore_with_active_key(&node, &restored, folder.path());
    let key = BASE64_STANDARD.encode(fs::read(&old.key).expect("the key"));
    assert!(
        !String::from_utf8_lossy(&backup).contains(&key),
        "the key is in plaintext"
    );
    node.api().delete(&old.secret("site"));
    wait_for_subject(&node, port, None);
    node.kill();

    restored.start();
    wait_for_subject(&restored, port, Some("CN=old"));
    assert_eq!(up_to_date(&restored).as_deref(), Some("False"));
    restored.api().apply(&new.secret("site"));
    wait_for_subject(&restored, port, Some("CN=new"));
    assert_eq!(up_to_date(&restored), None);
}

/// Restores a backup without the retired encryption keys, and returns the backup.
fn restore_with_active_key(node: &Member, restored: &Member, folder: &Path) -> Vec<u8> {
    let path = |name: &str| folder.join(name).display().to_string();
    wait::until("a backup", || node.guideway(&["backup", "--to", &path("backup")]));
    let identity = node.data_dir().join("identity");
    program::must(program::command("cp").arg("-r").arg(identity).arg(path("kept")));
    let keys = fs::read_to_string(path("kept/sealing.key")).expect("the keys");
    fs::write(path("kept/sealing.key"), keys.lines().next().expect("the active key")).expect("written");
    let restore = restored.guideway(&["restore", "--from", &path("backup"), "--identity", &path("kept")]);
    restore.expect("a restore");
    fs::read(path("backup")).expect("the backup")
}

/// `None` waits for the handshake to fail.
fn wait_for_subject(node: &Member, port: u16, wanted: Option<&str>) {
    wait::until(&format!("the certificate {wanted:?}"), || {
        let found = tls_server::subject(SocketAddr::from((node.address(), port)), &[]);
        (found.as_deref().ok() == wanted)
            .then_some(())
            .ok_or_else(|| format!("{found:?}"))
    });
}

fn up_to_date(node: &Member) -> Option<String> {
    let gateway = node.api().read(&manifest::gateway("edge", &[]));
    let conditions = &gateway["status"]["listeners"][0]["conditions"];
    condition_of(conditions, "guideway.dev/UpToDate", &gateway["metadata"]["generation"]).map(|found| found.status)
}
