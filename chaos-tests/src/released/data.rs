//! Stored data of a release: a data directory with a snapshot and a log tail, a backup, and what the release's API said of them.

mod level_10;
mod level_11;
mod level_12;
mod level_7;
mod level_8;
mod level_9;

use std::net::SocketAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::interfaces::{items, text};
use crate::member::Member;
use crate::workload::datagrams;
use crate::workload::flow_group::LabelledEndpoint;
use crate::workload::traffic::Session;
use crate::{Addresses, Api, Endpoint, manifest, program, repository, wait};

/// The data directory of the only node, as `kill -9` left it.
pub const ARCHIVE: &str = "data.tar.gz";
/// The backup of that directory.
pub const BACKUP: &str = "cluster.backup";
/// [`Expected`] as JSON.
pub const EXPECTED: &str = "expected.json";
/// Name of the node.
pub const NODE: &str = "one";

/// Clients with a session on each of two listeners. All sticky ones are pinned, and the UDP flows that a new table would move.
const PINNED_CLIENTS: u8 = 20;

/// The responses of the release's API for its data.
#[derive(Debug, Serialize, Deserialize)]
pub struct Expected {
    /// An API token of the user `jane`, who may read the Services of `default`.
    pub token: String,
    /// The cluster level; `None` for version 0.1.0.
    pub level: Option<u64>,
    /// The history, as [`revisions`] gives it.
    #[serde(default)]
    pub revisions: Vec<String>,
    /// The revision that awaits confirmation. Its deadline has passed, so a node that opens the data rolls it back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed: Option<usize>,
    /// Every stored object, after that rollback.
    pub objects: Vec<Value>,
    /// Every pin, as [`pins`] gives it.
    pub pins: Vec<String>,
    /// Listener, client and chosen endpoint of 200 flow keys.
    pub flows: Vec<[String; 3]>,
}

/// Every object of every kind that can be stored, in its preferred version.
pub fn objects(api: &Api) -> Vec<Value> {
    let get = |path: &str| api.get(path).expect("a response").json();
    let groups = get("/apis");
    let versions = items(&groups["groups"]).map(|group| text(&group["preferredVersion"]["groupVersion"]));
    let mut objects = Vec::new();
    for version in versions.chain(["v1"]) {
        let root = format!("/{}/{version}", if version == "v1" { "api" } else { "apis" });
        for resource in items(&get(&root)["resources"]) {
            if ["create", "list"]
                .iter()
                .all(|wanted| items(&resource["verbs"]).any(|verb| verb == wanted))
            {
                let listed = api
                    .list(&format!("{root}/{}", text(&resource["name"])), 500)
                    .expect("a list");
                objects.extend(listed.into_iter().map(|mut object| {
                    (object["apiVersion"], object["kind"]) = (version.into(), resource["kind"].clone());
                    object
                }));
            }
        }
    }
    objects
}

/// Whether the cluster has created an object itself. A new level may add built-in roles, and rules to the existing ones.
pub fn is_built_in(object: &Value) -> bool {
    !object["metadata"]["labels"]["guideway.dev/built-in"].is_null()
}

/// Whether an object is an ExposedService. Before level 12, it is only a view of its parts.
pub fn is_service(object: &Value) -> bool {
    object["kind"] == "ExposedService"
}

/// Of the objects that are compared, a node must have exactly the expected ones, as they were written. The services that a migration has
/// stored are compared by their parts.
pub fn assert_objects(api: &Api, expected: &[Value], is_compared: impl Fn(&Value) -> bool) {
    let has_stored_services = expected
        .iter()
        .any(|object| is_service(&object["metadata"]["ownerReferences"][0]));
    let is_compared = |object: &Value| (has_stored_services || !is_service(object)) && is_compared(object);
    let found = objects(api);
    for object in expected.iter().filter(|object| is_compared(object)) {
        let stored = found
            .iter()
            .find(|stored| stored["metadata"]["uid"] == object["metadata"]["uid"]);
        let stored = stored.unwrap_or_else(|| panic!("gone: {object}"));
        assert_eq!(written_part(stored), written_part(object));
    }
    let count = |objects: &[Value]| objects.iter().filter(|object| is_compared(object)).count();
    assert_eq!(count(&found), count(expected));
}

