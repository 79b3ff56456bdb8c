//! `ExposedService`: one request creates, changes, reads or deletes a service with its parts.

use std::sync::Arc;

use guideway_api::Limits;
use guideway_identity::ApiToken;
use serde_json::{Value, json};

use super::client::{Client, Response};
use super::manifests::backend;
use crate::cluster::{MemoryCluster, Server};

const GROUP: &str = "/apis/guideway.dev/v1alpha1/namespaces/default";

fn path(rest: &str) -> String {
    format!("{GROUP}/exposedservices{rest}")
}

async fn patch(client: &Client, name: &str, spec: Value) -> Response {
    client
        .patch("merge", &path(&format!("/{name}")), &json!({ "spec": spec }))
        .await
}

fn results(service: &Value) -> Vec<String> {
    let objects = service["status"]["change"]["objects"]
        .as_array()
        .expect("a list")
        .iter();
    objects
        .map(|one| format!("{} {}", one["object"]["kind"], one["result"]).replace('"', ""))
        .collect()
}

#[tokio::test]
async fn an_update_keeps_what_it_omits_and_a_delete_leaves_nothing() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let mut spec =
        json!({"ports": [80, 81], "protocol": "TCP", "endpoints": ["10.0.0.1"], "check": "redis", "idleTimeout": "5m"});
    let request = json!({"metadata": {"name": "db"}, "spec": spec});
    assert_eq!(client.post(&path(""), &request).await.expect(201)["spec"], spec);
    assert_eq!(
        client.post(&path(""), &request).await.expect(409)["reason"],
        "AlreadyExists"
    );

    let change = json!({"addEndpoints": ["10.0.0.2"], "weights": {"10.0.0.2": 4}, "check": null});
    let preview = patch(&client, "db?dryRun=All", change.clone()).await.expect(200);
    assert_eq!(preview["status"]["manifests"][0]["spec"]["endpoints"][3]["weight"], 4);
    assert_eq!(client.get(&path("/db")).await.expect(200)["spec"], spec);
    patch(&client, "db", change).await.expect(200);
    (spec["endpoints"], spec["weights"]) = (json!(["10.0.0.1", "10.0.0.2"]), json!({"10.0.0.2": 4}));
    spec.as_object_mut().expect("an object").remove("check");
    let backend = client.get(&format!("{GROUP}/backends/db")).await.expect(200);
    assert_eq!(backend["spec"]["healthCheck"]["active"]["type"], "TCP");
    let read = client.get(&path("/db")).await.expect(200);
    assert_eq!(read["spec"], spec);
    let again = patch(&client, "db", read["spec"].clone()).await.expect(200);
    assert_eq!(results(&again), ["ExposedService Unchanged"]);

    patch(&client, "web", json!({"ports": [90], "endpoints": ["10.0.0.1"]}))
        .await
        .expect(201);
    let page = client.get(&path("?limit=1")).await.expect(200);
    let next = page["metadata"]["continue"].as_str().expect("a token");
    let last = client
        .get(&path(&format!("?limit=1&continue={next}")))
        .await
        .expect(200);
    assert_eq!(
        [&page, &last].map(|list| list["items"][0]["metadata"]["name"].clone()),
        ["db", "web"]
    );

    let deleted = results(&client.delete(&path("/db")).await.expect(200));
    assert_eq!(deleted, ["ExposedService Deleted"]);
    let key = guideway_resources::name::Name::new("default", "db").key(guideway_resources::Kind::ExposedService);
    assert_eq!(server.cluster.state().parts_of(&key).len(), 0);
    client.get(&path("/db")).await.expect(404);
}

