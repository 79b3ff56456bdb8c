//! The fields that level 11 added, and ExposedServices as each way of writing them leaves their objects.
//!
//! No service has an active health check, so that no node contacts a server.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::level_8::object;
use crate::kubectl::Kubectl;
use crate::member::Member;
use crate::{Api, api, manifest, wait};

/// The field manager of the dashboard's dialogs.
const DASHBOARD: &str = "guideway-dashboard";

/// Creates the objects. The name of each service says how it was written.
pub(super) fn configure(node: &Member, endpoints: [SocketAddr; 2]) {
    let api = node.api();
    api.apply_all(&plain_objects());
    from_expose(node, endpoints);
    from_a_file(node, endpoints);
    if !stores_services(node) {
        with_a_canary(node, endpoints);
    }
    if writes_parts(node) {
        from_the_dashboard(&api, endpoints);
        with_a_field_from_kubectl(node, endpoints[0]);
    }
    with_a_separate_policy(node, endpoints[0]);
}

fn stores_services(node: &Member) -> bool {
    super::levels(&node.api())[0] >= 12
}

pub(super) fn writes_parts(node: &Member) -> bool {
    super::levels(&node.api())[0] <= 12
}

fn plain_objects() -> Vec<Value> {
    let mut replicas = manifest::backend("replicas", &[([192, 0, 2, 9], 5432).into()]);
    replicas["spec"]["endpoints"][0]["server"] = json!("db-9");
    replicas["spec"]["healthCheck"] = json!({
        "active": {"type": "PostgreSQL", "role": "Replica", "secretRef": {"name": "login"}},
    });
    let server = json!({"target": {"server": {"namespace": manifest::NAMESPACE, "name": "db-9"}}, "force": true});
    vec![
        manifest::check_secret("login", &json!({"username": "check", "password": "throwaway"})),
        replicas,
        object("Drain", "db-9", server),
        manifest::backend_traffic_policy("alone", "TCPRoute", "shared", json!({"inherit": false})),
    ]
}

pub(super) fn expose(node: &Member, arguments: &str) {
    let arguments = format!("expose {arguments} --check none");
    node.guideway(&Vec::from_iter(arguments.split(' '))).expect("a service");
}

fn from_expose(node: &Member, [first, second]: [SocketAddr; 2]) {
    let servers = format!("--to web-1={first} --to web-2={second}");
    expose(node, &format!("from-expose --port 15101 {servers} --allow 127.0.0.0/8"));
    expose(node, "from-expose --weight web-2=3 --affinity --idle-timeout 10m");
    expose(node, &format!("from-expose-udp --port 15101 --udp {servers}"));
    let (active, standby) = (first.ip(), second.ip());
    let ports = "--port 15102 --port 15103";
    expose(node, &format!("two-ports {ports} --to {active} --standby {standby}"));
}

fn from_a_file(node: &Member, [first, second]: [SocketAddr; 2]) {
    let service = |name: &str, mut spec: Value| {
        if spec["endpoints"].is_array() {
            spec["check"] = json!("none");
        }
        object("ExposedService", name, spec)
    };
    let services = [
        service(
            "from-file",
            json!({
                "ports": [15_104], "hostnames": ["blog.test", "*.blog.test"], "endpoints": [format!("web-1={first}")],
                "proxyProtocol": "V2", "backendPolicy": {"timeout": {"tcp": {"connectTimeout": "3s"}}},
            }),
        ),
        service(
            "from-file-terminated",
            json!({
                "ports": [15_104], "hostnames": ["shop.test"], "certificate": "tls", "endpoints": [format!("web-2={second}")],
            }),
        ),
        service(
            "from-file-default",
            json!({"ports": [15_104], "hostnames": ["*"], "endpoints": [second]}),
        ),
        service(
            "from-file-redirect",
            json!({"ports": [15_105], "redirectToHTTPS": true}),
        ),
    ];
    apply_file(node, &services);
}

pub(super) fn apply_file(node: &Member, services: &[Value]) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, manifest::stream(services)).expect("written");
    let path = file.path().to_str().expect("UTF-8");
    let mut arguments = vec!["apply", "-f", path];
    // The certificate `tls` is for another name, which a cluster that stores services checks.
    arguments.extend(stores_services(node).then_some("--force"));
    node.guideway(&arguments).expect("services");
}

