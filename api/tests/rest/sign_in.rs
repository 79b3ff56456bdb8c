//! Authentication: tokens, impersonation and anonymous paths.

use std::sync::Arc;
use std::time::Duration;

use guideway_api::Limits;
use guideway_identity::ApiToken;
use hyper::Method;
use serde_json::{Value, json};

use super::client::Client;
use crate::cluster::{MemoryCluster, Server};

const TOKENS: &str = "/apis/guideway.dev/v1alpha1/apitokens";
const SERVICES: &str = "/api/v1/namespaces/default/services";

fn token() -> ApiToken {
    ApiToken::create().expect("random bytes")
}

async fn whoami(client: &Client, headers: &[(&str, &str)]) -> Value {
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}).to_string();
    let mut all = vec![("content-type", "application/json")];
    all.extend_from_slice(headers);
    let path = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
    let response = client.send(Method::POST, path, &all, review).await;
    response.expect(201)["status"]["userInfo"].clone()
}

#[tokio::test]
async fn revoked_or_expired_token_is_rejected() {
    let cluster = Arc::new(MemoryCluster::new());
    let server = Server::serving(Arc::clone(&cluster), Limits::default()).await;
    let (good, old) = (token(), token());
    cluster.token(&good, "jane", &["team"], "2999-01-01T00:00:00Z");
    cluster.token(&old, "jane", &["team"], "2020-01-01T00:00:00Z");
    let jane = Client::signed_in(server.address, &good);
    let user = whoami(&jane, &[]).await;
    assert_eq!(user["username"], "jane");
    assert_eq!(user["groups"], json!(["team", "system:authenticated"]));
    Client::signed_in(server.address, &old).get("/api").await.expect(401);
    Client::signed_in(server.address, &token())
        .get("/api")
        .await
        .expect(401);
    let root = Client::new(server.address);
    let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
    let table = root.send(Method::GET, TOKENS, &table, "").await.expect(200);
    let rows = table["rows"].as_array().expect("rows").iter();
    let expired = rows.filter(|row| row["cells"][2] == "expired");
    let names: Vec<&Value> = expired.map(|row| &row["cells"][0]).collect();
    assert_eq!(names, [old.id()], "it is marked in lists");
    root.send(Method::DELETE, &format!("{TOKENS}/{}", good.id()), &[], "")
        .await
        .expect(200);
    let refused = jane.get("/api").await;
    assert_eq!(refused.headers["www-authenticate"], "Bearer realm=\"guideway\"");
    let status = refused.expect(401);
    assert_eq!(
        (&status["kind"], &status["reason"]),
        (&json!("Status"), &json!("Unauthorized"))
    );
}

#[tokio::test]
async fn malformed_authorization_is_rejected() {
    let server = Server::start().await;
    let anonymous = Client::anonymous(server.address);
    for value in [
        "Bearer",
        "Bearer ",
        "Bearer gwt_x_y",
        "Basic cm9vdDpyb290",
        "gwt_0000000000_00",
    ] {
        let response = anonymous
            .send(Method::GET, "/api", &[("authorization", value)], "")
            .await;
        response.expect(401);
    }
}

#[tokio::test]
async fn anonymous_access_is_limited_to_public_paths() {
    let server = Server::start().await;
    let anonymous = Client::anonymous(server.address);
    for path in ["/healthz", "/livez", "/readyz", "/readyz?verbose", "/version"] {
        assert_eq!(anonymous.get(path).await.status, 200, "{path}");
    }
    for path in [
        "/",
        "/api",
        "/apis",
        "/api/v1",
        "/openapi/v3",
        "/metrics",
        "/healthz/x",
        "/nothing",
    ] {
        assert_eq!(anonymous.get(path).await.status, 401, "{path}");
    }
    // Dashboard paths need no authentication, even for missing files.
    assert_eq!(anonymous.get("/ui").await.status, 308);
    assert_eq!(anonymous.get("/ui/").await.status, 200);
    assert_eq!(anonymous.get("/ui/no-such-file").await.status, 404);
    assert_eq!(Client::new(server.address).get("/metrics").await.text, "a_metric 1\n");
}

