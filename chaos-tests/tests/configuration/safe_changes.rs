//! Promise: `guideway apply --wait` fails if a change stops a service, and a bad change is undone by the command or by the cluster.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::trouble::{Behaviour, FaultyServer};
use guideway_chaos_tests::workload::traffic::{self, Answer, Session};
use guideway_chaos_tests::{Cluster, Endpoint, manifest, program, wait};
use serde_json::{Value, json};

struct Service {
    cluster: Cluster,
    cli: CommandLine,
    endpoints: [Endpoint; 2],
    port: u16,
}

impl Service {
    fn start() -> Service {
        let cluster = Cluster::start();
        let service = Service {
            cli: CommandLine::new(cluster.kubeconfig()),
            endpoints: ["red", "blue"].map(|label| Endpoint::start(label, cluster.addresses().endpoint(0))),
            port: cluster.free_port(),
            cluster,
        };
        let route = manifest::tcp_route_to_backend("db", "db", "main", "db");
        service
            .cli
            .must(&service.apply(&[gateway(service.port), service.backend(0), route], "--wait"));
        service.assert_serves("red");
        service
    }

    fn backend(&self, endpoint: usize) -> Value {
        manifest::backend("db", &[self.endpoints[endpoint].address()])
    }

    /// The command line that applies these objects.
    fn apply(&self, objects: &[Value], flags: &str) -> String {
        let file = self.cluster.directory().join("change.yaml");
        std::fs::write(&file, manifest::stream(objects)).expect("a file");
        format!("apply -f {} {flags}", file.display()).trim().to_owned()
    }

    fn ask(&self, node: usize) -> Option<Answer> {
        traffic::ask(
            self.cluster.listener(node, self.port),
            self.cluster.addresses().client(0),
        )
        .ok()
    }

    /// Without waiting.
    fn assert_serves(&self, label: &str) {
        for node in 0..3 {
            assert_eq!(self.ask(node), Some(Answer::Label(label.to_owned())), "node {node}");
        }
    }

    fn wait_for(&self, nodes: &[usize], label: &str) {
        self.cluster.wait_traffic(nodes, self.port, label, |answer| {
            *answer == Answer::Label(label.to_owned())
        });
    }
}

fn gateway(port: u16) -> Value {
    manifest::gateway("db", &[("main", port)])
}

#[test]
fn wait_judges_this_change_and_rolls_a_bad_one_back() {
    let service = Service::start();
    let (cli, cluster) = (&service.cli, &service.cluster);
    let closed = [manifest::backend(
        "db",
        &[(cluster.addresses().endpoint(1), service.port).into()],
    )];
    cli.fails(1, &service.apply(&closed, "--wait"), "guideway rollback --only");
    cli.fails(1, &service.apply(&closed, "--wait"), "no endpoint responds");

    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = wait::StopOnDrop(&stop);
        let (listener, client, stop) = (cluster.listener(1, service.port), cluster.addresses().client(0), &stop);
        scope.spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                traffic::ask(listener, client).ok();
                wait::pause();
            }
        });
        // The diagnosis of the old fault outlasts it, and must not fail the repair.
        let route = manifest::tcp_route_to_backend("db", "db", "main", "db");
        cluster
            .api(0)
            .wait_parent_condition(&route, "guideway.dev/Healthy", "False", "ConnectRefused");
        cli.must(&service.apply(&[service.backend(1)], "--wait"));
        service.assert_serves("blue");

        let rule = json!({"action": "Allow", "principal": {"clientCIDRs": ["192.0.2.0/24"]}});
        let acl = json!({"authorization": {"defaultAction": "Deny", "rules": [rule]}});
        for wrong in [
            manifest::client_traffic_policy("db", "main", acl),
            manifest::gateway("db", &[("misspelt", service.port)]),
        ] {
            cli.fails(1, &service.apply(&[wrong], "--rollback-on-failure"), "was rolled back");
            service.wait_for(&[0, 1, 2], "blue");
        }

        let moved = cli.must(&service.apply(&[gateway(cluster.free_port())], "--rollback-on-failure"));
        assert!(
            moved.err.contains(&format!("stops serving TCP port {}", service.port)),
            "{moved:?}"
        );
        let problems = cli.json("problems -A")["items"].take();
        let removed = problems
            .as_array()
            .into_iter()
            .flatten()
            .find(|problem| problem["reason"] == "FrontendRemoved");
        assert_eq!(
            removed.map(|problem| &problem["severity"]),
            Some(&json!("Warning")),
            "{problems}"
        );
        cli.must("rollback --yes");
        service.wait_for(&[0, 1, 2], "blue");
    });
    let taken = std::net::TcpListener::bind((cluster.node(2).address, 0)).expect("a port");
    let listeners = [
        ("main", service.port),
        ("more", taken.local_addr().expect("an address").port()),
    ];
    cli.fails(
        1,
        &service.apply(&[manifest::gateway("db", &listeners)], "--wait"),
        "EADDRINUSE",
    );
}