#[tokio::test]
async fn a_refused_request_writes_nothing() {
    let cluster = Arc::new(MemoryCluster::new());
    let server = Server::serving(Arc::clone(&cluster), Limits::default()).await;
    let root = Client::new(server.address);
    let new = |port: u16| json!({"ports": [port], "endpoints": ["10.0.0.1"]});
    patch(&root, "db", new(80)).await.expect(201);
    root.post(&format!("{GROUP}/backends"), &backend("mine", &["10.0.0.1:1"]))
        .await
        .expect(201);
    let token = ApiToken::create().expect("random bytes");
    cluster.token(&token, "jane", &[], "2999-01-01T00:00:00Z");
    let rules = json!([{"verbs": ["*"], "apiGroups": ["gateway.networking.k8s.io"], "resources": ["*"]}]);
    let (metadata, rbac) = (
        json!({"name": "routes"}),
        "/apis/rbac.authorization.k8s.io/v1/namespaces/default",
    );
    root.post(&format!("{rbac}/roles"), &json!({"metadata": metadata, "rules": rules}))
        .await
        .expect(201);
    let binding = json!({"metadata": metadata, "subjects": [{"kind": "User", "name": "jane"}], "roleRef": {"kind": "Role", "name": "routes"}});
    root.post(&format!("{rbac}/rolebindings"), &binding).await.expect(201);
    let (jane, before) = (Client::signed_in(server.address, &token), cluster.state().revision());

    for (client, name, spec, code, text) in [
        (&root, "web", new(80), 409, "already served by listener"),
        (&root, "mine", new(81), 409, "backend/mine exists"),
        (&root, "db", json!({"protocol": "UDP"}), 409, "already exposed over TCP"),
        (&root, "db", json!({"port": 81}), 400, "spec.port"),
        (
            &root,
            "db?confirmWithin=soon",
            json!({"ports": [81]}),
            400,
            "confirmWithin",
        ),
        (&root, "web", json!({"ports": [81]}), 422, "spec.endpoints: is required"),
        (&jane, "web", new(81), 403, "backends"),
        (&jane, "db", json!({"ports": [81]}), 403, "backends"),
    ] {
        let status = patch(client, name, spec).await.expect(code);
        assert!(
            status["message"].as_str().is_some_and(|message| message.contains(text)),
            "{status}"
        );
    }
    for response in [
        jane.get(&path("/db")).await,
        jane.get(&path("")).await,
        jane.delete(&path("/db")).await,
    ] {
        response.expect(403);
    }
    assert_eq!(cluster.state().revision(), before);
}

#[tokio::test]
async fn a_service_needs_an_address_unless_priorities_choose_a_pool() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let pools = "/apis/guideway.dev/v1alpha1/ipaddresspools";
    for (name, addresses) in [("private", "10.9.0.0/29"), ("public", "192.0.2.0/29")] {
        let pool = json!({"metadata": {"name": name}, "spec": {"addresses": [addresses], "announce": "None"}});
        client.post(pools, &pool).await.expect(201);
    }
    let spec = json!({"ports": [80], "endpoints": ["10.0.0.1"]});
    let refused = patch(&client, "db", spec.clone()).await.expect(422);
    assert!(
        refused["message"]
            .as_str()
            .is_some_and(|text| text.contains("private") && text.contains("public")),
        "{refused}"
    );

    patch(
        &client,
        "web",
        json!({"ports": [80], "endpoints": ["10.0.0.1"], "addresses": ["public"]}),
    )
    .await
    .expect(201);
    let first = json!({"spec": {"priority": 1}});
    client
        .patch("merge", &format!("{pools}/private"), &first)
        .await
        .expect(200);
    patch(&client, "db", spec).await.expect(201);
    let gateway = client
        .get(&format!("{}/db", super::manifests::GATEWAYS))
        .await
        .expect(200);
    assert!(
        gateway["status"]["addresses"][0]["value"]
            .as_str()
            .is_some_and(|ip| ip.starts_with("10.9.0.")),
        "{gateway}"
    );

    client
        .patch("merge", &format!("{pools}/public"), &first)
        .await
        .expect(200);
    patch(&client, "db", json!({"idleTimeout": "1m"})).await.expect(200);
}

#[tokio::test]
async fn the_interval_and_the_secret_stay_for_as_long_as_the_check_can_have_them() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    patch(&client, "db", json!({"ports": [5432], "endpoints": ["10.0.0.1"]}))
        .await
        .expect(201);
    patch(&client, "db", json!({"singleWriter": true})).await.expect(422);
    for name in ["a", "b"] {
        let secret =
            json!({"metadata": {"name": name}, "type": "guideway.dev/health-check", "stringData": {"password": "p"}});
        client
            .post("/api/v1/namespaces/default/secrets", &secret)
            .await
            .expect(201);
    }
    for (change, expected) in [
        (
            json!({"singleWriter": true, "check": "postgresql", "checkInterval": "5s", "checkSecret": "a"}),
            json!(["5s", "a"]),
        ),
        (json!({"idleTimeout": "1m"}), json!(["5s", "a"])),
        (json!({"checkSecret": "b"}), json!(["5s", "b"])),
        (json!({"check": "http:/primary"}), json!(["5s", null])),
        (json!({"checkInterval": null}), json!([null, null])),
    ] {
        let spec = &patch(&client, "db", change.clone()).await.expect(200)["spec"];
        assert_eq!(
            json!([spec["checkInterval"], spec["checkSecret"]]),
            expected,
            "{change}"
        );
    }
}

