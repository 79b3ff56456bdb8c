//! Promise: `guideway expose` returns when the service carries traffic, and changes nothing when it cannot.
//!
//! Needs the tools: openssl.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::member::Member;
use guideway_chaos_tests::tls_server::{self, TlsServer};
use guideway_chaos_tests::workload::datagrams::{self, DatagramEndpoint};
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Addresses, Cluster, Endpoint, manifest, wait};
use serde_json::json;

fn label(name: &str) -> Answer {
    Answer::Label(name.to_owned())
}

pub(crate) fn a_tcp_service_is_exposed_updated_and_deleted(cluster: &Cluster) {
    let (cli, addresses) = (CommandLine::new(cluster.kubeconfig()), cluster.addresses());
    let red = Endpoint::start("red", addresses.endpoint(0));
    let blue = Endpoint::start("blue", addresses.endpoint(1));
    let port = cluster.free_port();
    let expose = format!("expose db --port {port} --to {}", red.address());

    let printed = cli.must(&expose);
    let listeners: Vec<SocketAddr> = printed.out.lines().map(|line| line.parse().expect(line)).collect();
    assert_eq!(
        listeners,
        [0, 1, 2].map(|node| cluster.listener(node, port)),
        "{printed:?}"
    );
    // No retry: the command has waited.
    for listener in &listeners {
        assert_eq!(
            traffic::ask(*listener, addresses.client(0)).expect("an answer"),
            label("red")
        );
    }
    assert_eq!(cli.json("backend db")["spec"]["healthCheck"]["active"]["type"], "TCP");
    let again = cli.must(&expose).err;
    let results = Vec::from_iter(again.lines().filter(|line| line.ends_with(" unchanged")));
    assert_eq!(results, ["exposedservice/db unchanged"], "{again}");

    cli.must(&format!("{expose} --to {} --forwarding proxy", blue.address()));
    let mut seen = BTreeSet::new();
    wait::until("both endpoints answer", || {
        seen.insert(traffic::ask(listeners[0], addresses.client(0)).map_err(|error| error.to_string())?);
        (seen.len() == 2).then_some(()).ok_or_else(|| format!("{seen:?}"))
    });
    assert_eq!(seen, BTreeSet::from([label("blue"), label("red")]));
    let all = "all -l guideway.dev/expose=db";
    assert_eq!(
        cli.names(all),
        ["gateway/db", "tcproute/db", "backend/db", "backendtrafficpolicy/db"]
    );

    cli.fails(6, &format!("delete {all}"), "parts are read-only");
    cli.must("delete exposedservice db");
    assert_eq!(cli.must(&format!("get {all} -o name")).out, "");
    cluster.wait_traffic(&[0, 1, 2], port, "a closed port", |answer| *answer == Answer::Refused);
}

pub(crate) fn servers_are_added_and_removed_one_at_a_time(cluster: &Cluster) {
    let (cli, port) = (CommandLine::new(cluster.kubeconfig()), cluster.free_port());
    let expose = |flags: &str| cli.must(&format!("expose db --no-wait {flags}")).err;
    let endpoints = || {
        let spec = cli.json("backend db")["spec"].take();
        let all = spec["endpoints"].as_array().into_iter().flatten();
        let all = all.map(|one| format!("{}:{} {}", one["ip"].as_str().unwrap_or(""), one["port"], one["weight"]));
        (
            all.collect::<Vec<_>>().join(", "),
            spec["healthCheck"]["sessionsOnDown"] == "Close",
        )
    };
    let [a, b, c] = [0, 1, 2].map(|number| cluster.addresses().endpoint(number));
    expose(&format!(
        "--port {port} --to {a}:81 --to {b}:81 --weight {b}=5 --close-on-down"
    ));
    let preview = cli.must(&format!("expose db --add {c} --dry-run"));
    assert!(
        preview.err.contains("exposedservice/db configured (dry run)"),
        "{preview:?}"
    );
    assert!(
        [a, b, c].iter().all(|ip| preview.out.contains(&ip.to_string())),
        "{preview:?}"
    );
    assert_eq!(endpoints(), (format!("{a}:81 1, {b}:81 5"), true));
    assert!(!expose(&format!("--add {c} --add {b}")).contains("removed"));
    assert_eq!(endpoints(), (format!("{a}:81 1, {b}:81 5, {c}:81 1"), true));
    assert!(expose(&format!("--remove {a} --check redis")).contains(&format!("removed from the service: {a}:81\n")));
    assert_eq!(endpoints(), (format!("{b}:81 5, {c}:81 1"), true));

    let fails = |flags: &str, text: &str| cli.fails(2, &format!("expose db {flags}"), text);
    fails(
        &format!("--remove {a}"),
        &format!("no such endpoint; it has [{b}:81, {c}:81]"),
    );
    fails(&format!("--remove {b} --remove {c}"), "would leave no endpoint");
    fails("--check none", "--close-on-down needs TCP and an active health check");

    let replaced = expose(&format!("--to {a}:81 --reset close-on-down"));
    assert!(
        replaced.contains(&format!("{b}:81, {c}:81; --to replaces the list")),
        "{replaced}"
    );
    assert_eq!(endpoints(), (format!("{a}:81 1"), false));
}

