//! A change of a service opens nothing, and loses nobody's work.

mod parts;
mod restrictions;
mod roles;
mod rollbacks;

use std::sync::Arc;

use axum::http::Method;
use guideway_api::Limits;
use guideway_resources::name::Name;
use guideway_resources::{Kind, Object};
use serde_json::{Value, json};

use super::client::{Client, Response};
use crate::cluster::{MemoryCluster, Server};

const CLUSTER: &str = "/apis/guideway.dev/v1alpha1";
const NAMESPACE: &str = "/apis/guideway.dev/v1alpha1/namespaces/default";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

async fn start() -> (Arc<MemoryCluster>, Server, Client) {
    let cluster = Arc::new(MemoryCluster::new());
    let server = Server::serving(Arc::clone(&cluster), Limits::default()).await;
    let client = Client::new(server.address);
    (cluster, server, client)
}

/// `name` may be followed by a query.
fn path(name: &str) -> String {
    format!("{NAMESPACE}/exposedservices/{name}")
}

/// A service on port 80, unless `fields` has its own.
fn service(name: &str, fields: &Value) -> Value {
    let mut spec = json!({"ports": [80], "endpoints": ["10.0.0.1"]});
    for (field, value) in fields.as_object().into_iter().flatten() {
        spec[field] = value.clone();
    }
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ExposedService", "metadata": {"name": name}, "spec": spec})
}

async fn change(client: &Client, query: &str, spec: Value) -> Response {
    let path = format!("{NAMESPACE}/changesets?fieldManager=guideway{query}");
    let set = json!({"metadata": {"name": "file"}, "spec": spec});
    client.post(&path, &set).await
}

async fn apply(client: &Client, object: &Value) -> Response {
    change(client, "", json!({"objects": [object]})).await
}

async fn patch(client: &Client, name: &str, spec: Value) -> Response {
    client.patch("merge", &path(name), &json!({ "spec": spec })).await
}

async fn apply_on_the_server(client: &Client, path: &str, object: &Value) -> Response {
    let headers = [("content-type", "application/apply-patch+yaml")];
    client.send(Method::PATCH, path, &headers, object.to_string()).await
}

/// The request of `kubectl apply`, which has the file in an annotation.
async fn apply_with_kubectl(client: &Client, query: &str, file: &Value) -> Response {
    let body = json!({"metadata": {"annotations": {LAST_APPLIED: file.to_string()}}});
    let name = file["metadata"]["name"].as_str().expect("a name");
    let path = path(&format!("{name}?fieldManager=kubectl-client-side-apply{query}"));
    client.patch("merge", &path, &body).await
}

async fn roll_back(client: &Client, spec: Value) -> Response {
    let rollback = json!({"metadata": {"name": "undo"}, "spec": spec});
    client.post(&format!("{CLUSTER}/rollbacks"), &rollback).await
}

/// The kind, name and `spec` of each part of a service.
fn parts_of(cluster: &MemoryCluster, name: &str) -> Vec<(String, Value)> {
    let state = cluster.state();
    let parts = state.parts_of(&Name::new("default", name).key(Kind::ExposedService));
    let described = |part: &&Object| (part.key().to_string(), part.encode("")["spec"].take());
    parts.iter().map(described).collect()
}

#[track_caller]
fn assert_refused(response: &Response, code: u16, text: &str) {
    let message = response.expect(code)["message"].take();
    assert!(
        message.as_str().is_some_and(|message| message.contains(text)),
        "{message}"
    );
}

#[tokio::test]
async fn kubectl_sees_that_a_service_differs_from_its_file() {
    let (_cluster, _server, client) = start().await;
    let file = service("web", &json!({}));
    apply_with_kubectl(&client, "", &file).await.expect(201);
    for _ in 0..2 {
        let changed = patch(&client, "web", json!({"idleTimeout": "5m"})).await.expect(200);
        // kubectl sends a request only if its file differs from this copy.
        assert_ne!(changed["metadata"]["annotations"][LAST_APPLIED], file.to_string());
        let preview = apply_with_kubectl(&client, "&dryRun=All", &file).await;
        assert!(!preview.text.contains("TCPRoute"), "{}", preview.text);
        let applied = apply_with_kubectl(&client, "", &file).await.expect(200);
        assert_eq!(applied["spec"], file["spec"]);
        assert_eq!(applied["metadata"]["annotations"][LAST_APPLIED], file.to_string());
    }
}

#[tokio::test]
async fn a_binding_without_its_defaults_conflicts_only_if_it_differs() {
    let (_cluster, _server, client) = start().await;
    let binding = |subject: Value| {
        json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": {"name": "metrics"},
            "roleRef": {"kind": "ClusterRole", "name": "system:monitoring"}, "subjects": [subject],
        })
    };
    let created = binding(json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "prometheus"}));
    let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings?fieldManager=kubectl-create";
    client.post(bindings, &created).await.expect(201);
    let other = binding(json!({"kind": "User", "name": "grafana"}));
    assert_refused(&apply(&client, &other).await, 409, ".subjects");
    apply(&client, &binding(json!({"kind": "User", "name": "prometheus"})))
        .await
        .expect(201);
}

#[tokio::test]
async fn a_certificate_for_another_name_does_not_replace_that_of_a_site() {
    let (_cluster, _server, client) = start().await;
    let secret = |certificate: &str, key: &str| {
        let read = |name| {
            std::fs::read_to_string(format!(
                "{}/../model/testdata/certificates/{name}",
                env!("CARGO_MANIFEST_DIR")
            ))
        };
        let data = json!({"tls.crt": read(certificate).expect("a file"), "tls.key": read(key).expect("a file")});
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "site"}, "type": "kubernetes.io/tls", "stringData": data})
    };
    let (own, other) = (secret("p256.crt", "p256.pkcs8.key"), secret("p384.crt", "p384.key"));
    let site = service(
        "site",
        &json!({"ports": [443], "hostnames": ["p256.example.com"], "certificate": "site"}),
    );
    change(&client, "", json!({"objects": [own, site]})).await.expect(201);
    let path = "/api/v1/namespaces/default/secrets/site";
    for response in [apply(&client, &other).await, client.put(path, &other).await] {
        assert_refused(
            &response,
            409,
            "the clients of ExposedService default/site would reject this certificate",
        );
    }
    client.put(path, &own).await.expect(200);
    client
        .put(&format!("{path}?ignoreProblems=true"), &other)
        .await
        .expect(200);
}

#[tokio::test]
async fn preserving_client_addresses_needs_an_address_of_the_cluster() {
    let (_cluster, _server, client) = start().await;
    let preserving = service("web", &json!({"preserveClientAddress": true}));
    assert_refused(
        &apply(&client, &preserving).await,
        409,
        "spec.preserveClientAddress: it needs an address from an address pool",
    );
    let pool = json!({"metadata": {"name": "public"}, "spec": {"addresses": ["192.0.2.100"]}});
    client
        .post(&format!("{CLUSTER}/ipaddresspools"), &pool)
        .await
        .expect(201);
    apply(&client, &preserving).await.expect(201);
}

#[tokio::test]
async fn a_list_that_is_too_long_is_refused_with_its_field() {
    let (_cluster, _server, client) = start().await;
    for (count, code, text) in [
        (17, 422, "spec.ports: takes at most 16"),
        (1_300_000, 400, "spec.ports: has more than 200000 items"),
    ] {
        let ports = json!({"ports": vec![1; count]});
        for response in [
            apply(&client, &service("web", &ports)).await,
            patch(&client, "web", ports.clone()).await,
        ] {
            assert_refused(&response, code, text);
        }
    }
}
