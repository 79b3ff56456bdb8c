//! Revisions and rollbacks.

use guideway_identity::ApiToken;
use serde_json::{Value, json};

use super::client::{Client, Response};
use super::manifests::{GATEWAYS, NAMESPACES, backend, gateway, namespace, route};
use crate::cluster::Server;

const REVISIONS: &str = "/apis/guideway.dev/v1alpha1/revisions";
const ROLLBACKS: &str = "/apis/guideway.dev/v1alpha1/rollbacks";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings";
const SECRETS: &str = "/api/v1/namespaces/shop/secrets";

/// A server whose revision 1 created the namespace `shop`.
async fn start() -> (Server, Client) {
    let server = Server::start().await;
    let root = Client::new(server.address);
    root.post(NAMESPACES, &namespace("shop")).await.expect(201);
    (server, root)
}

fn backends(namespace: &str) -> String {
    format!("/apis/guideway.dev/v1alpha1/namespaces/{namespace}/backends")
}

async fn apply(client: &Client, namespace: &str, objects: &[Value]) {
    let path = format!("/apis/guideway.dev/v1alpha1/namespaces/{namespace}/changesets?fieldManager=test");
    let set = json!({"spec": {"objects": objects}});
    client.post(&path, &set).await.expect(201);
}

async fn rollback(client: &Client, spec: Value) -> Response {
    client.post(ROLLBACKS, &json!({"spec": spec})).await
}

async fn endpoint(client: &Client, namespace: &str) -> Value {
    let stored = client.get(&format!("{}/db", backends(namespace))).await.expect(200);
    stored["spec"]["endpoints"][0]["ip"].clone()
}

async fn numbers(client: &Client, query: &str) -> Vec<u64> {
    let list = client.get(&format!("{REVISIONS}{query}")).await.expect(200);
    let items = list["items"].as_array().expect("items").iter();
    items
        .map(|item| item["spec"]["number"].as_u64().expect("a number"))
        .collect()
}

fn binding(name: &str, role: &str, users: &[&str]) -> Value {
    let subjects: Vec<Value> = users.iter().map(|user| json!({"kind": "User", "name": user})).collect();
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": {"name": name},
        "subjects": subjects, "roleRef": {"kind": "ClusterRole", "name": role},
    })
}

fn secret(value: &str, immutable: bool) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s", "annotations": {"note": value}},
        "stringData": {"password": value}, "immutable": immutable,
    })
}

fn sign_in(server: &Server, user: &str) -> (ApiToken, Client) {
    let token = ApiToken::create().expect("random bytes");
    server.cluster.token(&token, user, &[], "2999-01-01T00:00:00Z");
    let client = Client::signed_in(server.address, &token);
    (token, client)
}

#[tokio::test]
async fn revision_has_author_and_manifests() {
    let (_server, root) = start().await;
    for address in ["10.0.0.1:80", "10.0.0.2:80", "10.0.0.2:80", "10.0.0.3:80"] {
        apply(&root, "shop", &[backend("db", &[address])]).await;
    }
    assert_eq!(numbers(&root, "").await, [4, 3, 2, 1]);
    let page = root.get(&format!("{REVISIONS}?limit=3")).await.expect(200);
    let token = page["metadata"]["continue"].as_str().expect("a token");
    assert_eq!(numbers(&root, &format!("?continue={token}")).await, [1]);

    let revision = root.get(&format!("{REVISIONS}/3")).await.expect(200);
    assert_eq!(revision["spec"]["author"], "root", "{revision}");
    assert!(revision["metadata"]["creationTimestamp"].is_string(), "{revision}");
    let change = &revision["spec"]["changes"][0];
    assert_eq!(change["before"]["spec"]["endpoints"][0]["ip"], "10.0.0.1", "{change}");
    assert_eq!(change["after"]["spec"]["endpoints"][0]["ip"], "10.0.0.2", "{change}");
    assert_eq!(change["after"]["metadata"], json!({"name": "db", "namespace": "shop"}));

    let range = root.get(&format!("{REVISIONS}/4?since=1")).await.expect(200);
    let change = &range["spec"]["changes"][0];
    assert_eq!(change["action"], "Created", "{range}");
    assert_eq!(change["after"]["spec"]["endpoints"][0]["ip"], "10.0.0.3", "{range}");
    for (path, code) in [
        ("0", 404),
        ("5", 404),
        ("x", 404),
        ("2?since=3", 400),
        ("2?since=x", 400),
    ] {
        root.get(&format!("{REVISIONS}/{path}")).await.expect(code);
    }
}