/// Without the status, which names the node's address; the comparison of backups covers it. And without the reference that
/// finalizing gives to the parts of a service.
fn written_part(object: &Value) -> Value {
    let mut object = object.clone();
    let owners = &mut object["metadata"]["ownerReferences"];
    if is_service(&owners[0]) {
        *owners = Value::Null;
    }
    object["status"] = Value::Null;
    object["metadata"]["resourceVersion"] = Value::Null;
    object
}

/// Number, time and author of every revision.
pub fn revisions(api: &Api) -> Vec<String> {
    let listed = api.list("/apis/guideway.dev/v1alpha1/revisions", 500).expect("a list");
    let describe = |revision: &Value| {
        let fields = ["/metadata/name", "/metadata/creationTimestamp", "/spec/author"];
        fields
            .map(|field| revision.pointer(field).and_then(Value::as_str).expect(field))
            .join(" ")
    };
    listed.iter().map(describe).collect()
}

/// Route, port, client and endpoint of every pin, sorted.
pub fn pins(api: &Api) -> Vec<String> {
    let listed = api.list("/apis/guideway.dev/v1alpha1/pins", 500).expect("a list");
    let describe = |spec: &Value| {
        let [route, client, endpoint] = ["route", "client", "endpoint"].map(|field| text(&spec[field]));
        format!("{route} port {}: {client} -> {endpoint}", spec["port"])
    };
    let mut pins: Vec<String> = listed.iter().map(|pin| describe(&pin["spec"])).collect();
    pins.sort();
    pins
}

/// The endpoint that a RouteReview names for a client of a listener.
pub fn endpoint_of(api: &Api, listener: &str, client: &str) -> String {
    let review = json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "RouteReview",
        "metadata": {"name": "asked", "namespace": manifest::NAMESPACE},
        "spec": {"gateway": "edge", "listener": listener, "client": client},
    });
    let response = api.create(&review).expect("a response");
    let endpoint = response.json()["status"]["endpoint"].as_str().map(str::to_owned);
    endpoint.unwrap_or_else(|| panic!("{listener}, {client}: {}", response.text()))
}

/// Extracts a release's data directory.
pub fn unpack(release: &Path, into: &Path) {
    std::fs::create_dir_all(into).expect("a directory");
    let mut tar = program::command("tar");
    tar.args(["--extract", "--gzip", "--no-same-owner", "--file"])
        .arg(release.join(ARCHIVE));
    program::must(tar.arg("--directory").arg(into));
}

/// The cluster level, and the highest level of the node's binary. Version 0.1.0 reports neither.
pub fn levels(api: &Api) -> [u64; 2] {
    let nodes = wait::until("the nodes", || api.nodes());
    ["clusterLevel", "supportedLevel"].map(|field| nodes[0].object["status"][field].as_u64().unwrap_or(6))
}

