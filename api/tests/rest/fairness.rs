//! A tenant that fills a shared resource leaves room for another.

use std::sync::Arc;

use guideway_api::Limits;
use guideway_identity::ApiToken;
use hyper::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::client::{Client, DEADLINE};
use super::manifests::{NAMESPACES, SERVICES, namespace, route, service};
use crate::cluster::Server;

/// Creates a namespace whose group `tenant:NAME` has the role `admin`, and returns a client for one member.
async fn tenant(server: &Server, name: &str) -> Client {
    let root = Client::new(server.address);
    root.post(NAMESPACES, &namespace(name)).await.expect(201);
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": "tenant"},
        "subjects": [{"kind": "Group", "name": format!("tenant:{name}")}], "roleRef": {"kind": "ClusterRole", "name": "admin"},
    });
    let bindings = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{name}/rolebindings");
    root.post(&bindings, &binding).await.expect(201);
    member(server, name, name)
}

fn member(server: &Server, tenant: &str, user: &str) -> Client {
    let (token, group) = (ApiToken::create().expect("random bytes"), format!("tenant:{tenant}"));
    server.cluster.token(&token, user, &[&group], "2999-01-01T00:00:00Z");
    Client::signed_in(server.address, &token)
}

fn path(namespace: &str, plural: &str) -> String {
    format!("/apis/guideway.dev/v1alpha1/namespaces/{namespace}/{plural}")
}

/// Waits until at least `count` requests hang in the cluster, and returns their number.
async fn hanging(server: &Server, count: usize) -> usize {
    let reached = async {
        while server.cluster.hangs.receiver_count() < count {
            tokio::task::yield_now().await;
        }
    };
    timeout(DEADLINE, reached).await.expect("reached in time");
    server.cluster.hangs.receiver_count()
}

/// Of one tenant's 40 requests, `share` reach the cluster. Another tenant's request overtakes the rest, and all succeed.
async fn backlog_is_overtaken(share: usize, request: impl Fn(&str, usize) -> (Method, String, String)) {
    let limits = Limits {
        // One user gets 40.
        requests: 91,
        ..Limits::default()
    };
    let server = Server::with_limits(limits).await;
    let [shop, bank] = [tenant(&server, "shop").await, tenant(&server, "bank").await].map(Arc::new);
    let send = |client: &Arc<Client>, name: &str, number: usize| {
        let (client, (method, path, body)) = (Arc::clone(client), request(name, number));
        async move {
            let headers = [("content-type", "application/json")];
            client.send(method, &path, &headers, body).await
        }
    };
    server.cluster.hangs.send_replace(true);
    let mut requests: JoinSet<_> = (0..41).map(|number| send(&shop, "shop", number)).collect();
    // The refusal shows that the others have arrived.
    let refused = requests.join_next().await.expect("a request");
    refused.expect("no panic").expect(429);
    requests.spawn(send(&bank, "bank", 0));
    assert_eq!(hanging(&server, share + 1).await, share + 1);
    server.cluster.hangs.send_replace(false);
    for response in requests.join_all().await {
        assert!(response.status.is_success(), "{}", response.text);
    }
}

#[tokio::test]
async fn writes_queue_per_tenant() {
    for (share, bytes) in [(32, 1), (16, 150_000)] {
        backlog_is_overtaken(share, |name, number| {
            let data = json!({"key": "x".repeat(bytes)});
            let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("map-{number}")}, "data": data});
            (Method::POST, format!("{NAMESPACES}/{name}/configmaps"), map.to_string())
        })
        .await;
    }
}

#[tokio::test]
async fn queries_queue_per_tenant() {
    backlog_is_overtaken(8, |name, _| (Method::GET, path(name, "closedsessions"), String::new())).await;
}

#[tokio::test]
async fn rollouts_queue_per_tenant() {
    let review = json!({"spec": {"index": 0, "objects": []}});
    let reviews = "/apis/guideway.dev/v1alpha1/rolloutreviews";
    backlog_is_overtaken(16, |_, _| (Method::POST, reviews.to_owned(), review.to_string())).await;
}

#[tokio::test]
async fn objects_share_no_write_lock() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let names = Vec::from_iter((0..100).map(|number| format!("db-{number}")));
    for name in &names {
        client.post(SERVICES, &service(name, "pg")).await.expect(201);
    }
    server.cluster.hangs.send_replace(true);
    let mut updates = JoinSet::new();
    for name in names {
        let (client, path) = (Client::new(server.address), format!("{SERVICES}/{name}"));
        updates.spawn(async move { client.put(&path, &service(&name, "other")).await });
    }
    assert_eq!(hanging(&server, 100).await, 100);
}

#[tokio::test]
async fn pending_revisions_are_shared() {
    let server = Server::start().await;
    let [_, bank] = [tenant(&server, "shop").await, tenant(&server, "bank").await];
    let set =
        |number: usize| json!({"spec": {"objects": [service(&format!("db-{number}"), "pg")], "confirmWithin": "1h"}});
    for number in 0..=45 {
        let user = member(&server, "shop", &format!("user-{number}"));
        let response = user.post(&path("shop", "changesets"), &set(number)).await;
        response.expect(if number < 45 { 201 } else { 403 });
    }
    bank.post(&path("bank", "changesets"), &set(0)).await.expect(201);
    let root = Client::new(server.address);
    root.post(&path("shop", "changesets"), &set(45)).await.expect(201);
}

#[tokio::test]
async fn rebalances_are_shared() {
    let server = Server::start().await;
    let rebalance = |name: &str| -> Value {
        let spec = json!({"targetRef": {"kind": "TCPRoute", "name": name}});
        json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "Rebalance", "metadata": {"name": name}, "spec": spec})
    };
    for (name, share) in [("shop", 4), ("bank", 2), ("cafe", 1)] {
        let client = tenant(&server, name).await;
        let routes = format!("/apis/gateway.networking.k8s.io/v1/namespaces/{name}/tcproutes");
        for number in 0..=share {
            let db = format!("db-{number}");
            client.post(&routes, &route("TCPRoute", &db, "db")).await.expect(201);
            let response = client.post(&path(name, "rebalances"), &rebalance(&db)).await;
            response.expect(if number < share { 201 } else { 403 });
        }
    }
}

#[tokio::test]
async fn recent_revisions_are_safe_from_a_tenant() {
    let server = Server::start().await;
    let [shop, bank] = [tenant(&server, "shop").await, tenant(&server, "bank").await];
    let maps = |name: &str| format!("{NAMESPACES}/{name}/configmaps");
    let map = |text: String| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}, "data": {"key": text}});
    let large = |digit: usize| map(digit.to_string().repeat(1_000_000));
    shop.post(&maps("shop"), &large(0)).await.expect(201);
    let path = format!("{}/m", maps("shop"));
    // Each edit adds a megabyte to a history of 8 MiB.
    for edit in 1..=8 {
        shop.put(&path, &large(edit)).await.expect(200);
    }
    let refusal = shop.put(&path, &large(9)).await.expect(429);
    assert!(
        refusal["details"]["retryAfterSeconds"].as_u64() > Some(3000),
        "{refusal}"
    );
    bank.post(&maps("bank"), &map(String::new())).await.expect(201);
    Client::new(server.address).put(&path, &large(9)).await.expect(200);
}