#[tokio::test]
async fn the_acl_is_written_with_the_service_and_stays_until_it_is_reset() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let policy = format!("{GROUP}/clienttrafficpolicies/db");
    let new = json!({"ports": [5432], "endpoints": ["10.0.0.1"], "allow": ["10.1.0.0/16", "2001:db8::7"]});
    let created = patch(&client, "db", new.clone()).await.expect(201);
    assert_eq!(results(&created), ["ExposedService Created"]);
    client.get(&policy).await.expect(200);
    let updated = patch(&client, "db", json!({"addEndpoints": ["10.0.0.2"]})).await;
    assert_eq!(updated.expect(200)["spec"]["allow"], new["allow"]);
    let opened = patch(&client, "db", json!({"allow": ["any"]})).await;
    assert_eq!(opened.expect(200)["spec"]["allow"], json!(["any"]));
    patch(&client, "db", json!({"allow": null})).await.expect(200);
    client.get(&policy).await.expect(404);

    // A setting that was added to the policy since outlasts the ACL.
    patch(&client, "db", new).await.expect(200);
    let limit = json!({"clientPolicy": {"connection": {"connectionLimit": {"value": 7}}}});
    patch(&client, "db", limit).await.expect(200);
    patch(&client, "db", json!({"allow": null})).await.expect(200);
    let kept = client.get(&policy).await.expect(200);
    assert_eq!(
        (
            kept["spec"].get("authorization"),
            &kept["spec"]["connection"]["connectionLimit"]["value"]
        ),
        (None, &json!(7))
    );
}

#[tokio::test]
async fn no_request_makes_an_open_relay() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    for (spec, code) in [
        (json!({"ports": [25], "endpoints": ["10.0.0.1"]}), 422),
        (json!({"ports": [2525], "endpoints": ["10.0.0.1"]}), 201),
        (json!({"addEndpoints": ["10.0.0.2:25"]}), 422),
        (json!({"ports": [25], "allow": ["10.1.0.0/16"]}), 200),
        (json!({"addEndpoints": ["10.0.0.2:25"]}), 200),
        (json!({"allow": null}), 422),
    ] {
        let response = patch(&client, "mail", spec).await.expect(code);
        assert_eq!(code == 422, response["message"].to_string().contains("open relay"));
    }
}

#[tokio::test]
async fn an_update_leaves_the_ports_to_srv_records() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let spec = json!({"ports": [5432], "endpoints": ["10.0.0.1"]});
    patch(&client, "db", spec).await.expect(201);
    let backend = format!("{GROUP}/backends/db");
    let srv = json!({"endpoints": null, "backend": {"endpoints": [{"srv": {"name": "_pg._tcp.db.lan"}}]}});
    patch(&client, "db", srv).await.expect(200);

    patch(&client, "db", json!({"idleTimeout": "5m"})).await.expect(200);
    let endpoints = client.get(&backend).await.expect(200)["spec"]["endpoints"].take();
    assert_eq!(endpoints[0]["srv"]["name"], "_pg._tcp.db.lan");
    assert_eq!(endpoints[0]["port"], Value::Null);
}

fn manifest(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ExposedService", "metadata": {"name": name}, "spec": spec})
}

async fn apply(client: &Client, objects: Vec<Value>) -> Response {
    let set = json!({"metadata": {"name": "file"}, "spec": {"objects": objects}});
    client
        .post(&format!("{GROUP}/changesets?fieldManager=guideway"), &set)
        .await
}

