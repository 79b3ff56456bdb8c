//! Only an administrator, or an ExposurePolicy, lets endpoints be on the nodes' loopback addresses.

use std::sync::Arc;

use guideway_api::Limits;
use guideway_identity::ApiToken;
use serde_json::{Value, json};

use super::client::Client;
use super::manifests::backend;
use crate::cluster::{MemoryCluster, Server};

const GROUP: &str = "/apis/guideway.dev/v1alpha1/namespaces/default";

/// The server, its administrator, and a user with a role in the namespace.
async fn with_role(role: &str) -> (Server, Client, Client) {
    let cluster = Arc::new(MemoryCluster::new());
    let server = Server::serving(Arc::clone(&cluster), Limits::default()).await;
    let (root, token) = (Client::new(server.address), ApiToken::create().expect("random bytes"));
    cluster.token(&token, "jane", &[], "2999-01-01T00:00:00Z");
    let binding = json!({"metadata": {"name": "jane"}, "subjects": [{"kind": "User", "name": "jane"}], "roleRef": {"kind": "ClusterRole", "name": role}});
    let bindings = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";
    root.post(bindings, &binding).await.expect(201);
    let jane = Client::signed_in(server.address, &token);
    (server, root, jane)
}

#[tokio::test]
async fn an_editor_adds_no_loopback_address_or_port() {
    for role in ["edit", "admin", "maintainer"] {
        let (_server, root, jane) = with_role(role).await;
        let (backends, own) = (format!("{GROUP}/backends"), format!("{GROUP}/backends/b"));
        root.post(&backends, &backend("b", &["127.0.0.1:80"])).await.expect(201);
        let endpoints = |list: Value| json!({"spec": {"endpoints": list}});
        let probe = json!({"spec": {"healthCheck": {"active": {"type": "TCP", "overrides": {"ip": "127.0.0.1"}}}}});
        for (change, code) in [
            (
                endpoints(json!([{"ip": "127.0.0.1", "port": 80, "weight": 2}, {"ip": "10.0.0.1", "port": 81}])),
                200,
            ),
            (endpoints(json!([{"ip": "127.0.0.1", "port": 6379}])), 403),
            (endpoints(json!([{"ip": "127.0.0.2", "port": 80}])), 403),
            (endpoints(json!([{"ip": "::1", "port": 80}])), 403),
            (endpoints(json!([{"ip": "::ffff:127.0.0.3", "port": 80}])), 403),
            (endpoints(json!([{"ip": "169.254.169.254", "port": 80}])), 422),
            (probe, 403),
        ] {
            let response = jane.patch("merge", &own, &change).await.expect(code);
            assert_eq!(
                code == 403,
                response["message"].to_string().contains("ExposurePolicy"),
                "{role}: {response}"
            );
        }
        let policy = json!({"metadata": {"name": "local"}, "spec": {"endpointAddresses": ["127.0.0.9"]}});
        root.post(&format!("{GROUP}/exposurepolicies"), &policy)
            .await
            .expect(201);
        let allowed = endpoints(json!([{"ip": "127.0.0.9", "port": 80}]));
        jane.patch("merge", &own, &allowed).await.expect(200);
    }
}

#[tokio::test]
async fn the_names_of_an_editor_are_marked_and_stay_so() {
    let (_server, root, jane) = with_role("edit").await;
    let (service, own) = (format!("{GROUP}/exposedservices/b"), format!("{GROUP}/backends/b"));
    let marked =
        async || root.get(&own).await.expect(200)["metadata"]["annotations"]["guideway.dev/no-loopback"].take();
    let spec = |spec: Value| json!({ "spec": spec });
    let new = spec(json!({"ports": [80], "endpoints": ["localhost:8080"]}));
    root.patch("merge", &service, &new).await.expect(201);
    assert_eq!(marked().await, Value::Null);

    (jane
        .patch("merge", &service, &spec(json!({"addEndpoints": ["127.0.0.1:1"]})))
        .await)
        .expect(403);
    (jane
        .patch("merge", &service, &spec(json!({"addEndpoints": ["Mine.test:1"]})))
        .await)
        .expect(200);
    assert_eq!(marked().await, "mine.test");
    let unmark = json!({"metadata": {"annotations": {"guideway.dev/no-loopback": null}}});
    jane.patch("merge", &service, &unmark).await.expect(200);
    assert_eq!(marked().await, "mine.test");
    (jane
        .patch("merge", &service, &spec(json!({"addEndpoints": ["localhost:6379"]})))
        .await)
        .expect(200);
    assert_eq!(marked().await, "localhost,mine.test");
    root.patch("merge", &service, &unmark).await.expect(200);
    assert_eq!(marked().await, Value::Null);
}