/// Writes the fixtures of the binary under test into a directory.
#[expect(clippy::too_many_lines, reason = "a test scenario")]
pub fn record(into: &Path) {
    let (addresses, directory) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let mut node = Member::prepare(directory.path(), NODE, addresses.base());
    node.set("store.snapshot_log_bytes = \"1MiB\"");
    node.guideway(&["init"]).expect("a cluster");
    node.start();
    let api = node.api();
    let streams: Vec<Endpoint> = (0..4)
        .map(|number| Endpoint::start("tcp", addresses.endpoint(number)))
        .collect();
    let echoes: Vec<_> = (4..8)
        .map(|number| LabelledEndpoint::start("udp", addresses.endpoint(number)))
        .collect();
    let tcp: Vec<SocketAddr> = streams.iter().map(Endpoint::address).collect();
    let udp: Vec<SocketAddr> = echoes.iter().map(LabelledEndpoint::address).collect();
    let gateway = configure(&api, &tcp[..3], &udp[..3]);
    api.wait_condition(&gateway, "Programmed", "True");
    let level = Some(levels(&api)[0]).filter(|level| *level >= 7);
    if level.is_some() {
        level_7::configure(&node, tcp[1]);
    }
    if level >= Some(8) {
        level_8::configure(&node, tcp[1]);
    }
    if level >= Some(9) {
        level_9::configure(&node, [tcp[1], tcp[2]]);
    }
    if level >= Some(10) {
        level_10::configure(&node, [tcp[1], tcp[2]]);
    }
    if level >= Some(11) {
        level_11::configure(&node, [tcp[1], tcp[2]]);
    }
    if level >= Some(12) {
        level_12::configure(&node, [tcp[1], tcp[2]]);
    }
    let printed = node
        .guideway(&["token", "create", "jane", "--lifetime", "3650d"])
        .expect("a token");
    let token = printed
        .lines()
        .find(|line| !line.starts_with('#'))
        .expect("a token")
        .to_owned();

    let (mut sessions, mut sockets, mut flows) = (Vec::new(), Vec::new(), Vec::new());
    for number in 0..PINNED_CLIENTS {
        let from = addresses.client(number);
        sessions.push(Session::open((node.address(), 15_432).into(), from).expect("a session"));
        let socket = datagrams::client((node.address(), 15_353).into(), from).expect("a socket");
        datagrams::ask(&socket, b"x", |_| true).expect("an answer");
        flows.push(("sticky", format!("{from}:40000")));
        flows.push(("udp", socket.local_addr().expect("bound").to_string()));
        sockets.push(socket);
        if number == PINNED_CLIENTS / 2 {
            node.force_snapshot();
        }
    }
    // The log tail: changed tables, so that pins and tables disagree, and a Drain.
    api.apply(&manifest::weighted_backend("tcp", tcp.iter().copied().zip(1..)));
    api.apply(&manifest::weighted_backend("udp", udp.iter().copied().zip(1..)));
    api.apply(&manifest::drain("maintenance", tcp[0]));
    wait::until("pins and active tables", || {
        let (pinned, nodes) = (pins(&api), api.nodes()?);
        let has_pins = |route: &&str| pinned.iter().any(|pin| pin.starts_with(route));
        let is_settled = nodes[0].object["status"]["preparedGeneration"].is_null();
        (is_settled && ["default/sticky", "default/udp"].iter().all(has_pins))
            .then_some(())
            .ok_or(format!("{pinned:?}"))
    });
    let more = (flows.len()..200).map(|number| match number % 2 {
        0 => format!("198.51.100.{number}:{}", 30_000 + number),
        _ => format!("[2001:db8:{number:x}::7]:{}", 30_000 + number),
    });
    flows.extend(["tcp", "udp", "sticky"].into_iter().cycle().zip(more));
    let choose = |(listener, client): (&str, String)| {
        [
            listener.to_owned(),
            client.clone(),
            endpoint_of(&api, listener, &client),
        ]
    };
    let flows = flows.into_iter().map(choose).collect();
    let unconfirmed = (level >= Some(12)).then(|| level_12::change_without_confirming(&node));
    let mut expected = Expected {
        token,
        level,
        revisions: level.map(|_| revisions(&api)).unwrap_or_default(),
        unconfirmed,
        objects: objects(&api),
        pins: pins(&api),
        flows,
    };
    node.kill();
    save(&node, into);
    if let Some(revision) = unconfirmed {
        node.start();
        wait_for_rollback(&node.api(), revision);
        expected.objects = objects(&node.api());
    }
    let json = serde_json::to_string_pretty(&expected).expect("JSON");
    std::fs::write(into.join(EXPECTED), json + "\n").expect("written");
}

/// Waits until the deadline of the last revision has rolled it back.
pub fn wait_for_rollback(api: &Api, revision: usize) {
    let rollback = format!("{} ", revision + 1);
    wait::until("the automatic rollback", || {
        let found = revisions(api).into_iter().find(|line| line.starts_with(&rollback));
        found.ok_or("there is no later revision".to_owned())
    });
}

/// Writes the [`ARCHIVE`] and the [`BACKUP`] of a stopped node.
pub(super) fn save(node: &Member, into: &Path) {
    pack(node, into);
    let backup = into.join(BACKUP).display().to_string();
    node.guideway(&["backup", "--stopped", "--to", &backup])
        .expect("a backup");
}

/// Archives the data directory of a stopped node into a directory, as [`unpack`] reads it.
pub(super) fn pack(node: &Member, into: &Path) {
    std::fs::create_dir_all(into).expect("a directory");
    let mut tar = program::command("tar");
    tar.args([
        "--create",
        "--gzip",
        "--sparse",
        "--exclude=ballast",
        "--exclude=audit.log",
        "--exclude=admin.kubeconfig",
    ]);
    program::must(
        tar.arg("--file")
            .arg(into.join(ARCHIVE))
            .arg("--directory")
            .arg(node.data_dir())
            .arg("."),
    );
}