pub(crate) fn udp_and_tls_services_share_a_port_number(cluster: &Cluster) {
    let (cli, addresses) = (CommandLine::new(cluster.kubeconfig()), cluster.addresses());
    let port = cluster.free_port();
    let echo = DatagramEndpoint::start(addresses.endpoint(0), false);
    cli.must(&format!("expose echo --udp --port {port} --to {}", echo.address()));
    let socket = datagrams::client(cluster.listener(1, port), addresses.client(0)).expect("a socket");
    datagrams::ask(&socket, b"ping", |answer| answer == b"ping").expect("an echo");
    assert!(cli.json("backend echo")["spec"]["healthCheck"]["passive"].is_object());

    let _servers = [(1, "a"), (2, "b")].map(|(number, name)| {
        let certificate = Certificate::make(cluster.directory(), &format!("{name}.example"));
        let server = TlsServer::start(addresses.endpoint(number), port, &certificate);
        let to = server.address();
        cli.must(&format!(
            "expose {name} --port {port} --sni {name}.example --sni www.{name}.example --check tls --to {to}"
        ));
        server
    });
    for (sni, subject) in [("a.example", "CN=a.example"), ("www.b.example", "CN=b.example")] {
        let found = wait::until(sni, || {
            tls_server::subject(cluster.listener(2, port), &["-servername", sni])
        });
        assert_eq!(found, subject);
    }
}

pub(crate) fn a_dry_run_prints_manifests_that_serve(cluster: &Cluster) {
    let cli = CommandLine::new(cluster.kubeconfig());
    let endpoint = Endpoint::start("red", cluster.addresses().endpoint(0));
    let port = cluster.free_port();
    let expose = format!("expose db --port {port} --to {} --dry-run", endpoint.address());
    let offline = CommandLine::new(&cluster.directory().join("no-such-kubeconfig"));
    let file = cluster.directory().join("db.yaml");
    let write = |flags: &str| {
        let yaml = offline.must(&format!("{expose} {flags}")).out;
        std::fs::write(&file, &yaml).expect("a file");
        yaml
    };

    for check in "tls http http:/up dns dns:example.com PostgreSQL mysql redis mqtt smtp passive none".split(' ') {
        let yaml = write(&format!("--check {check}"));
        assert_eq!(yaml.contains("healthCheck"), check != "none", "{yaml}");
        cli.must(&format!("apply --dry-run -f {}", file.display()));
    }
    for (flag, mode) in [("nat", "mode: NAT"), ("DirectReturn", "mode: DirectReturn")] {
        let yaml = write(&format!("--forwarding {flag}"));
        assert!(yaml.contains(mode), "{yaml}");
    }
    write("--check tcp");
    cli.must(&format!("apply -f {}", file.display()));
    cluster.wait_traffic(&[0, 1, 2], port, "the endpoint", |answer| *answer == label("red"));
    let deleted = cli.must(&format!("delete -f {}", file.display())).out;
    assert_eq!(deleted, "tcproute/db deleted\ngateway/db deleted\nbackend/db deleted\n");
}

