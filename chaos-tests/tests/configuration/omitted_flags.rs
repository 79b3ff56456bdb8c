//! Promise: a command that updates keeps the stored values of the flags that it omits, `--reset` returns them to their
//! defaults, and each command is one write.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Addresses, Endpoint, manifest, wait};
use serde_json::{Value, json};
use tempfile::TempDir;

struct Site {
    node: Member,
    cli: CommandLine,
    addresses: Addresses,
    folder: TempDir,
}

impl Site {
    fn start() -> Site {
        let (folder, addresses) = (tempfile::tempdir().expect("a directory"), Addresses::claim());
        let mut node = Member::prepare(folder.path(), "solo", addresses.base());
        node.guideway(&["init"]).expect("a new cluster");
        node.start();
        let cli = CommandLine::new(&node.data_dir().join("admin.kubeconfig"));
        Site {
            node,
            cli,
            addresses,
            folder,
        }
    }

    /// Runs a command, which must add this many revisions.
    fn run(&self, revisions: usize, line: &str) {
        let count = || {
            let listed = self.node.api().list("/apis/guideway.dev/v1alpha1/revisions", 100);
            listed.expect("the revisions").len()
        };
        let before = count();
        self.cli.must(line);
        assert_eq!(count() - before, revisions, "{line}");
    }

    /// Runs an operation, which must make no revision, and this many writes to the cluster's log.
    fn operate(&self, writes: usize, line: &str) {
        let count = || {
            // The audit log is written in order, so once it has this write it has the earlier ones.
            let marker = self
                .node
                .api()
                .apply(&manifest::config_map("marker", &self.addresses.free_port().to_string()));
            let version = marker["metadata"]["resourceVersion"]
                .as_str()
                .expect("a version")
                .to_owned();
            wait::until("the audit log has the marker", || {
                let records = self.node.api().list("/apis/guideway.dev/v1alpha1/auditrecords", 500)?;
                let (markers, others): (Vec<_>, Vec<_>) = records.iter().partition(|record| record["name"] == "marker");
                let indexes = BTreeSet::from_iter(others.iter().filter_map(|record| record["index"].as_u64()));
                let is_current = markers
                    .iter()
                    .any(|record| record["after"].as_u64() == version.parse().ok());
                is_current
                    .then_some(indexes.len())
                    .ok_or_else(|| format!("{markers:?}"))
            })
        };
        let before = count();
        self.run(0, line);
        assert_eq!(count() - before, writes, "{line}");
    }

    fn spec(&self, object: &str) -> Value {
        self.cli.json(object)["spec"].take()
    }

    /// An unused port on one of the test's addresses.
    fn unused(&self, number: u8) -> SocketAddr {
        let ip = self.addresses.endpoint(number).into();
        SocketAddr::new(ip, self.addresses.free_port())
    }
}