/// The requests of the form "Expose a service", and then of a dialog that changes the Backend.
fn from_the_dashboard(api: &Api, [first, second]: [SocketAddr; 2]) {
    let spec = json!({
        "ports": [15_106], "endpoints": [first, second], "check": "none",
        "clientPolicy": {"connection": {"connectionLimit": {"value": 500}}},
    });
    let path = api::path_of(&named("ExposedService", "from-dashboard"));
    let body = json!({"spec": spec}).to_string();
    let response = api.send_as("PATCH", &path, "application/merge-patch+json", body.as_bytes());
    let response = response.expect("a response");
    assert!(response.is_success(), "{}", response.text());

    let mut backend = named("Backend", "from-dashboard");
    let mut endpoints = api.read(&backend)["spec"]["endpoints"].take();
    endpoints[0]["weight"] = json!(5);
    backend["spec"] = json!({"endpoints": endpoints});
    apply_as_dashboard(api, &[backend]);
}

/// The request of the dialog "Add a canary" in 0.6.0. No stored service can have this route.
fn with_a_canary(node: &Member, [first, second]: [SocketAddr; 2]) {
    expose(node, &format!("with-canary --port 15107 --to {first}"));
    let api = node.api();
    let mut canary = manifest::backend("with-canary-canary", &[second]);
    canary["metadata"]["labels"] = json!({"guideway.dev/expose": "with-canary"});
    let mut route = named("TCPRoute", "with-canary");
    route["apiVersion"] = json!("gateway.networking.k8s.io/v1");
    let mut rules = api.read(&route)["spec"]["rules"].take();
    let mut stable = rules[0]["backendRefs"][0].take();
    stable["weight"] = json!(90);
    let added = json!({"group": "guideway.dev", "kind": "Backend", "name": "with-canary-canary", "weight": 10});
    rules[0]["backendRefs"] = json!([stable, added]);
    route["spec"] = json!({"rules": rules});
    apply_as_dashboard(&api, &[canary, route]);
}

fn with_a_field_from_kubectl(node: &Member, endpoint: SocketAddr) {
    expose(node, &format!("with-kubectl --port 15108 --to {endpoint}"));
    let patch = json!([{"op": "add", "path": "/spec/endpoints/0/maxConnections", "value": 40}]).to_string();
    let kubectl = Kubectl::new(&node.kubeconfig());
    kubectl.must(&["patch", "backend", "with-kubectl", "--type=json", "--patch", &patch]);
    kubectl.must(&["label", "gateway", "with-kubectl", "team=shop"]);
}

/// The policy restricts only the second of two listeners.
fn with_a_separate_policy(node: &Member, endpoint: SocketAddr) {
    let api = node.api();
    let issued = rcgen::generate_simple_self_signed(["*.policy.test".to_owned()]).expect("a certificate");
    let key = issued.signing_key.serialize_pem();
    api.apply(&manifest::tls_secret("policy", &issued.cert.pem(), &key));
    let names = "--sni www.policy.test --sni admin.policy.test";
    expose(
        node,
        &format!("with-policy --port 15109 {names} --certificate policy --to {endpoint}"),
    );
    let gateway = api.read(&manifest::gateway("with-policy", &[]));
    let listener = &gateway["spec"]["listeners"][1];
    assert_eq!(listener["hostname"], "admin.policy.test");
    let rule = json!({"action": "Allow", "principal": {"clientCIDRs": ["192.0.2.0/24"]}});
    let acl = json!({"authorization": {"defaultAction": "Deny", "rules": [rule]}});
    let section = listener["name"].as_str().expect("a name");
    let mut policy = manifest::client_traffic_policy("with-policy", section, acl);
    policy["metadata"]["name"] = json!("admins-only");
    api.apply(&policy);
}

fn named(kind: &str, name: &str) -> Value {
    let mut named = object(kind, name, json!({}));
    named["metadata"]["namespace"] = manifest::NAMESPACE.into();
    named
}

fn apply_as_dashboard(api: &Api, objects: &[Value]) {
    let mut set = named("ChangeSet", "dashboard");
    set["spec"] = json!({"objects": objects});
    let path = format!("{}?fieldManager={DASHBOARD}&force=true", api::collection_of(&set));
    wait::until("the dialog's change", || {
        let response = api.send("POST", &path, &set).map_err(|error| error.to_string())?;
        response.is_success().then_some(()).ok_or(response.text())
    });
}