/// Creates an object of every kind of level 6 but Drain and ApiToken; returns the Gateway.
fn configure(api: &Api, tcp: &[SocketAddr], udp: &[SocketAddr]) -> Value {
    let gateway_api = |kind: &str, name: &str, spec: Value| {
        let metadata = json!({"name": name, "namespace": manifest::NAMESPACE});
        json!({"apiVersion": "gateway.networking.k8s.io/v1", "kind": kind, "metadata": metadata, "spec": spec})
    };
    let terminate = json!({"mode": "Terminate", "certificateRefs": [{"name": "tls"}]});
    let mut gateway = manifest::gateway_with(
        "edge",
        json!([
            {"name": "tcp", "protocol": "TCP", "port": 15_080},
            {"name": "sticky", "protocol": "TCP", "port": 15_432},
            {"name": "udp", "protocol": "UDP", "port": 15_353},
            {"name": "tls", "protocol": "TLS", "port": 15_443, "tls": terminate},
        ]),
    );
    gateway["spec"]["allowedListeners"] = json!({"namespaces": {"from": "Same"}});
    let mut tls_route = manifest::tcp_route("tls", "edge", "tls", &[("web", 443, 1)]);
    (tls_route["kind"], tls_route["spec"]["hostnames"]) = ("TLSRoute".into(), json!(["shop.test"]));
    let mut authority = manifest::config_map("ca", "");
    authority["data"] = json!({"ca.crt": pem("p256.crt")});
    let sticky = json!({"affinity": {"type": "ClientIP", "clientIP": {"timeout": "24h"}, "replication": "Always"}});
    api.apply(&manifest::namespace("shop"));
    api.apply_all(&manifest::service_with("web", 443, &tcp[1..2]));
    api.apply_all(&access_control());
    api.apply_all(&[
        manifest::tls_secret("tls", &pem("p256.crt"), &pem("p256.pkcs8.key")),
        authority,
        gateway.clone(),
        manifest::backend("tcp", tcp),
        manifest::backend("udp", udp),
        manifest::route_to_backend("TCPRoute", "tcp", "edge", "tcp", "tcp"),
        manifest::route_to_backend("TCPRoute", "sticky", "edge", "sticky", "tcp"),
        manifest::route_to_backend("UDPRoute", "udp", "edge", "udp", "udp"),
        tls_route,
        manifest::backend_traffic_policy("sticky", "TCPRoute", "sticky", sticky),
        // Pins of a stopped node last this long, so they outlive any test.
        manifest::backend_traffic_policy("udp", "UDPRoute", "udp", json!({"udp": {"idleTimeout": "1h"}})),
        manifest::client_traffic_policy("edge", "udp", json!({"udp": {"maxFlows": 1000}})),
        gateway_api("ListenerSet", "more", json!({
            "parentRef": {"name": "edge"}, "listeners": [{"name": "more", "protocol": "TCP", "port": 15_081}],
        })),
        gateway_api("ReferenceGrant", "shop", json!({
            "from": [{"group": "gateway.networking.k8s.io", "kind": "TCPRoute", "namespace": "shop"}],
            "to": [{"group": "", "kind": "Service"}],
        })),
        gateway_api("BackendTLSPolicy", "web", json!({
            "targetRefs": [{"group": "", "kind": "Service", "name": "web"}],
            "validation": {"hostname": "shop.test", "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "ca"}]},
        })),
    ]);
    gateway
}

fn pem(name: &str) -> String {
    repository::read(&Path::new("model/testdata/certificates").join(name))
}

fn access_control() -> [Value; 4] {
    let group = "rbac.authorization.k8s.io";
    let object = |kind: &str, mut fields: Value| {
        (fields["apiVersion"], fields["kind"]) = (format!("{group}/v1").into(), kind.into());
        fields["metadata"] = json!({"name": "reader"});
        if !kind.starts_with("Cluster") {
            fields["metadata"]["namespace"] = manifest::NAMESPACE.into();
        }
        fields
    };
    let rules =
        |resource: &str| json!({"rules": [{"apiGroups": [""], "resources": [resource], "verbs": ["get", "list"]}]});
    let binding = |kind: &str| {
        json!({
            "roleRef": {"apiGroup": group, "kind": kind, "name": "reader"},
            "subjects": [{"apiGroup": group, "kind": "User", "name": "jane"}],
        })
    };
    [
        object("Role", rules("services")),
        object("ClusterRole", rules("namespaces")),
        object("RoleBinding", binding("Role")),
        object("ClusterRoleBinding", binding("ClusterRole")),
    ]
}