#[tokio::test]
async fn a_rollback_is_previewed_and_is_one_revision() {
    let (_server, root) = start().await;
    let objects = [
        gateway("edge"),
        backend("db", &["10.0.0.1:80"]),
        route("TCPRoute", "db", "db"),
    ];
    apply(&root, "default", &objects).await;
    apply(
        &root,
        "default",
        &[backend("db", &["10.0.0.2:80"]), backend("extra", &["10.0.0.9:80"])],
    )
    .await;

    let preview = root.post(&format!("{ROLLBACKS}?dryRun=All"), &json!({})).await;
    let status = preview.expect(201)["status"].clone();
    assert_eq!((&status["fromRevision"], &status["toRevision"]), (&json!(3), &json!(2)));
    let warnings = preview.warnings().join("\n");
    assert!(warnings.contains("of new connections would move"), "{warnings}");
    assert_eq!(endpoint(&root, "default").await, "10.0.0.2");

    root.delete(&format!("{GATEWAYS}/edge")).await.expect(200);
    rollback(&root, json!({"toRevision": 2, "fromRevision": 3}))
        .await
        .expect(409);
    rollback(&root, json!({"toRevision": 2})).await.expect(201);
    assert_eq!(endpoint(&root, "default").await, "10.0.0.1");
    root.get(&format!("{GATEWAYS}/edge")).await.expect(200);
    root.get(&format!("{}/extra", backends("default"))).await.expect(404);
    let revision = root.get(&format!("{REVISIONS}/5")).await.expect(200);
    assert_eq!(revision["spec"]["rollbackTo"], 2, "{revision}");
    assert_eq!(revision["spec"]["changes"].as_array().map(Vec::len), Some(3));

    // Field ownership is restored too, so the same manager applies without a conflict.
    apply(&root, "default", &[backend("db", &["10.0.0.4:80"])]).await;
    rollback(&root, json!({"toRevision": 0})).await.expect(201);
    root.get(&format!("{NAMESPACES}/shop")).await.expect(404);
}

#[tokio::test]
async fn bad_requests_change_nothing() {
    let (_server, root) = start().await;
    for spec in [
        json!({"toRevision": 2}),
        json!({"toRevision": "0"}),
        json!({"toRevision": -1}),
        json!(0),
    ] {
        rollback(&root, spec).await.expect(422);
    }
    let misspelt = rollback(&root, json!({"to": 1})).await;
    assert!(
        misspelt.status.is_client_error() && misspelt.text.contains("spec.to"),
        "{misspelt:?}"
    );
    assert_eq!(numbers(&root, "").await, [1]);
}

#[tokio::test]
async fn writes_are_reordered_or_refused_together() {
    let (_server, root) = start().await;
    let quota = |max: &str| {
        json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"},
               "spec": {"hard": {"count/backends.guideway.dev": max}}})
    };
    let (db, other) = (backend("db", &["10.0.0.1:80"]), backend("other", &["10.0.0.2:80"]));
    apply(&root, "shop", &[quota("2"), db, other]).await;
    root.delete(&format!("{}/db", backends("shop"))).await.expect(200);
    apply(&root, "shop", &[quota("1")]).await;
    // The Backend fits only after the quota is raised.
    rollback(&root, json!({"toRevision": 2})).await.expect(201);
    assert_eq!(endpoint(&root, "shop").await, "10.0.0.1");

    // Revision 6 has two Backends above a quota of one, which cannot be reached again.
    apply(&root, "shop", &[quota("1")]).await;
    for name in ["db", "other"] {
        root.delete(&format!("{}/{name}", backends("shop"))).await.expect(200);
    }
    let error = rollback(&root, json!({"toRevision": 6})).await;
    assert!(
        error.status == 403 && error.text.contains("rollback to revision 6"),
        "{error:?}"
    );
    assert_eq!(root.get(&backends("shop")).await.expect(200)["items"], json!([]));
}