#[tokio::test]
async fn throttle_does_not_lock_out_valid_tokens() {
    let limits = Limits {
        failed_sign_ins: 3,
        failed_sign_in_memory: Duration::from_secs(3600),
        ..Limits::default()
    };
    let server = Server::with_limits(limits).await;
    let anonymous = Client::anonymous(server.address);
    for _ in 0..5 {
        anonymous.get("/api").await.expect(401);
    }
    let wrong = Client::signed_in(server.address, &token());
    for _ in 0..3 {
        wrong.get("/api").await.expect(401);
    }
    let refused = wrong.get("/api").await;
    assert_eq!(refused.headers["retry-after"], "3600");
    assert_eq!(refused.expect(429)["reason"], "TooManyRequests");
    // Valid clients may share the address behind a proxy.
    Client::new(server.address).get("/api").await.expect(200);
    anonymous.get("/api").await.expect(401);
}

#[tokio::test]
async fn impersonation_requires_permission() {
    let cluster = Arc::new(MemoryCluster::new());
    let server = Server::serving(Arc::clone(&cluster), Limits::default()).await;
    let jane = token();
    cluster.token(&jane, "jane", &[], "2999-01-01T00:00:00Z");
    let root = Client::new(server.address);
    let user = whoami(&root, &[("impersonate-user", "joe"), ("impersonate-group", "team")]).await;
    assert_eq!(user["username"], "joe");
    assert_eq!(user["groups"], json!(["team", "system:authenticated"]));
    root.send(Method::GET, SERVICES, &[("impersonate-user", "joe")], "")
        .await
        .expect(403);
    let jane = Client::signed_in(server.address, &jane);
    for headers in [
        &[("impersonate-user", "root"), ("impersonate-group", "system:masters")][..],
        &[("impersonate-user", "joe")][..],
    ] {
        jane.send(Method::GET, "/api", headers, "").await.expect(403);
    }
    root.send(Method::GET, "/api", &[("impersonate-group", "x")], "")
        .await
        .expect(400);
}

#[tokio::test]
async fn token_creation_cannot_escalate_privileges() {
    let cluster = Arc::new(MemoryCluster::new());
    let server = Server::serving(Arc::clone(&cluster), Limits::default()).await;
    let root = Client::new(server.address);
    let rules = json!([{"verbs": ["create"], "apiGroups": ["guideway.dev"], "resources": ["apitokens"]}]);
    let role = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
                      "metadata": {"name": "tokens"}, "rules": rules});
    root.post("/apis/rbac.authorization.k8s.io/v1/clusterroles", &role)
        .await
        .expect(201);
    let binding = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
                         "metadata": {"name": "tokens"}, "subjects": [{"kind": "User", "name": "jane"}],
                         "roleRef": {"kind": "ClusterRole", "name": "tokens"}});
    root.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding)
        .await
        .expect(201);
    let own = token();
    cluster.token(&own, "jane", &["team"], "2999-01-01T00:00:00Z");
    let jane = Client::signed_in(server.address, &own);
    for (user, groups, code) in [
        ("jane", json!(["team"]), 201),
        ("jane", json!([]), 201),
        ("jane", json!(["system:masters"]), 403),
        ("root", json!([]), 403),
    ] {
        let token = token();
        let object = json!({
            "apiVersion": "guideway.dev/v1alpha1", "kind": "ApiToken", "metadata": {"name": token.id()},
            "spec": {"user": user, "groups": groups, "secretHash": token.digest().to_string(),
                     "expirationTimestamp": "2999-01-01T00:00:00Z"},
        });
        jane.post(TOKENS, &object).await.expect(code);
    }
}