#[test]
fn a_conflict_changes_nothing() {
    let cluster = Cluster::start_single();
    let cli = CommandLine::new(cluster.kubeconfig());
    let endpoint = Endpoint::start("red", cluster.addresses().endpoint(0));
    let (to, port, other) = (endpoint.address(), cluster.free_port(), cluster.free_port());
    cli.must(&format!("expose db --port {port} --to {to}"));
    cluster.api(0).apply(&manifest::backend("mine", &[to]));
    let path = "/apis/guideway.dev/v1alpha1/namespaces/default/backends/db";
    let patch = json!({"spec": {"endpoints": [{"ip": to.ip(), "port": to.port(), "weight": 7}]}}).to_string();
    let patched = cluster
        .api(0)
        .send_as("PATCH", path, "application/merge-patch+json", patch.as_bytes());
    assert_eq!(patched.expect("a response").status, 422);
    cli.must(&format!("expose db --weight {to}=7"));

    for (code, arguments, message) in [
        (6, format!("web --port {port} --to {to}"), "already served by listener"),
        (
            6,
            format!("web --port {other} --to {to} --address nowhere"),
            "no IPAddressPool \"nowhere\"",
        ),
        (
            6,
            format!("web --port {other} --to {to} --to {to}"),
            "duplicates the address and port",
        ),
        (6, format!("mine --port {other} --to {to}"), "backend/mine exists"),
        (
            6,
            format!("db --port {port} --to {to} --udp"),
            "already exposed over TCP",
        ),
        (2, format!("web --port {other} --to 10.0.0:80"), "must be HOST:PORT"),
        (2, format!("web --to {to}"), "--port is required"),
        (
            2,
            format!("web --port {other} --to {to} --weight 10.0.0.1=2"),
            "no such endpoint",
        ),
        (
            2,
            format!("web --port {other},{port} --to {to} --to 10.0.0.1"),
            "for every endpoint or for none",
        ),
        (
            2,
            format!("web --port {other} --to {to} --check ping"),
            "must be tcp, http",
        ),
        (
            2,
            format!("web --port {other} --to {to} --udp --sni a.example"),
            "cannot be used with",
        ),
    ] {
        cli.fails(code, &format!("expose {arguments}"), message);
    }
    let names = cli.names("gateways,tcproutes,udproutes,backends");
    assert_eq!(names, ["gateway/db", "tcproute/db", "backend/db", "backend/mine"]);
    assert_eq!(cli.json("backend db")["spec"]["endpoints"][0]["weight"], 7);
    assert_eq!(
        cli.json("exposedservice db")["spec"]["weights"],
        json!({to.to_string(): 7})
    );
    cli.must("expose db --reset weight");
    assert_eq!(cli.json("backend db")["spec"]["endpoints"][0]["weight"], 1);
}

#[test]
fn endpoints_that_are_down_are_reported() {
    let cluster = Cluster::start_single();
    let (cli, addresses) = (CommandLine::new(cluster.kubeconfig()), cluster.addresses());
    let port = cluster.free_port();
    let [late, dead] = [0, 1].map(|number| SocketAddr::from((addresses.endpoint(number), port)));
    let expose = format!("expose db --port {port} --to {late} --to {dead}");

    cli.fails(6, &format!("{expose} --timeout 1s"), "The service stays");
    let mut command = cli.start(&format!("{expose} --timeout 80s"));
    wait::until("the command says why it waits", || {
        let output = command.tail();
        let is_explained = output.contains("no endpoint is healthy")
            && output.contains("Connection refused")
            && output.contains("bound to localhost");
        is_explained.then_some(()).ok_or(output)
    });
    let _late = Endpoint::start_at("late", late);
    assert!(command.wait().success(), "{}", command.tail());
    wait::until("a warning about the other endpoint", || {
        let output = command.tail();
        output
            .contains(&format!("warning: endpoint {dead} fails"))
            .then_some(())
            .ok_or(output)
    });
}

#[test]
fn a_service_listens_on_the_given_address() {
    let (folder, addresses) = (tempfile::tempdir().expect("a directory"), Addresses::claim());
    // One node, because the nodes of one machine cannot all bind the same address.
    let mut node = Member::prepare(folder.path(), "solo", addresses.base());
    node.guideway(&["init"]).expect("a new cluster");
    node.start();
    let cli = CommandLine::new(&node.data_dir().join("admin.kubeconfig"));
    let endpoint = Endpoint::start("red", addresses.endpoint(0));
    let ip = addresses.endpoint(1);
    let port = addresses.free_port();

    let printed = cli.must(&format!(
        "expose db --address {ip} --port {port} --to {}",
        endpoint.address()
    ));
    assert_eq!(printed.out, format!("{ip}:{port}\n"));
    let ask = |ip: Ipv4Addr| traffic::ask(SocketAddr::from((ip, port)), addresses.client(0)).expect("an answer");
    assert_eq!((ask(ip), ask(addresses.base())), (label("red"), Answer::Refused));
}