#[tokio::test]
async fn an_empty_allow_list_is_refused_on_every_way() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let closed = json!({"ports": [80], "endpoints": ["10.0.0.1"], "allow": ["10.1.0.0/16"]});
    patch(&client, "db", closed.clone()).await.expect(201);
    let mut responses = vec![patch(&client, "db", json!({"allow": []})).await];
    for empty in [json!([]), Value::Null] {
        let mut spec = closed.clone();
        spec["allow"] = empty;
        let file = manifest("db", &spec);
        let annotations = json!({"kubectl.kubernetes.io/last-applied-configuration": file.to_string()});
        let of_kubectl = json!({"metadata": {"annotations": annotations}, "spec": {"allow": null}});
        responses.extend([
            apply(&client, vec![file.clone()]).await,
            client.put(&path("/db"), &file).await,
            client.post(&path(""), &manifest("web", &spec)).await,
            client
                .patch(
                    "merge",
                    &path("/db?fieldManager=kubectl-client-side-apply"),
                    &of_kubectl,
                )
                .await,
        ]);
    }
    for response in responses {
        assert!(response.text.contains("[any]"), "{}", response.text);
        response.expect(422);
    }
    assert_eq!(client.get(&path("/db")).await.expect(200)["spec"], closed);
}

#[tokio::test]
async fn a_service_is_versioned_labelled_and_recorded_like_any_object() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let spec = json!({"ports": [80], "endpoints": ["10.0.0.1"], "standby": ["10.0.0.2"]});
    let applied = apply(&client, vec![manifest("db", &spec)]).await.expect(201);
    assert_eq!(applied["status"]["objects"].as_array().map(Vec::len), Some(1));
    let stale = client.get(&path("/db")).await.expect(200);
    assert_eq!(stale["status"]["servers"][1]["name"], "10.0.0.2");
    let label = json!([{"op": "add", "path": "/metadata/labels", "value": {"team": "a"}}]);
    client.patch("json", &path("/db"), &label).await.expect(200);
    client.put(&path("/db"), &stale).await.expect(409);
    for (selector, count) in [("team%3Da", 1), ("team%3Db", 0)] {
        let list = client
            .get(&path(&format!("?labelSelector={selector}")))
            .await
            .expect(200);
        assert_eq!(list["items"].as_array().map(Vec::len), Some(count));
    }

    patch(
        &client,
        "db",
        json!({"addEndpoints": ["10.0.0.3"], "idleTimeout": "5m"}),
    )
    .await
    .expect(200);
    let revisions = "/apis/guideway.dev/v1alpha1/revisions";
    let latest = client.get(revisions).await.expect(200)["items"][0].take();
    let detail = client
        .get(&format!("{revisions}/{}", latest["spec"]["number"]))
        .await
        .expect(200);
    for revision in [latest, detail] {
        let changes = revision["spec"]["changes"].as_array().expect("a list");
        assert_eq!(
            Vec::from_iter(changes.iter().map(|change| &change["kind"])),
            ["ExposedService"]
        );
    }
}

#[tokio::test]
async fn a_listener_that_a_policy_protects_is_not_replaced() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    patch(&client, "db", json!({"ports": [443], "endpoints": ["10.0.0.1"]}))
        .await
        .expect(201);
    let target = json!({"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "db", "sectionName": "tcp"});
    let acl = json!({"rules": [{"action": "Allow", "principal": {"clientCIDRs": ["10.1.0.0/16"]}}]});
    let policy = json!({"metadata": {"name": "acl"}, "spec": {"targetRefs": [target], "authorization": acl}});
    client
        .post(&format!("{GROUP}/clienttrafficpolicies"), &policy)
        .await
        .expect(201);
    let refused = patch(&client, "db", json!({"hostnames": ["admin.test"]}))
        .await
        .expect(409);
    assert!(
        refused["message"]
            .to_string()
            .contains("ClientTrafficPolicy default/acl"),
        "{refused}"
    );
    patch(&client, "db", json!({"hostnames": ["*"]})).await.expect(200);
    patch(&client, "db", json!({"quic": true})).await.expect(200);
}

#[tokio::test]
async fn too_many_parts_are_counted_before_any_service_is_read() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    // Expanding the first would fail with another message.
    let spec = json!({"ports": Vec::from_iter(1..=16), "endpoints": ["10.0.0.1"], "check": "wrong"});
    let services = (0..1000).map(|number| manifest(&format!("s{number}"), &spec));
    let refused = apply(&client, services.collect()).await.expect(422);
    assert!(
        refused["message"].to_string().contains("at least 18000 objects"),
        "{refused}"
    );
}
