//! Backup contents, and the authorization of backups and support bundles.

use std::sync::Arc;

use guideway_api::Limits;
use guideway_identity::ApiToken;
use guideway_state::State;
use hyper::Method;
use serde_json::json;

use super::client::Client;
use crate::cluster::{MemoryCluster, Server};

#[tokio::test]
async fn backup_and_support_bundle_require_cluster_admin() {
    let cluster = Arc::new(MemoryCluster::new());
    let server = Server::serving(Arc::clone(&cluster), Limits::default()).await;
    let root = Client::new(server.address);
    for role in ["cluster-admin", "admin", "edit", "view", "operator"] {
        let token = ApiToken::create().expect("random bytes");
        cluster.token(&token, role, &[], "2999-01-01T00:00:00Z");
        let binding = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": role},
            "subjects": [{"kind": "User", "name": role}], "roleRef": {"kind": "ClusterRole", "name": role},
        });
        let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
        root.post(bindings, &binding).await.expect(201);
        for path in ["/backup", "/support-bundle"] {
            let code = Client::signed_in(server.address, &token).get(path).await.status;
            assert_eq!(code, if role == "cluster-admin" { 200 } else { 403 }, "{role} {path}");
        }
    }
    Client::anonymous(server.address).get("/backup").await.expect(401);
    Client::anonymous(server.address)
        .get("/support-bundle")
        .await
        .expect(401);
    root.send(Method::POST, "/backup", &[], "").await.expect(405);
}

#[tokio::test]
async fn backup_contains_full_state() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kept"}});
    client.post("/api/v1/namespaces", &namespace).await.expect(201);
    let response = client.get("/backup").await;
    assert_eq!(response.headers["content-type"], "application/octet-stream");
    let records: Vec<u8> = State::snapshot_records(&server.cluster.state()).flatten().collect();
    assert_eq!(response.text.as_bytes(), records);
    assert!(response.text.contains("\"kept\""));
    *server.cluster.read_failure.lock().expect("lock") = Some(guideway_api::ports::ReadFailure::Timeout);
    client.get("/backup").await.expect(504);
}
