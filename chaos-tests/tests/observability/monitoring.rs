//! Promise: the files in deploy/prometheus and deploy/grafana work as docs/operations/monitoring.md says. Prometheus scrapes a
//! cluster with a token that reads only metrics, every query of the dashboard has data, and a killed node fires an
//! alert.
//!
//! Needs Prometheus, kubectl and the tools: openssl.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::workload::traffic;
use guideway_chaos_tests::{Cluster, Endpoint, binary, http, manifest, program, repository, wait};
use serde_json::{Value, json};

const RULES: &str = "deploy/prometheus/guideway-rules.yml";
const DASHBOARD: &str = "deploy/grafana/guideway.json";

/// Debian's Prometheus with the shipped configuration, aimed at one cluster.
struct Prometheus {
    address: SocketAddr,
    process: Process,
}

impl Prometheus {
    fn start(cluster: &Cluster) -> Prometheus {
        let folder = create_credentials(cluster);
        let mut config = repository::read(Path::new("deploy/prometheus/prometheus.yml")).replace("15s", "2s");
        for node in 0..cluster.size() {
            config = config.replace(&format!("192.0.2.{}:7443", node + 1), instance(cluster, node));
        }
        assert!(
            !config.contains("192.0.2."),
            "a target is not this cluster's:\n{config}"
        );
        std::fs::write(folder.join("prometheus.yml"), config).expect("written");
        std::fs::write(folder.join("guideway-rules.yml"), repository::read(Path::new(RULES))).expect("written");
        let host = cluster.addresses().endpoint(2);
        let address = SocketAddr::new(host.into(), cluster.addresses().free_port());
        let arguments = [
            format!("--config.file={}/prometheus.yml", folder.display()),
            format!("--storage.tsdb.path={}/data", folder.display()),
            format!("--web.listen-address={address}"),
        ];
        let process = Process::start(program::find("prometheus"), arguments);
        let prometheus = Prometheus { address, process };
        wait::until("Prometheus scrapes every node", || prometheus.series("sum(up) == 3"));
        prometheus
    }

    fn get(&self, path: &str) -> Result<Value, String> {
        let response = http::get(&format!("http://{}/api/v1/{path}", self.address));
        let response = response.map_err(|error| format!("{error}\n{}", self.process.tail()))?;
        assert_ne!(response.status, 400, "{path}: {}", response.text());
        if response.is_success() {
            Ok(response.json()["data"].take())
        } else {
            Err(response.text())
        }
    }

    /// The result of an instant query, which may be empty.
    fn query(&self, query: &str) -> Result<Vec<Value>, String> {
        let encoded: Vec<String> = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let data = self.get(&format!("query?query={}", encoded.concat()))?;
        data["result"].as_array().cloned().ok_or(data.to_string())
    }

    /// The result of an instant query; an error if it is empty.
    fn series(&self, query: &str) -> Result<Vec<Value>, String> {
        let series = self.query(query)?;
        if series.is_empty() {
            return Err(format!("no data for {query}; targets: {}", self.get("targets")?));
        }
        Ok(series)
    }
}

/// Runs the commands of the page in a new directory, and returns that.
fn create_credentials(cluster: &Cluster) -> PathBuf {
    let folder = cluster.directory().join("prometheus");
    std::fs::create_dir(&folder).expect("a directory");
    let page = repository::read(Path::new("docs/operations/monitoring.md"));
    let commands: Vec<&str> = page.lines().filter_map(|line| line.strip_prefix("    ")).collect();
    let script = format!(
        "set -e\nguideway() {{ \"$GUIDEWAY\" \"$@\"; }}\ncd \"$FOLDER\"\n{}\n",
        commands.join("\n")
    );
    let variables = [
        ("GUIDEWAY", binary::guideway().display().to_string()),
        ("FOLDER", folder.display().to_string()),
    ];
    let done = Kubectl::new(cluster.kubeconfig()).shell(&script, &variables);
    done.unwrap_or_else(|failure| panic!("{failure}"));
    folder
}

fn instance(cluster: &Cluster, node: usize) -> &str {
    cluster.node(node).api.trim_start_matches("https://")
}

fn dashboard_queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(&repository::read(Path::new(DASHBOARD))).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels").iter();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
    let expand = |target: &Value| {
        let query = target["expr"].as_str().expect("a query").replace("$job", "guideway");
        query
            .replace("$instance", ".*")
            .replace("$route", ".*")
            .replace("$__rate_interval", "1m")
    };
    targets.map(expand).collect()
}

