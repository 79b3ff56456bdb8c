//! A change to services is checked at its commit, and undone whole.

use std::sync::Arc;

use futures_util::future::join_all;
use guideway_api::Limits;
use guideway_resources::meta::UnixMillis;
use guideway_state::{Command, Proposal, State};
use serde_json::{Value, json};

use super::client::{Client, Response};
use crate::cluster::{MemoryCluster, Server};

const CLUSTER: &str = "/apis/guideway.dev/v1alpha1";
const NAMESPACE: &str = "/apis/guideway.dev/v1alpha1/namespaces/default";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";

async fn start() -> (Arc<MemoryCluster>, Server, Client) {
    let cluster = Arc::new(MemoryCluster::new());
    let server = Server::serving(Arc::clone(&cluster), Limits::default()).await;
    let client = Client::new(server.address);
    (cluster, server, client)
}

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn web(name: &str) -> Value {
    object(
        "ExposedService",
        name,
        &json!({"ports": [80], "endpoints": ["web-1=10.0.0.1", "web-2=10.0.0.2"]}),
    )
}

async fn change(client: &Client, query: &str, spec: Value) -> Response {
    let path = format!("{NAMESPACE}/changesets?fieldManager=guideway{query}");
    client
        .post(&path, &json!({"metadata": {"name": "file"}, "spec": spec}))
        .await
}

async fn patch(client: &Client, name: &str, spec: Value) -> Response {
    let path = format!("{NAMESPACE}/exposedservices/{name}");
    client.patch("merge", &path, &json!({ "spec": spec })).await
}

async fn roll_back(client: &Client, spec: Value) -> Response {
    let rollback = json!({"metadata": {"name": "undo"}, "spec": spec});
    client.post(&format!("{CLUSTER}/rollbacks"), &rollback).await
}

#[track_caller]
fn assert_refused(response: &Response, text: &str) {
    let message = response.expect(409)["message"].take();
    assert!(
        message.as_str().is_some_and(|message| message.contains(text)),
        "{message}"
    );
}

#[tokio::test]
async fn of_simultaneous_services_with_one_port_only_one_is_stored() {
    let (_cluster, _server, client) = start().await;
    let path = format!("{NAMESPACE}/exposedservices");
    let services = Vec::from_iter((0..8).map(|number| web(&format!("web-{number}"))));
    let responses = join_all(services.iter().map(|service| client.post(&path, service))).await;
    let refused = Vec::from_iter(responses.iter().filter(|response| response.status != 201));
    assert_eq!(refused.len(), 7);
    refused
        .iter()
        .for_each(|response| assert_refused(response, "spec.ports"));
    assert_eq!(
        client.get(&path).await.expect(200)["items"].as_array().map(Vec::len),
        Some(1)
    );
}

#[tokio::test]
async fn two_services_in_one_file_need_their_own_ports_unless_the_caller_insists() {
    let (cluster, _server, client) = start().await;
    let (file, before) = (json!({"objects": [web("a"), web("b")]}), cluster.state().revision());
    for query in ["", "&dryRun=All"] {
        assert_refused(
            &change(&client, query, file.clone()).await,
            "ExposedService default/b: spec.ports",
        );
    }
    assert_eq!(cluster.state().revision(), before);
    change(&client, "&ignoreProblems=true", file).await.expect(201);
    // What is broken already can still be edited.
    patch(&client, "b", json!({"idleTimeout": "1m"})).await.expect(200);
}

#[tokio::test]
async fn a_change_must_not_stop_a_service_that_it_does_not_name() {
    let (_cluster, _server, client) = start().await;
    change(&client, "", json!({"objects": [web("web")]})).await.expect(201);
    let other = object(
        "ExposedService",
        "db",
        &json!({"ports": [5432], "endpoints": ["10.0.0.3"]}),
    );
    let target = json!({"backend": {"namespace": "default", "name": "web"}});
    let drain = object("Drain", "all", &json!({"target": target, "force": true}));
    let refused = change(&client, "", json!({"objects": [other, drain]})).await;
    assert_refused(
        &refused,
        "would stop ExposedService default/web, which it does not name",
    );
}