#[test]
fn expose_keeps_standby_address_check_and_protocol() {
    let site = Site::start();
    let standby = Endpoint::start("standby", site.addresses.endpoint(0));
    let (listener, dead, spare) = (site.unused(1), site.unused(2), standby.address());
    let (ip, port) = (listener.ip(), listener.port());
    let expose = format!("expose db --port {port} --to {dead}");
    site.run(
        1,
        &format!("{expose} --standby {spare} --address {ip} --check none --forwarding Proxy"),
    );
    site.run(0, &expose);
    wait::until("the standby answers", || {
        match traffic::ask(listener, site.addresses.client(0)) {
            Ok(Answer::Label(label)) if label == "standby" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(site.spec("backend db")["endpoints"][1]["backup"], true);

    site.run(
        1,
        &format!("{expose} --no-wait --reset standby,address,check,forwarding"),
    );
    let backend = site.spec("backend db");
    assert_eq!(backend["endpoints"][1], Value::Null);
    assert_eq!(backend["healthCheck"]["active"]["type"], "TCP");
    assert_eq!(site.spec("gateway db")["addresses"], Value::Null);

    site.run(1, &format!("{expose} --no-wait --standby {spare} --check http:/up"));
    site.run(1, &format!("expose db --no-wait --port {port} --to {spare}"));
    let promoted = site.spec("backend db");
    assert_eq!(
        promoted["endpoints"],
        json!([{"ip": spare.ip(), "port": spare.port(), "weight": 1}])
    );
    assert_eq!(promoted["healthCheck"]["active"]["http"]["path"], "/up");

    for (name, flags) in [("udp", "--udp"), ("tls", "--sni a.example --check tls")] {
        let expose = format!("expose {name} --no-wait --port {port} --to {dead}");
        site.run(1, &format!("{expose} --address {ip} {flags}"));
        site.run(0, &expose);
    }
}

#[test]
fn kubernetes_connect_keeps_endpoints_and_namespaces() {
    let site = Site::start();
    let file = site.folder.path().join("east.kubeconfig").display().to_string();
    // The spec does not depend on a Kubernetes cluster.
    let server = format!("https://{}", site.unused(0));
    let connect = |token: &str, flags: &[&str]| {
        let kubeconfig = json!({
            "current-context": "a",
            "contexts": [{"name": "a", "context": {"cluster": "c", "user": "u"}}],
            "clusters": [{"name": "c", "cluster": {"server": server}}],
            "users": [{"name": "u", "user": {"token": token}}],
        });
        std::fs::write(&file, kubeconfig.to_string()).expect("written");
        let arguments = [&["kubernetes", "connect", "--kubeconfig", file.as_str()], flags].concat();
        site.node.guideway(&arguments).expect("a source");
        let spec = site.spec("kubernetessource kubernetes");
        json!([spec["endpoints"], spec["namespaces"]])
    };
    connect("first", &["--endpoints", "node-port", "--namespaces", "shop"]);
    assert_eq!(connect("renewed", &[]), json!(["NodePort", ["shop"]]));
    assert_eq!(
        connect("renewed", &["--reset", "namespaces"]),
        json!(["NodePort", null])
    );
    assert_eq!(connect("renewed", &["--reset", "endpoints"]), json!(["Pod", null]));
}

#[test]
fn tenant_create_keeps_users_and_limits() {
    let site = Site::start();
    let flags = "--role admin --user jane --group staff --endpoints 192.0.2.0/24 --forwarding NAT --max-flows 7";
    site.run(1, &format!("tenant create shop {flags} --max-addresses 5"));
    let fields = json!({"announce": "None", "sharing": "SameNamespace"});
    let pool = manifest::address_pool("later", &[site.addresses.endpoint(50).to_string()], fields);
    site.node.api().apply(&pool);
    site.run(0, "tenant create shop");

    site.run(1, "tenant create shop --user joe --reset pool,forwarding,max-addresses");
    let binding = site.cli.json("rolebinding tenant -n shop");
    let subjects = binding["subjects"].as_array().expect("subjects").iter();
    let names: Vec<&str> = subjects.filter_map(|subject| subject["name"].as_str()).collect();
    assert_eq!(names, ["tenant:shop", "staff", "joe"]);
    let policy = site.spec("exposurepolicy tenant -n shop");
    assert_eq!(policy["forwardingModes"], json!(["Proxy"]));
    for field in ["addresses", "endpointAddresses"] {
        assert_eq!(policy[field].as_array().map(Vec::len), Some(1), "{policy}");
    }
    let quota = site.spec("resourcequota tenant -n shop");
    assert_eq!(quota["hard"]["guideway.dev/addresses"], "2");
    assert_eq!(quota["hard"]["guideway.dev/flows"], "7");
    assert_eq!(quota["hard"]["count/acmecertificates.guideway.dev"], "100");
}

#[test]
fn ban_keeps_its_end_and_gateways() {
    let site = Site::start();
    site.cli
        .must("ban 192.0.2.7 --permanent --close-sessions --gateway default/edge");
    let printed = site.cli.must("ban 192.0.2.7").out;
    assert!(printed.ends_with("permanently, only on default/edge\n"), "{printed}");
    site.cli.must("ban 192.0.2.7 --reset permanent,gateway");
    let spec = site.spec("ban manual-192-0-2-7-32");
    assert!(
        spec["until"].is_string() && spec["gateways"].is_null() && spec["closeSessions"] == true,
        "{spec}"
    );
}

#[test]
fn drain_keeps_its_deadline_and_undrain_is_one_write() {
    let site = Site::start();
    let endpoint = site.unused(0);
    site.node.api().apply(&manifest::backend("db", &[endpoint]));
    let drain = format!("drain {endpoint} --no-wait");
    site.operate(1, &format!("{drain} --close-after 1h --rate 7"));
    let stored = || site.cli.json("drains")["items"][0]["spec"].take();
    let before = stored();
    site.run(0, &drain);
    assert_eq!(stored(), before);
    site.operate(1, &format!("{drain} --reset close-after"));
    let spec = stored();
    assert!(
        spec["deadline"].is_null() && spec["pace"]["sessionsPerSecond"] == 7,
        "{spec}"
    );
    site.node.api().apply(&manifest::drain("second", endpoint));
    site.operate(1, &format!("undrain {endpoint} --no-wait"));
    assert!(site.cli.names("drains").is_empty());
}

#[test]
fn token_revoke_is_one_write() {
    let site = Site::start();
    site.operate(1, "token create jane --role view");
    site.operate(1, "token create joe --role edit -n default");
    let ids = site.cli.names("apitokens").join(" ").replace("apitoken/", "");
    site.operate(1, &format!("token revoke {ids}"));
    site.cli.fails(6, &format!("token revoke {ids}"), "no such token");
}
