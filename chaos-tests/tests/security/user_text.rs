//! Promise: text that a user chose stays text in the output of commands.

use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::{Addresses, manifest, wait};
use serde_json::json;

#[test]
fn commands_print_no_control_characters_and_quote_yaml() {
    let (addresses, folder) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let mut node = Member::prepare(folder.path(), "one", addresses.base());
    node.set(&format!("data.source_addresses = [\"{}\"]", node.address()));
    node.guideway(&["init"]).expect("a cluster");
    node.start();

    let port = addresses.free_port();
    let tls = json!({"mode": "Terminate", "certificateRefs": [{"name": "a\u{1b}[2J\u{9b}\nforged"}]});
    let listeners = json!([{"name": "main", "protocol": "TLS", "port": port, "tls": tls}]);
    node.api().apply(&manifest::gateway_with("escapes", listeners));
    for output in ["table", "json"] {
        let status = wait::until("the problem is listed", || {
            let status = node.guideway(&["status", "-o", output])?;
            if status.contains("forged") {
                Ok(status)
            } else {
                Err(status)
            }
        });
        assert!(
            !status.contains(['\u{1b}', '\u{9b}']) && !status.contains("\nforged"),
            "{status:?}"
        );
    }

    let policy = node.guideway(&[
        "egress-policy",
        "--format=networkpolicy",
        "--namespace=123",
        "--selector=no=1",
    ]);
    let policy = policy.expect("a policy");
    assert!(
        policy.contains("namespace: \"123\"") && policy.contains("\"no\": \"1\""),
        "{policy}"
    );
}