#[tokio::test]
async fn a_rename_keeps_the_address_the_bans_and_the_acl() {
    let (_cluster, _server, client) = start().await;
    let pool = object(
        "IPAddressPool",
        "public",
        &json!({"addresses": ["192.0.2.100-192.0.2.103"], "announce": "None"}),
    );
    let acl = |gateway: &str| {
        let target = json!({"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": gateway});
        let spec = json!({"targetRefs": [target], "authorization": {"defaultAction": "Deny", "rules": [{"action": "Allow", "principal": {"clientCIDRs": ["10.0.0.0/8"]}}]}});
        object("ClientTrafficPolicy", "acl", &spec)
    };
    let ban = |gateways: &[&str]| {
        let gateways = Vec::from_iter(
            gateways
                .iter()
                .map(|name| json!({"namespace": "default", "name": name})),
        );
        object("Ban", "bad", &json!({"cidrs": ["198.51.100.1"], "gateways": gateways}))
    };
    let objects = json!([pool, web("old"), acl("old"), ban(&["old"])]);
    change(&client, "", json!({ "objects": objects })).await.expect(201);
    let rename =
        |new: &Value, acl: Value| change(&client, "", json!({"objects": [new, acl], "deletions": [web("old")]}));

    let mut new = web("new");
    assert_refused(
        &rename(&new, acl("new")).await,
        "would not keep its address 192.0.2.100",
    );
    new["spec"]["addresses"] = json!(["192.0.2.100"]);
    assert_refused(&rename(&new, acl("new")).await, "would admit the clients of Ban bad");
    change(&client, "", json!({"objects": [ban(&["old", "new"])]}))
        .await
        .expect(201);
    assert_refused(
        &rename(&new, acl("old")).await,
        "would lack the settings of ClientTrafficPolicy default/acl",
    );
    rename(&new, acl("new")).await.expect(201);
}

#[tokio::test]
async fn one_name_for_two_machines_drains_neither() {
    let (cluster, _server, client) = start().await;
    let shop = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}});
    let spec = json!({"ports": [81], "endpoints": ["web-1=10.0.1.1", "web-2=10.0.0.2", "web-3=10.0.1.3"]});
    let mut other = object("ExposedService", "web", &spec);
    other["metadata"]["namespace"] = json!("shop");
    change(&client, "", json!({"objects": [web("web"), shop, other]}))
        .await
        .expect(201);
    let drain = |path: String| {
        let client = &client;
        async move { client.put(&format!("{path}/drain"), &json!({"force": true})).await }
    };
    let refused = drain(format!("{CLUSTER}/servers/web-1")).await;
    assert_refused(&refused, "10.0.0.1 in namespace default and 10.0.1.1 in namespace shop");
    assert_eq!(cluster.state().drains().count(), 0);
    for path in [format!("{NAMESPACE}/servers/web-1"), format!("{CLUSTER}/servers/web-2")] {
        let response = drain(path).await;
        assert!(response.status.is_success(), "{}", response.text);
    }
}

/// The state once the deadline of the latest revision has passed.
fn after_deadline(cluster: &MemoryCluster) -> State {
    let mut state = State::clone(&cluster.state());
    let due = state.history().unconfirmed().next_due().expect("a deadline");
    let (time, revision): (UnixMillis, u64) = (due.deadline, due.revision.number);
    let command = Command::RollBack { revision };
    state.apply(Proposal { time, command });
    state
}

/// The `spec` of the service `web` and of its parts.
fn specs(state: &State) -> Vec<Value> {
    let key = guideway_resources::name::Name::new("default", "web").key(guideway_resources::Kind::ExposedService);
    let objects = state.get(&key).into_iter().chain(state.parts_of(&key));
    objects
        .map(|object| object.encode(object.kind().info().version)["spec"].take())
        .collect()
}