#[tokio::test]
async fn secrets_are_redacted_and_restored() {
    let (server, root) = start().await;
    apply(&root, "shop", &[secret("first-value", false)]).await;
    let first = root.get(&format!("{SECRETS}/s")).await.expect(200);
    apply(&root, "shop", &[secret("second-value", true)]).await;
    let revision = root.get(&format!("{REVISIONS}/3")).await;
    let change = revision.expect(200)["spec"]["changes"][0].clone();
    assert_eq!(change["before"]["data"], json!({"password": "(redacted)"}));
    assert_eq!(change["after"]["data"], json!({"password": "(redacted, changed)"}));

    // Immutable, so it is deleted and created again.
    let done = rollback(&root, json!({})).await;
    done.expect(201);
    assert_eq!(
        root.get(&format!("{SECRETS}/s")).await.expect(200)["data"],
        first["data"]
    );
    root.delete(&format!("{NAMESPACES}/shop")).await.expect(200);
    rollback(&root, json!({})).await.expect(201);
    assert_eq!(
        root.get(&format!("{SECRETS}/s")).await.expect(200)["data"],
        first["data"]
    );

    let snapshot: Vec<u8> = server.cluster.state().snapshot_records().flatten().collect();
    let snapshot = String::from_utf8_lossy(&snapshot).into_owned();
    let encoded = first["data"]["password"].as_str().expect("base64");
    for text in [&revision.text, &done.text, &snapshot] {
        for plain in ["first-value", "second-value", encoded] {
            assert!(!text.contains(plain), "{plain} is in {text}");
        }
    }
}

#[tokio::test]
async fn history_and_rollback_respect_rbac() {
    let (server, root) = start().await;
    apply(
        &root,
        "shop",
        &[binding("jane", "edit", &["jane"]), binding("joe", "view", &["joe"])],
    )
    .await;
    let [jane, joe, nobody] = ["jane", "joe", "nobody"].map(|user| sign_in(&server, user).1);
    apply(
        &jane,
        "shop",
        &[backend("db", &["10.0.0.1:80"]), secret("value", false)],
    )
    .await;
    apply(&jane, "shop", &[backend("db", &["10.0.0.2:80"])]).await;
    apply(&root, "default", &[backend("db", &["10.0.0.3:80"])]).await;

    assert_eq!(numbers(&jane, "").await, [4, 3, 1]);
    assert_eq!(numbers(&nobody, "").await, [0; 0]);
    jane.get(&format!("{REVISIONS}/5")).await.expect(404);
    let seen = joe.get(&format!("{REVISIONS}/3")).await;
    assert!(
        seen.text.contains("Backend") && !seen.text.contains("Secret"),
        "{seen:?}"
    );

    rollback(&nobody, json!({})).await.expect(422);
    rollback(&joe, json!({})).await.expect(403);
    rollback(&joe, json!({"toRevision": 2})).await.expect(403);
    rollback(&jane, json!({})).await.expect(201);
    assert_eq!(endpoint(&root, "shop").await, "10.0.0.1");
    assert_eq!(endpoint(&root, "default").await, "10.0.0.3");

    // The next tenant of the name sees nothing of the previous one.
    root.delete(&format!("{NAMESPACES}/shop")).await.expect(200);
    root.post(NAMESPACES, &namespace("shop")).await.expect(201);
    apply(&root, "shop", &[binding("next", "admin", &["nobody"])]).await;
    assert_eq!(numbers(&nobody, "").await, [9, 8]);
}

