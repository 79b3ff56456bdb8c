//! Promise: whoever writes ExposedServices reads about those, and not about their parts.

use std::path::PathBuf;

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::workload::traffic::Session;
use guideway_chaos_tests::{Cluster, Endpoint, wait};
use serde_json::{Value, json};

fn service(name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ExposedService", "metadata": {"name": name}, "spec": spec})
}

fn save(cluster: &Cluster, services: &[&Value]) -> PathBuf {
    let file = cluster.directory().join("services.yaml");
    let documents = Vec::from_iter(services.iter().map(ToString::to_string));
    std::fs::write(&file, documents.join("\n---\n")).expect("a file");
    file
}

fn assert_names_no_part(text: &str) {
    for kind in ["gateway", "tcproute", "backend"] {
        let names = [format!("{kind}/"), format!("{kind} default/"), format!("kind: {kind}")];
        let lowercase = text.to_lowercase();
        assert!(!names.iter().any(|name| lowercase.contains(name)), "{text}");
    }
}

#[test]
fn commands_and_records_name_the_service() {
    let cluster = Cluster::start_single();
    let (cli, addresses) = (CommandLine::new(cluster.kubeconfig()), cluster.addresses());
    let endpoint = Endpoint::start("red", addresses.endpoint(0));
    let [port, other_port] = [cluster.free_port(), cluster.free_port()];
    let dead = format!("{}:{port}", addresses.endpoint(1));
    let mut shop = service("shop", &json!({"ports": [port], "endpoints": [endpoint.address()]}));
    let blog = service("blog", &json!({"ports": [other_port], "endpoints": [dead]}));
    let file = save(&cluster, &[&shop, &blog]);
    let (apply, diff) = ["apply", "diff"]
        .map(|verb| format!("{verb} -f {}", file.display()))
        .into();
    let applied = cli.must(&apply).out;
    assert_eq!(
        applied,
        "exposedservice.guideway.dev/shop created\nexposedservice.guideway.dev/blog created\n"
    );

    shop["spec"]["standby"] = json!([dead]);
    save(&cluster, &[&shop, &blog]);
    let difference = cli.must(&diff).out;
    assert!(difference.contains("standby"), "{difference}");
    assert_names_no_part(&difference);
    let applied = cli.must(&apply).out;
    assert_eq!(
        applied,
        "exposedservice.guideway.dev/shop configured\nexposedservice.guideway.dev/blog unchanged\n"
    );
    let history = cli.must("history").out;
    assert!(history.contains("ExposedService default/shop configured"), "{history}");
    assert_names_no_part(&history);

    let _session = wait::until("a session", || {
        Session::open(cluster.listener(0, port), addresses.client(0)).map_err(|error| error.to_string())
    });
    wait::until("the service's status has the session and the servers' health", || {
        let status = cli.json("exposedservice shop")["status"].take();
        let health = status["servers"].as_array().into_iter().flatten();
        let health = Vec::from_iter(health.map(|server| &server["health"]));
        let is_current = status["sessions"] == 1 && health == ["Up", "Down"] && status["survivesNodeLoss"] == false;
        is_current.then_some(()).ok_or_else(|| status.to_string())
    });
    let table = cli.must("get exposedservice shop").out;
    let last_cells = Vec::from_iter(
        table
            .lines()
            .map(|row| Vec::from_iter(row.split_whitespace().rev().take(2))),
    );
    assert_eq!(last_cells, [["HEALTHY", "STANDBY"], ["1/2", &dead]], "{table}");

    let stats = wait::until("the problem of the service without a server", || {
        let stats = cli.must("stats -o wide --route blog").out;
        if stats.contains("ExposedService default/blog") {
            Ok(stats)
        } else {
            Err(stats)
        }
    });
    let last_cells = Vec::from_iter(stats.lines().take(3).filter_map(|row| row.split_whitespace().last()));
    assert_eq!(last_cells, ["SERVICE", "blog", "blog"], "{stats}");

    let records = wait::until("the change is in the audit log", || {
        let records = cluster.api(0).list("/apis/guideway.dev/v1alpha1/auditrecords", 500)?;
        let text = Value::from(records).to_string();
        if text.contains(r#""verb":"update""#) {
            Ok(text)
        } else {
            Err(text)
        }
    });
    // The second apply has left `blog` unchanged.
    assert_eq!(records.matches("exposedservices").count(), 3, "{records}");
    assert!(!records.contains("tcproutes"), "{records}");
}

#[test]
fn flags_build_on_the_stored_service() {
    let cluster = Cluster::start_single();
    let cli = CommandLine::new(cluster.kubeconfig());
    let (to, [port, other_port]) = (
        cluster.addresses().endpoint(0),
        [cluster.free_port(), cluster.free_port()],
    );
    let expose = |flags: &str| cli.must(&format!("expose {flags} --no-wait"));

    expose(&format!("shop --port {port} --sni shop.example.com --to {to}:8443"));
    expose("shop --quic");
    let spec = cli.json("exposedservice shop")["spec"].take();
    assert_eq!(
        [&spec["quic"], &spec["hostnames"]],
        [&json!(true), &json!(["shop.example.com"])]
    );

    expose(&format!("blog --port {port} --sni blog.example.com --to {to}:8080"));
    expose("blog --acme");
    assert_eq!(
        cli.json("acmecertificate blog")["spec"]["dnsNames"],
        json!(["blog.example.com"])
    );

    expose(&format!("web --port {other_port} --to {to}:8443"));
    expose("web --sni *");
    assert_eq!(
        cli.names("all -l guideway.dev/expose=web"),
        ["gateway/web", "tlsroute/web", "backend/web"]
    );
}