#[tokio::test]
async fn a_second_edit_waits_for_the_confirmation_of_the_first() {
    let (cluster, _server, client) = start().await;
    change(&client, "", json!({"objects": [web("web")]})).await.expect(201);
    let before = specs(&cluster.state());
    let moved = json!({"endpoints": ["web-1=10.0.0.1:81", "web-2=10.0.0.2:81"], "proxyProtocol": "V2"});
    patch(&client, "web?confirmWithin=1m", moved).await.expect(200);
    for name in [
        "web",
        "web?dryRun=All",
        "web?confirmWithin=1m",
        "web?confirmWithin=1m&dryRun=All",
    ] {
        let refused = patch(&client, name, json!({"weights": {"web-1": 2}})).await;
        assert_refused(
            &refused,
            "ExposedService default/web: its change in revision 2 awaits confirmation",
        );
    }
    assert_eq!(specs(&after_deadline(&cluster)), before);
}

#[tokio::test]
async fn a_deadline_restores_a_whole_service_or_none_of_it() {
    let (cluster, _server, client) = start().await;
    change(&client, "", json!({"objects": [web("web")]})).await.expect(201);
    let moved = json!({"endpoints": ["web-1=10.9.0.1:81"], "proxyProtocol": "V2"});
    patch(&client, "web?confirmWithin=1m", moved).await.expect(200);
    let fence = object(
        "ExposurePolicy",
        "fence",
        &json!({"endpointAddresses": ["10.9.0.0/16"]}),
    );
    change(&client, "", json!({ "objects": [fence] })).await.expect(201);

    let after = after_deadline(&cluster);
    assert!(
        after
            .history()
            .unconfirmed()
            .get(2)
            .is_some_and(|left| left.failure.is_some())
    );
    assert_eq!(specs(&after), specs(&cluster.state()));
}

#[tokio::test]
async fn a_rollback_touches_neither_drains_nor_the_roles_of_tokens() {
    let (cluster, _server, client) = start().await;
    change(&client, "", json!({"objects": [web("web")]})).await.expect(201);
    let before = specs(&cluster.state());
    patch(&client, "web", json!({"proxyProtocol": "V2"})).await.expect(200);
    let drain = format!("{NAMESPACE}/servers/web-1/drain");
    assert!(client.put(&drain, &json!({})).await.status.is_success());
    assert!(client.delete(&drain).await.status.is_success());
    let (role, subject) = (
        json!({"kind": "ClusterRole", "name": "view"}),
        json!({"kind": "Group", "name": "token:abc"}),
    );
    let binding = json!({"metadata": {"name": "token-abc"}, "roleRef": role, "subjects": [subject]});
    client.post(BINDINGS, &binding).await.expect(201);

    roll_back(&client, json!({})).await.expect(201);
    assert_eq!(specs(&cluster.state()), before);
    assert_eq!(cluster.state().drains().count(), 0);
    roll_back(&client, json!({"toRevision": 0})).await.expect(201);
    client.get(&format!("{BINDINGS}/token-abc")).await.expect(200);
}

#[tokio::test]
async fn a_rollback_that_skips_everything_fails() {
    let (_cluster, _server, client) = start().await;
    change(&client, "", json!({"objects": [web("web")]})).await.expect(201);
    for timeout in ["1m", "2m"] {
        patch(&client, "web", json!({ "idleTimeout": timeout }))
            .await
            .expect(200);
    }
    let refused = roll_back(&client, json!({"revision": 2})).await;
    assert_refused(
        &refused,
        "nothing can be rolled back: ExposedService default/web: revision 3 has changed it since",
    );
}

#[tokio::test]
async fn a_removed_port_is_a_loss_that_was_intended() {
    let (_cluster, _server, client) = start().await;
    change(&client, "", json!({"objects": [web("web")]})).await.expect(201);
    let status = patch(&client, "web", json!({"ports": [81]})).await.expect(200)["status"]["change"].take();
    assert_eq!(
        status["losses"],
        json!(["ExposedService default/web stops serving TCP port 80"])
    );
    assert_eq!(status.get("unintendedLosses"), None);
}