pub(crate) fn every_dashboard_query_has_data(cluster: &Cluster) {
    let endpoint = Endpoint::start("live", cluster.addresses().endpoint(0));
    let host = cluster.addresses().endpoint(1);
    let dead = SocketAddr::new(host.into(), cluster.addresses().free_port());
    let certificate = Certificate::make(cluster.directory(), "shop.example.com");
    let ports = [cluster.free_port(), cluster.free_port()];
    let listeners = json!([
        {"name": "live", "protocol": "TCP", "port": ports[0]},
        {"name": "dead", "protocol": "TCP", "port": ports[1]},
        manifest::terminating_listener("tls", cluster.free_port(), "tls"),
    ]);
    cluster.api(0).apply_all(&[
        certificate.secret("tls"),
        manifest::backend("live", &[endpoint.address()]),
        manifest::backend("dead", &[dead]),
        manifest::gateway_with("edge", listeners),
        manifest::tcp_route_to_backend("live", "edge", "live", "live"),
        manifest::tcp_route_to_backend("dead", "edge", "dead", "dead"),
        manifest::tcp_route_to_backend("tls", "edge", "tls", "live"),
    ]);
    let prometheus = Prometheus::start(cluster);
    wait::until("Prometheus has seen a success and a failure", || {
        for port in ports {
            traffic::ask(cluster.listener(0, port), cluster.addresses().client(0)).ok();
        }
        let session = traffic::Session::open(cluster.listener(0, ports[0]), cluster.addresses().client(0));
        session
            .and_then(|mut session| session.echo("request"))
            .map_err(|error| error.to_string())?;
        prometheus.series("guideway_dataplane_response_time_seconds_count > 0")?;
        prometheus.series("guideway_dataplane_connect_failures_total")?;
        prometheus.series("guideway_dataplane_connect_duration_seconds_count > 0")
    });

    let queries = dashboard_queries();
    assert!(queries.len() > 20, "{queries:?}");
    for query in &queries {
        // Kernel forwarding needs privileges that this cluster lacks.
        if query.contains("guideway_forwarding_") {
            prometheus.query(query).expect("a valid query");
        } else {
            wait::until(query, || prometheus.series(query));
        }
    }
    let firing = prometheus.query(r#"ALERTS{alertstate="firing"}"#).expect("alerts");
    assert!(firing.is_empty(), "a working cluster fires no alert: {firing:?}");

    let kubectl = Kubectl::new(cluster.kubeconfig());
    for resource in ["services", "secrets", "sessions", "trafficstats"] {
        let refusal = kubectl
            .run(&["get", resource, "--as=prometheus"])
            .expect_err("only metrics");
        assert!(refusal.contains("forbidden"), "{refusal}");
    }
}

#[test]
fn a_killed_node_fires_an_alert() {
    let mut cluster = Cluster::start();
    let prometheus = Prometheus::start(&cluster);
    cluster.kill(2);
    let firing = wait::until("GuidewayNodeDown fires", || {
        prometheus.series(r#"ALERTS{alertname="GuidewayNodeDown",alertstate="firing"}"#)
    });
    let is_of_killed = |alert: &Value| alert["metric"]["instance"] == instance(&cluster, 2);
    assert!(firing.len() == 1 && is_of_killed(&firing[0]), "{firing:?}");
    let not_live = format!(
        r#"ALERTS{{alertname="GuidewayNodeNotLive",node="{}"}}"#,
        cluster.node(2).name
    );
    wait::until("the cluster reports the node", || prometheus.series(&not_live));

    cluster.kill(1);
    wait::until("GuidewayQuorumLost is pending or fires", || {
        prometheus.series(r#"ALERTS{alertname="GuidewayQuorumLost"}"#)
    });
}

#[test]
fn every_alert_passes_its_rule_test_and_has_a_runbook_entry() {
    let tests = Path::new("deploy/prometheus/guideway-rules.test.yml");
    program::must(
        program::command("promtool")
            .args(["test", "rules"])
            .arg(repository::root().join(tests)),
    );
    let (rules, tests) = (repository::read(Path::new(RULES)), repository::read(tests));
    let runbook = repository::read(Path::new("docs/runbook.md"));
    let alerts: Vec<&str> = rules
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "))
        .collect();
    assert!(!alerts.is_empty());
    for alert in alerts {
        assert!(
            tests.contains(&format!("alertname: {alert}\n")),
            "{alert} has no rule test"
        );
        assert!(
            runbook.contains(&format!("\n## {alert}\n")),
            "{alert} has no runbook entry"
        );
        let link = format!("runbook_url: docs/runbook.md#{}\n", alert.to_lowercase());
        assert!(rules.contains(&link), "{alert} does not link to its entry");
    }
}

/// A misspelt name in a rule would keep its alert silent, and its rule test could have the same mistake.
#[test]
fn rules_and_dashboard_use_only_documented_metrics() {
    let documented = repository::read(Path::new("docs/reference/metrics.md"));
    let text = [repository::read(Path::new(RULES)), dashboard_queries().join("\n")].join("\n");
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    for name in words.filter(|word| word.starts_with("guideway_") || word.starts_with("process_")) {
        let name = name.trim_end_matches("_bucket");
        assert!(
            documented.contains(&format!("`{name}`")),
            "{name} is not in docs/reference/metrics.md"
        );
    }
}