#[tokio::test]
async fn role_bindings_are_restored_and_tokens_are_not() {
    let (server, root) = start().await;
    let (token, jane) = sign_in(&server, "jane");
    apply(
        &root,
        "shop",
        &[
            binding("gone", "edit", &["jane"]),
            binding("team", "view", &["ann", "bob"]),
        ],
    )
    .await;
    let revoked = format!("/apis/guideway.dev/v1alpha1/apitokens/{}", token.id());
    root.delete(&revoked).await.expect(200);
    root.delete(&format!("{BINDINGS}/gone")).await.expect(200);
    apply(
        &root,
        "shop",
        &[
            binding("team", "view", &["ann", "carl"]),
            binding("added", "edit", &["carl"]),
        ],
    )
    .await;

    let done = rollback(&root, json!({"toRevision": 2})).await.expect(201);
    assert_eq!(done["status"]["skipped"], json!([]), "{done}");
    jane.get(REVISIONS).await.expect(401);
    let left = root.get(BINDINGS).await.expect(200)["items"].clone();
    let subjects = left
        .as_array()
        .expect("a list")
        .iter()
        .flat_map(|one| one["subjects"].as_array().expect("subjects"));
    assert_eq!(Vec::from_iter(subjects.map(|one| &one["name"])), ["jane", "ann", "bob"]);
}

#[tokio::test]
async fn a_rollback_grants_no_role_that_its_caller_lacks() {
    let (server, root) = start().await;
    let (_, jane) = sign_in(&server, "jane");
    apply(&root, "shop", &[binding("own", "admin", &["jane"])]).await;
    apply(
        &root,
        "shop",
        &[
            binding("all", "cluster-admin", &["jane"]),
            binding("team", "view", &["ann"]),
        ],
    )
    .await;
    root.delete(&format!("{BINDINGS}/all")).await.expect(200);
    root.delete(&format!("{BINDINGS}/team")).await.expect(200);
    let before = numbers(&root, "").await[2];
    let done = rollback(&jane, json!({ "toRevision": before })).await.expect(201);
    assert_eq!(done["status"]["skipped"].as_array().map(Vec::len), Some(1), "{done}");
    root.get(&format!("{BINDINGS}/all")).await.expect(404);
    root.get(&format!("{BINDINGS}/team")).await.expect(200);
}

#[tokio::test]
async fn confirmations_deletions_and_rollouts_respect_rbac() {
    let (server, root) = start().await;
    let path = |plural: &str| format!("/apis/guideway.dev/v1alpha1/{plural}");
    let sets = path("namespaces/shop/changesets");
    root.post(BINDINGS, &binding("team", "edit", &["jane"]))
        .await
        .expect(201);
    let ((_, jane), (_, outsider)) = (sign_in(&server, "jane"), sign_in(&server, "outsider"));
    let set = json!({"spec": {"objects": [secret("hunter2", false)], "confirmWithin": "1h"}});
    let status = root.post(&sets, &set).await.expect(201)["status"].take();
    assert_eq!(
        numbers(&jane, "?fieldSelector=status.phase=AwaitingConfirmation").await,
        [3]
    );
    let deletion = json!({"spec": {"deletions": [secret("", false)]}});
    for (path, body) in [
        (path("rolloutreviews"), json!({"spec": status["rollout"]})),
        (path("confirmations"), json!({"spec": {"revision": status["revision"]}})),
        (sets.clone(), deletion),
    ] {
        outsider.post(&path, &body).await.expect(403);
        let response = jane.post(&path, &body).await.expect(201);
        assert!(!response.to_string().contains("hunter2"), "{response}");
    }
    root.post(&path("confirmations"), &json!({"spec": {"revision": 3}}))
        .await
        .expect(409);
    let revoking = json!({"spec": {"deletions": [binding("team", "edit", &[])], "confirmWithin": "1h"}});
    root.post(&sets, &revoking).await.expect(403);
    for within in [json!("0s"), json!("25h"), json!("soon"), json!(60)] {
        let set = json!({"spec": {"objects": [secret("", false)], "confirmWithin": within}});
        root.post(&sets, &set).await.expect(422);
    }
}
