//! `ChangeSet`: atomic apply of several objects.

use guideway_identity::ApiToken;
use guideway_resources::{Kind, ObjectKey};
use hyper::Method;
use serde_json::{Value, json};

use super::audit::{audited, lines};
use super::client::{Client, Response};
use super::manifests::{GATEWAYS, NAMESPACES, backend, gateway, namespace, route, service};
use crate::cluster::Server;

const SETS: &str = "/apis/guideway.dev/v1alpha1/namespaces/default/changesets";
const BACKENDS: &str = "/apis/guideway.dev/v1alpha1/namespaces/default/backends";

async fn apply(client: &Client, query: &str, objects: &[Value]) -> Response {
    let set = json!({
        "apiVersion": "guideway.dev/v1alpha1",
        "kind": "ChangeSet",
        "metadata": { "name": "all" },
        "spec": { "objects": objects },
    });
    client.post(&format!("{SETS}?fieldManager=ci{query}"), &set).await
}

fn results(response: &Value) -> Vec<&str> {
    let objects = response["status"]["objects"].as_array().expect("a list").iter();
    objects.map(|one| one["result"].as_str().expect("text")).collect()
}

/// A Gateway with a route to a Backend.
fn served(endpoint: &str) -> [Value; 3] {
    [
        gateway("edge"),
        route("TCPRoute", "db", "db"),
        backend("db", &[endpoint]),
    ]
}

#[tokio::test]
async fn each_object_reports_its_result() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let first = apply(&client, "", &served("10.0.0.1:1")).await.expect(201);
    assert_eq!(results(&first), ["Created", "Created", "Created"]);
    assert!(first.get("spec").is_none(), "the response omits the spec");
    let edge = client.get(&format!("{GATEWAYS}/edge")).await.expect(200);
    assert_eq!(
        first["status"]["objects"][0]["object"], edge,
        "the status includes the attached route"
    );

    let revision = server.cluster.state().revision();
    let same = apply(&client, "", &served("10.0.0.1:1")).await.expect(201);
    assert_eq!(results(&same), ["Unchanged", "Unchanged", "Unchanged"]);
    assert_eq!(server.cluster.state().revision(), revision);
    let other = apply(&client, "", &served("10.0.0.2:1")).await.expect(201);
    assert_eq!(results(&other), ["Unchanged", "Unchanged", "Configured"]);
    assert_eq!(server.cluster.state().revision(), revision + 1);
}

#[tokio::test]
async fn creates_namespace_with_contents_and_encrypts_secrets() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "s", "namespace": "shop" },
        "stringData": { "password": "correct-horse" },
    });
    let mut inside = service("web", "web");
    inside["metadata"]["namespace"] = json!("shop");
    for expected in ["Created", "Unchanged"] {
        let objects = [namespace("shop"), inside.clone(), secret.clone()];
        let response = apply(&client, "", &objects).await.expect(201);
        assert_eq!(results(&response), [expected; 3]);
        let shown = &response["status"]["objects"][2]["object"];
        assert_eq!(shown["data"]["password"], "Y29ycmVjdC1ob3JzZQ==");
    }
    let key = ObjectKey {
        kind: Kind::Secret,
        namespace: "shop".to_owned(),
        name: "s".to_owned(),
    };
    let state = server.cluster.state();
    let stored = state.get(&key).expect("stored").encode("v1").to_string();
    assert!(!stored.contains("Y29ycmVjdC1ob3JzZQ=="), "{stored}");
}

#[tokio::test]
async fn one_invalid_object_rejects_the_set() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let before = server.cluster.state().revision();
    let mut broken = gateway("broken");
    broken["spec"]["listeners"][0]["port"] = json!(0);
    let mut lost = service("web", "web");
    lost["metadata"]["namespace"] = json!("nowhere");
    let mut unknown = backend("b", &["10.0.0.1:1"]);
    unknown["spec"]["endpointz"] = json!([]);
    let mut stale = backend("b", &["10.0.0.1:1"]);
    stale["metadata"]["resourceVersion"] = json!("1");
    let good = backend("good", &["10.0.0.1:1"]);
    let nameless = json!({ "apiVersion": "v1", "kind": "Service", "metadata": {} });
    let table = [
        (broken, 422, "spec.objects[1].spec.listeners[0].port"),
        (unknown, 400, "spec.objects[1]"),
        (lost, 404, "spec.objects[1]: namespaces \"nowhere\" not found"),
        (stale, 404, "spec.objects[1]"),
        (good.clone(), 422, "spec.objects[1]"),
        (nameless, 422, "spec.objects[1].metadata.name"),
        (
            json!({ "apiVersion": "v1", "kind": "Pod" }),
            422,
            "spec.objects[1].kind",
        ),
    ];
    for (object, code, expected) in table {
        let response = apply(&client, "&fieldValidation=Strict", &[good.clone(), object]).await;
        let status = response.expect(code);
        assert!(
            status.to_string().contains(&expected.replace('"', "\\\"")),
            "{expected}: {status}"
        );
    }
    apply(&client, "", &[]).await.expect(422);
    apply(&client, "", &vec![good; 1001]).await.expect(422);
    assert_eq!(server.cluster.state().revision(), before);
}

