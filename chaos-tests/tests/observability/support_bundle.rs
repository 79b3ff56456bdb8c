//! Promise: `guideway support-bundle` has the objects and every live node's diagnostics, but no key, token or Secret.
//! It works without a quorum, and names the nodes that did not answer.
//!
//! Needs the tools: ip, openssl and ss.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::{Cluster, Endpoint, bundle, manifest, member, wait};
use serde_json::{Value, json};

/// Stands for a password wherever a user can put one.
const CANARY: &str = "canary-7c1f9e";

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The annotation that `kubectl apply` adds, and a note.
fn annotated(mut object: Value) -> Value {
    object["metadata"]["annotations"] = json!({LAST_APPLIED: object.to_string(), "example.com/note": CANARY});
    object
}

fn health_checks() -> Vec<Value> {
    let (text, binary) = (json!({"text": CANARY}), json!({"binary": STANDARD.encode(CANARY)}));
    let typed = json!({"type": "Text", "text": CANARY});
    let http = json!({
        "path": format!("/health?key={CANARY}"), "method": "POST", "body": text,
        "headers": [{"name": "X-Key", "value": CANARY}], "expect": [{"regex": CANARY}],
    });
    let steps = json!([{"send": text}, {"send": binary}, {"expect": text}]);
    vec![
        json!({"active": {"type": "TCP", "tcp": {"send": typed, "receive": typed}}}),
        json!({"active": {"type": "TCP", "tcp": {"steps": steps}}}),
        json!({"active": {"type": "UDP", "udp": {"send": typed, "receive": typed}}}),
        json!({"active": {"type": "HTTP", "http": http}}),
    ]
}

/// Stores [`CANARY`] in objects, their annotations and their earlier versions, and has a write that quotes it refused.
fn plant_canaries(cluster: &Cluster, endpoint: &Endpoint) {
    let api = cluster.api(0);
    let metadata = json!({"name": "db", "namespace": "default", "labels": {"hint": CANARY}});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {CANARY: CANARY}});
    let mut objects = vec![secret, manifest::config_map("settings", CANARY)];
    let mut listeners = Vec::new();
    for (index, mut check) in health_checks().into_iter().enumerate() {
        let name = format!("checked-{index}");
        let mut backend = manifest::backend(&name, &[endpoint.address()]);
        check["agent"] = json!({"port": endpoint.address().port(), "send": CANARY});
        backend["spec"]["healthCheck"] = check;
        objects.extend([backend, manifest::tcp_route_to_backend(&name, "edge", &name, &name)]);
        listeners.push(json!({"name": name, "protocol": "TCP", "port": cluster.free_port()}));
    }
    let check = json!({"healthCheck": health_checks()[0]});
    objects.push(manifest::backend_traffic_policy(
        "checked",
        "TCPRoute",
        "checked-0",
        check,
    ));
    objects.push(manifest::gateway_with("edge", listeners.into()));
    api.apply_all(&objects.into_iter().map(annotated).collect::<Vec<_>>());

    let mut old = manifest::backend("old", &[endpoint.address()]);
    old["spec"]["healthCheck"] = health_checks().remove(0);
    api.apply(&old);
    api.delete(&old);
    old["spec"]["healthCheck"]["active"]["interval"] = CANARY.into();
    let refusal = api.create(&old).expect("a response").text();
    assert!(refusal.contains(CANARY), "the audit log gets this message: {refusal}");
    cluster.wait_caught_up(&[0, 1, 2]);
    wait::until("a check has failed", || {
        let healths = api.list("/apis/guideway.dev/v1alpha1/endpointhealths", 100)?;
        let is_down = |health: &Value| health["status"]["health"] == "Down";
        healths.iter().any(is_down).then_some(()).ok_or(format!("{healths:?}"))
    });
}

/// Creates keys and tokens, pastes some where they do not belong, and returns pieces of all of them.
fn plant_credentials(cluster: &Cluster, admin: &CommandLine) -> Vec<String> {
    let api = cluster.api(0);
    let certificate = Certificate::make(cluster.directory(), "shop.example.com");
    let key = std::fs::read_to_string(&certificate.key).expect("a key");
    let token = admin.must("token create jane --role view").out.trim().to_owned();
    let join_token = member::invited(&cluster.data_dir(0).with_file_name("guideway.toml"));
    let mut misplaced = manifest::config_map("misplaced", &key);
    misplaced["metadata"]["annotations"] = json!({"guideway.dev/note": format!("{key} {token} {join_token}")});
    api.apply_all(&[certificate.secret("tls"), misplaced]);
    let stored = admin.json("apitokens")["items"][0]["spec"]["secretHash"].clone();
    let mut texts = vec![key, token, join_token, stored.as_str().expect("a digest").to_owned()];
    for index in 0..3 {
        for file in ["identity/ca.key", "identity/node.key", "identity/sealing.key"] {
            texts.push(std::fs::read_to_string(cluster.data_dir(index).join(file)).expect(file));
        }
    }
    let kubeconfig = std::fs::read_to_string(cluster.kubeconfig()).expect("a kubeconfig");
    texts.extend(
        kubeconfig
            .lines()
            .filter(|line| line.contains("client-key-data"))
            .map(str::to_owned),
    );
    let words = texts.iter().flat_map(|text| text.split_whitespace());
    let long = words.filter(|word| word.len() >= 40);
    long.map(|word| word[word.len() - 32..].to_owned()).collect()
}