#[test]
fn a_terminated_site_whose_new_servers_hang_up_is_rolled_back() {
    let cluster = Cluster::start_single();
    let (cli, port, host) = (
        CommandLine::new(cluster.kubeconfig()),
        cluster.free_port(),
        cluster.addresses().endpoint(0),
    );
    let (working, hanging) = (
        Endpoint::start("red", host),
        FaultyServer::start(host, Behaviour::HangsUp),
    );
    cluster
        .api(0)
        .apply(&Certificate::make(cluster.directory(), "shop.test").secret("shop"));
    let file = cluster.directory().join("shop.yaml");
    let save = |server: SocketAddr| {
        let spec = json!({"ports": [port], "hostnames": ["shop.test"], "certificate": "shop", "endpoints": [server]});
        let service = json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ExposedService", "metadata": {"name": "shop"}, "spec": spec});
        std::fs::write(&file, service.to_string()).expect("a file");
    };
    let apply = format!("apply -f {} --rollback-on-failure", file.display());
    save(working.address());
    cli.must(&apply);

    let (stop, listener) = (AtomicBool::new(false), cluster.listener(0, port));
    std::thread::scope(|scope| {
        let _stop = wait::StopOnDrop(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                let mut curl = program::command("curl");
                curl.args([
                    "--insecure",
                    "--noproxy",
                    "*",
                    "--max-time",
                    "1",
                    "https://shop.test/",
                    "--connect-to",
                ]);
                program::run(curl.arg(format!("::{listener}"))).ok();
            }
        });
        save(hanging.address());
        cli.fails(1, &apply, "were closed by the endpoint without a response");
    });
    assert_eq!(
        cli.json("exposedservice shop")["spec"]["endpoints"],
        json!([working.address()])
    );
}

#[test]
fn wait_judges_a_new_health_check() {
    let service = Service::start();
    let checked = |port: u16| {
        let mut backend = service.backend(0);
        backend["spec"]["healthCheck"] = json!({"active": {"type": "TCP", "overrides": {"port": port}}});
        service.apply(&[backend], "--wait")
    };
    service.cli.must(&checked(service.endpoints[0].address().port()));
    service.assert_serves("red");
    service.cli.fails(1, &checked(service.port), "guideway rollback --only");
}

#[test]
fn unconfirmed_change_is_undone_without_the_leader_and_the_client() {
    let mut service = Service::start();
    service
        .cli
        .must(&service.apply(&[service.backend(1)], "--confirm-within 1h"));
    assert!(
        service
            .cli
            .must("status")
            .out
            .contains("unless you run `guideway confirm")
    );
    service.cli.fails(
        6,
        &service.apply(&[service.backend(0)], "--confirm-within 1h"),
        "awaits confirmation",
    );
    service.cli.must("confirm");
    service.cli.fails(6, "confirm", "none of your changes");
    service
        .cli
        .must(&service.apply(&[manifest::config_map("kept", "value")], "--confirm-within 1h"));

    let leader = service.cluster.leader(&[0, 1, 2]);
    let printed = service
        .cli
        .must(&service.apply(&[service.backend(0)], "--confirm-within 5s"));
    service.cluster.kill(leader);
    assert!(printed.err.contains("guideway confirm"), "{printed:?}");
    let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    let server = format!("--server {}", service.cluster.node(others[0]).api);
    wait::until("the cluster rolls the change back", || {
        let history = service.cli.exits(0, &format!("history --limit 1 {server}"))?.out;
        history.contains("system:rollback").then_some(()).ok_or(history)
    });
    service.wait_for(&others, "blue");
    wait::until("the rollback is in the audit log", || {
        let lines = service
            .cluster
            .api(others[0])
            .list("/apis/guideway.dev/v1alpha1/auditrecords", 500)?;
        let is_rollback = |line: &Value| {
            let text = line.to_string();
            text.contains("was not confirmed in time") && text.contains(r#""resource":"backends.guideway.dev""#)
        };
        lines
            .iter()
            .any(is_rollback)
            .then_some(())
            .ok_or_else(|| format!("{lines:?}"))
    });
    assert_eq!(service.cli.must(&format!("confirm {server}")).out.lines().count(), 1);
    service.cli.must(&format!("get cm kept {server}"));
}

#[test]
fn deletion_warns_and_is_one_revision() {
    let service = Service::start();
    let (cli, cluster) = (&service.cli, &service.cluster);
    let _session = Session::open(cluster.listener(0, service.port), cluster.addresses().client(0)).expect("a session");
    wait::until("the session is counted", || {
        let stats = cli.json("trafficstats route:db:tcp");
        (stats["status"]["total"]["activeSessions"] == 1)
            .then_some(())
            .ok_or(stats.to_string())
    });
    let delete = "delete gateway/db tcproute/db backend/db";
    let printed = cli.must(delete);
    assert!(
        printed
            .err
            .contains(&format!("stops serving TCP port {}", service.port)),
        "{printed:?}"
    );
    assert!(cli.must("status").out.contains("FrontendRemoved"));
    cli.must("rollback --yes");
    service.wait_for(&[0, 1, 2], "red");
    assert!(!cli.must("status").out.contains("FrontendRemoved"));

    // A plain REST write warns too.
    let response = cluster.api(0).send(
        "DELETE",
        &guideway_chaos_tests::api::path_of(&service.backend(0)),
        &json!({}),
    );
    let warning = response.expect("a response").header("warning").map(str::to_owned);
    assert!(
        warning
            .as_ref()
            .is_some_and(|text| text.contains("default/db stops serving")),
        "{warning:?}"
    );
    let revision = cli.json("revisions")["items"][0]["spec"]["number"].clone();
    cluster.api(0).apply(&manifest::config_map("later", "value"));
    cli.must(&format!("rollback --only {revision} --yes"));
    service.wait_for(&[0, 1, 2], "red");
    cli.must("get cm later");

    cli.must(delete);
    cli.must("confirm");
    assert!(cli.must("status").out.contains("No listener has a problem."));
}
