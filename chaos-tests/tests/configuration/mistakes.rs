//! Promise: a change that is known to break a service is refused alike on every way in, and by its dry run, and nothing is stored.
//!
//! Needs the tools: openssl.

use std::net::SocketAddr;

use guideway_chaos_tests::Cluster;
use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use serde_json::{Value, json};

const NAMESPACE: &str = "/apis/guideway.dev/v1alpha1/namespaces/default";
/// The exit status of a command that the cluster refuses.
const REFUSED: i32 = 6;

struct Mistake {
    service: &'static str,
    /// The arguments of `guideway expose` that make it.
    flags: String,
    /// The whole `spec` that has it.
    spec: Value,
    /// The field that the refusal names, and its flag.
    field: [&'static str; 2],
    cause: &'static str,
}

/// A new service with one server, and these further flags and fields.
fn new(port: u16, (flags, fields): (&str, Value), field: [&'static str; 2], cause: &'static str) -> Mistake {
    let mut spec = fields;
    spec["ports"] = json!([port]);
    spec["endpoints"] = json!(["10.0.0.9:80"]);
    Mistake {
        service: "new",
        flags: format!("--port {port} --to 10.0.0.9:80 {flags}").trim().to_owned(),
        spec,
        field,
        cause,
    }
}

fn of_new_services(cluster: &Cluster, [web_port, tls_port]: [u16; 2]) -> Vec<Mistake> {
    let free = cluster.free_port();
    let nodes = cluster
        .api(0)
        .list("/apis/guideway.dev/v1alpha1/nodes", 10)
        .expect("the nodes");
    let port_of = |field: &str| {
        let address = nodes[0]["status"][field]
            .as_str()
            .expect("an address")
            .trim_start_matches("https://");
        address.parse::<SocketAddr>().expect("an address").port()
    };
    let address = |text: &str, cause| {
        let flags = format!("--address {text}");
        new(
            free,
            (&flags, json!({"addresses": [text]})),
            ["addresses", "--address"],
            cause,
        )
    };
    let port = |port, cause| new(port, ("", json!({})), ["ports", "--port"], cause);
    let certificate = |secret: &str, cause| {
        let flags = format!("--sni new.test --certificate {secret}");
        let fields = json!({"hostnames": ["new.test"], "certificate": secret});
        new(free, (&flags, fields), ["certificate", "--certificate"], cause)
    };
    let login = (
        "--check postgresql --check-secret logn",
        json!({"check": "postgresql", "checkSecret": "logn"}),
    );
    vec![
        address("192.0.2.100/24", "192.0.2.100/24"),
        address("192.0.2.1000", "192.0.2.1000"),
        address("pubilc", "pubilc"),
        port(port_of("apiURL"), "is the API port of node"),
        port(port_of("peerAddress"), "is the peer port of node"),
        port(web_port, "default/web"),
        new(
            tls_port,
            ("--sni shop.test", json!({"hostnames": ["shop.test"]})),
            ["hostnames", "--sni"],
            "default/shop",
        ),
        certificate("misspelt", "Secret default/misspelt: there is no such Secret"),
        certificate(
            "reversed",
            "Secret default/reversed: its private key is not that of the first certificate",
        ),
        certificate("other.test", "is for new.test"),
        certificate("locked", "has a key with a passphrase, which cannot be used"),
        new(
            free,
            login,
            ["checkSecret", "--check-secret"],
            "there is no Secret default/logn",
        ),
    ]
}

/// `web-1` is drained.
fn of_the_last_server(port: u16) -> [Mistake; 2] {
    let mistake = |flags: &str, spec| Mistake {
        service: "web",
        flags: flags.to_owned(),
        spec,
        field: ["endpoints", "--to"],
        cause: "web-1 is drained",
    };
    let both = ["web-1=10.0.0.1:80", "web-2=10.0.0.2:80"];
    [
        mistake(
            "--remove web-2",
            json!({"ports": [port], "check": "none", "endpoints": [both[0]]}),
        ),
        mistake(
            "--weight web-2=0",
            json!({"ports": [port], "check": "none", "endpoints": both, "weights": {"web-2": 0}}),
        ),
    ]
}

fn store_bad_certificates(cluster: &Cluster) {
    cluster
        .api(0)
        .apply(&Certificate::make(cluster.directory(), "other.test").secret("other.test"));
    let make = "openssl req -x509 -nodes -newkey rsa:2048 -subj /CN=new.test -keyout $N.key -out $N.crt";
    let reverse =
        "openssl req -x509 -nodes -newkey rsa:2048 -subj /CN=ca -keyout ca.key | cat - $N.crt >chain; mv chain $N.crt";
    let lock = "openssl pkey -in $N.key -aes256 -passout pass:secret -out locked; mv locked $N.key";
    for (name, damage) in [("reversed", reverse), ("locked", lock)] {
        let certificate = Certificate::by_commands(cluster.directory(), name, &format!("{make}; {damage}"));
        cluster.api(0).apply(&certificate.secret(name));
    }
}

/// The refusals of the ways in that name fields: files, REST, and the requests of the dashboard's form and editor.
fn refusals(cluster: &Cluster, cli: &CommandLine, mistake: &Mistake) -> Vec<String> {
    let metadata = json!({"name": mistake.service});
    let service = json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ExposedService", "metadata": metadata, "spec": mistake.spec});
    let file = cluster.directory().join("mistake.yaml");
    std::fs::write(&file, service.to_string()).expect("a file");
    let commands = ["apply", "apply --dry-run", "apply --rollback-on-failure", "diff"];
    let refuse = |command| {
        cli.exits(REFUSED, &format!("{command} -f {}", file.display()))
            .expect("a refusal")
            .err
    };
    let mut messages = Vec::from(commands.map(refuse));
    let set = json!({"metadata": metadata, "spec": {"objects": [service]}});
    let path = format!("{NAMESPACE}/exposedservices/{}", mistake.service);
    for query in ["", "&dryRun=All"] {
        for (method, path, media_type, body) in [
            ("PATCH", path.clone(), "application/merge-patch+json", &service),
            ("PATCH", path.clone(), "application/apply-patch+yaml", &service),
            ("POST", format!("{NAMESPACE}/changesets"), "application/json", &set),
        ] {
            let force = if media_type.contains("merge") {
                ""
            } else {
                "&force=true"
            };
            let path = format!("{path}?fieldManager=test{force}{query}");
            let response = cluster
                .api(0)
                .send_as(method, &path, media_type, body.to_string().as_bytes());
            let response = response.expect("a response");
            assert_eq!(response.status, 409, "{method} {path}: {}", response.text());
            messages.push(response.json()["message"].as_str().expect("a message").to_owned());
        }
    }
    messages
}

#[test]
fn every_way_in_refuses_each_mistake_alike() {
    let cluster = Cluster::start_single();
    let cli = CommandLine::new(cluster.kubeconfig());
    let ports @ [web_port, tls_port] = [cluster.free_port(), cluster.free_port()];
    cli.must(&format!(
        "expose web --port {web_port} --to web-1=10.0.0.1:80 --to web-2=10.0.0.2:80 --check none"
    ));
    cli.must(&format!(
        "expose shop --port {tls_port} --sni shop.test --to 10.0.0.3:443 --check none"
    ));
    cli.must("drain web-1");
    store_bad_certificates(&cluster);
    let before = cli.must("export").out;

    for mistake in of_new_services(&cluster, ports)
        .into_iter()
        .chain(of_the_last_server(web_port))
    {
        let (service, [field, flag]) = (mistake.service, mistake.field);
        let messages = refusals(&cluster, &cli, &mistake);
        let subject = format!("ExposedService default/{service}: spec.{field}: ");
        let (_, refusal) = messages[0]
            .split_once(&subject)
            .unwrap_or_else(|| panic!("{}", messages[0]));
        let refusal = refusal.lines().next().expect("a cause");
        assert!(refusal.contains(mistake.cause), "{refusal}");
        for message in &messages {
            assert_eq!(message.matches(&format!("{subject}{refusal}")).count(), 1, "{message}");
        }
        for dry_run in ["", " --dry-run"] {
            let line = format!("expose {service} {}{dry_run}", mistake.flags);
            cli.fails(
                REFUSED,
                &line,
                &format!("ExposedService default/{service}: {flag}: {refusal}"),
            );
        }
    }
    assert_eq!(cli.must("export").out, before);
    cli.must("expose web --remove web-2 --force --no-wait");
}