/// The canary as text, in base64 at each alignment, and as Rust and JSON print bytes.
fn canary_forms() -> Vec<String> {
    let base64 = |skipped: usize| STANDARD.encode(&CANARY[skipped..skipped + 9]);
    let numbers: Vec<String> = CANARY.bytes().map(|byte| byte.to_string()).collect();
    let others = [CANARY.to_owned(), numbers.join(", "), numbers.join(",")];
    (0..3).map(base64).chain(others).collect()
}

/// Takes a bundle through the first node, and returns its files and the command's warnings.
fn take(cluster: &Cluster, admin: &CommandLine, forbidden: &[String]) -> (BTreeMap<String, String>, String) {
    let path = cluster.directory().join("bundle.tar.gz");
    let server = &cluster.node(0).api;
    let printed = admin.must(&format!("support-bundle --server {server} --to {}", path.display()));
    assert_eq!(path.metadata().expect("a bundle").permissions().mode() & 0o777, 0o600);
    let files = bundle::unpack(&path);
    for (name, text) in &files {
        for secret in forbidden {
            let leak = text.lines().find(|line| line.contains(secret));
            assert_eq!(leak, None, "{name} has {secret}");
        }
        if name.ends_with(".json") {
            serde_json::from_str::<Value>(text).expect(name);
        }
    }
    (files, printed.err)
}

#[track_caller]
fn assert_has(files: &BTreeMap<String, String>, name: &str, expected: &str) {
    let text = files.get(name);
    let text = text.unwrap_or_else(|| panic!("{name} is missing:\n{}", files["summary.txt"]));
    assert!(text.contains(expected), "{name} lacks {expected}:\n{text}");
}

fn assert_complete(files: &BTreeMap<String, String>, nodes: &[&str]) {
    for (name, expected) in [
        ("status.txt", "node-3"),
        ("resources/gateways.gateway.networking.k8s.io.json", "Programmed"),
        ("resources/backends.guideway.dev.json", "X-Key"),
        ("resources/secrets.json", "\"name\": \"db\""),
        ("resources/configmaps.json", "misplaced"),
        ("resources/events.json", "checked-0"),
        ("resources/revisions.guideway.dev.json", "\"name\": \"old\""),
        ("resources/endpointhealths.guideway.dev.json", "Down"),
        ("nodes/node-1/audit.log", "\"outcome\":\"failed\""),
    ] {
        assert_has(files, name, expected);
    }
    for node in nodes {
        for (name, expected) in [
            ("config.toml", format!("name = \"{node}\"").as_str()),
            ("process.log", "guideway_node"),
            ("metrics.txt", "guideway_node_ready"),
            ("check-host.txt", "disk sync latency"),
            ("network/interfaces.txt", "address 127.0.0.1/8"),
            ("network/addresses.txt", "inet 127.0.0.1/8"),
            ("network/routes-ipv4.txt", "local 127.0.0.0/8"),
            ("network/listeners.txt", ":7443"),
            ("network/kernel.txt", "Tcp:"),
        ] {
            assert_has(files, &format!("nodes/{node}/{name}"), expected);
        }
    }
}

#[test]
fn bundle_has_every_live_node_and_no_credential() {
    let mut cluster = Cluster::start_with(&["log.level=\"debug\""]);
    let admin = CommandLine::new(cluster.kubeconfig());
    let endpoint = Endpoint::start("app", cluster.addresses().endpoint(0));
    let mut forbidden = plant_credentials(&cluster, &admin);
    forbidden.extend(canary_forms());
    plant_canaries(&cluster, &endpoint);
    let (files, warnings) = take(&cluster, &admin, &forbidden);
    assert_complete(&files, &["node-1", "node-2", "node-3"]);
    assert_eq!(warnings, "");

    cluster.kill(1);
    cluster.kill(2);
    wait::until_equal("a linearizable read", &Some(503), || {
        cluster
            .api(0)
            .get("/api/v1/namespaces")
            .ok()
            .map(|response| response.status)
    });
    let (files, warnings) = take(&cluster, &admin, &forbidden);
    assert_complete(&files, &["node-1"]);
    assert_has(&files, "nodes/node-1/audit.log", "\"event\":\"support-bundle\"");
    for node in ["node-2", "node-3"] {
        let silent = format!("node {node} did not answer");
        assert!(warnings.contains(&silent), "{warnings}");
        assert_has(&files, "summary.txt", &silent);
    }
}