#[tokio::test]
async fn field_conflicts_require_force() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    client.post(BACKENDS, &backend("db", &["10.0.0.1:1"])).await.expect(201);
    let objects = [namespace("shop"), backend("db", &["10.0.0.2:1"])];
    let conflict = apply(&client, "", &objects).await.expect(409);
    let message = conflict["message"].as_str().expect("text");
    assert!(
        message.starts_with("spec.objects[1]: Apply failed with 1 conflict"),
        "{message}"
    );
    client.get(&format!("{NAMESPACES}/shop")).await.expect(404);
    let taken = apply(&client, "&force=true", &objects).await.expect(201);
    assert_eq!(results(&taken), ["Created", "Configured"]);
}

#[tokio::test]
async fn errors_call_the_objects_by_the_names_of_the_request() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    let service = json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ExposedService", "metadata": {"name": "web"}, "spec": {}});
    let path = "/apis/guideway.dev/v1alpha1/namespaces/default/changesets";
    for (wrong, names, expected) in [
        (backend("-", &[]), r#"["a.yaml", "b.yaml"]"#, "b.yaml: "),
        (service, r#"["a.yaml", "b.yaml"]"#, "b.yaml: "),
        (json!({"kind": "Pod"}), r#"["a.yaml", "b.yaml"]"#, "b.yaml.kind: "),
        (backend("-", &[]), r#"["a.yaml"]"#, "spec.objects[1]: "),
        (
            backend("db", &[]),
            "a.yaml",
            "must be a string with a JSON list of names",
        ),
    ] {
        let metadata = json!({"name": "set", "annotations": {"guideway.dev/object-names": names}});
        let set = json!({"metadata": metadata, "spec": {"objects": [namespace("shop"), wrong]}});
        let refused = client.post(path, &set).await.expect(422);
        let message = refused["message"].as_str().expect("text");
        assert!(message.contains(expected), "{message}");
    }
}

#[tokio::test]
async fn dry_run_reports_results_without_writing() {
    let server = Server::start().await;
    let client = Client::new(server.address);
    apply(&client, "", &served("10.0.0.1:1")).await.expect(201);
    let before = server.cluster.state().revision();
    let objects = [namespace("shop"), backend("db", &["10.0.0.2:1"])];
    let dry_run = apply(&client, "&dryRun=All", &objects).await;
    assert_eq!(results(&dry_run.expect(201)), ["Created", "Configured"]);
    let warnings = dry_run.warnings().join("\n");
    assert!(
        warnings.contains("default/db: 100.0 % of new connections would move"),
        "{warnings}"
    );
    assert_eq!(server.cluster.state().revision(), before);
}

#[tokio::test]
async fn one_forbidden_object_rejects_the_set() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("audit.log");
    let (server, cluster) = audited(&path).await;
    let root = Client::new(server.address);
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": { "name": "jane" },
        "subjects": [{ "kind": "User", "name": "jane" }], "roleRef": { "kind": "ClusterRole", "name": "edit" },
    });
    let privileged = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding", "metadata": { "name": "jane" },
        "subjects": [{ "kind": "User", "name": "jane" }], "roleRef": { "kind": "ClusterRole", "name": "cluster-admin" },
    });
    apply(&root, "", &[binding]).await.expect(201);
    let token = ApiToken::create().expect("random bytes");
    cluster.token(&token, "jane", &[], "2999-01-01T00:00:00Z");
    let jane = Client::signed_in(server.address, &token);
    let own = backend("own", &["10.0.0.1:1"]);
    for forbidden in [namespace("shop"), privileged] {
        let refused = apply(&jane, "", &[own.clone(), forbidden]).await.expect(403);
        let message = refused["message"].as_str().expect("text");
        assert!(message.starts_with("spec.objects[1]: "), "{message}");
    }
    jane.get(&format!("{BACKENDS}/own")).await.expect(404);
    apply(&jane, "", &[own, service("web", "web")]).await.expect(201);
    let anonymous = Client::anonymous(server.address);
    anonymous.send(Method::POST, SETS, &[], "{}").await.expect(401);

    let lines = lines(server, &path).await;
    let of_jane: Vec<Value> = lines
        .iter()
        .filter(|line| line["user"] == "jane")
        .map(|line| json!([line["event"], line["resource"], line["name"], line["code"]]))
        .collect();
    let refused = json!(["refused", "changesets.guideway.dev", null, 403]);
    assert_eq!(
        of_jane,
        [
            refused.clone(),
            refused,
            json!(["write", "backends.guideway.dev", "own", 201]),
            json!(["write", "services", "web", 201]),
        ]
    );
}
