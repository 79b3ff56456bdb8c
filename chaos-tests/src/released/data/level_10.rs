//! The fields and cluster state that level 10 added, as far as a single node can have them.
//!
//! As in `level_8.rs`, nothing here makes a node contact a server.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::level_8::object;
use crate::member::Member;
use crate::{manifest, wait};

/// Creates the objects, a second Backend with the single writer of `level_9.rs`, and a service from `guideway expose`.
pub(super) fn configure(node: &Member, [first, second]: [SocketAddr; 2]) {
    let api = node.api();
    api.apply_together(&backends(first));
    api.apply_all(&cluster_scoped(first));

    let mut shared = manifest::backend("shared", &[first, second]);
    shared["spec"]["singleWriter"] = json!({});
    api.apply_together(&[
        shared.clone(),
        manifest::gateway("shared", &[("shared", 15_096)]),
        manifest::route_to_backend("TCPRoute", "shared", "shared", "shared", "shared"),
    ]);
    wait::until_equal("the writer of the group", &json!(second), || {
        api.read(&shared)["status"]["writer"]["endpoint"].take()
    });

    let to = first.to_string();
    let expose = ["expose", "exposed", "--port", "15097", "--to", &to, "--check", "none"];
    node.guideway(&expose).expect("a service");
    node.guideway(&["token", "create", "deploy", "--role", "maintainer"])
        .expect("a token");
}

fn backends(endpoint: SocketAddr) -> Vec<Value> {
    let checked = |name: &str, active: Value| {
        let mut backend = manifest::backend(name, &[endpoint]);
        backend["spec"]["healthCheck"] = json!({"active": active});
        backend
    };
    vec![
        checked("clock", json!({"type": "NTP"})),
        checked("galera-tls", json!({"type": "Galera", "tls": {}})),
    ]
}

fn cluster_scoped(endpoint: SocketAddr) -> Vec<Value> {
    let mut drain = manifest::drain("gentle", SocketAddr::new(endpoint.ip(), 1));
    drain["spec"]["closeIdleAfter"] = json!("2s");
    drain["spec"]["affinity"] = json!("Keep");
    drain["spec"]["force"] = json!(true);
    let pool = json!({
        "announce": "None", "autoAssign": false, "apiAddress": "192.0.2.200",
        "apiCertificate": {"hostname": "guideway.shop.test", "namespace": "shop", "secretName": "missing"},
    });
    let provider = json!({
        "issuerURL": "https://login.invalid/partners", "clientID": "guideway", "usernamePrefix": "partners:",
        "cliClientID": "guideway-cli", "cliClientSecret": "public", "authorizationParameters": {"access_type": "offline"},
    });
    let source = json!({"kubeconfigSecretRef": {"namespace": "shop", "name": "missing"}, "endpoints": "DirectReturn"});
    vec![
        drain,
        manifest::address_pool("api", &["192.0.2.200/30".to_owned()], pool),
        object("OIDCProvider", "partners", provider),
        object("KubernetesSource", "direct", source),
    ]
}
