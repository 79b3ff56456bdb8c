//! The imported ExposedServices: plain HTTP beside the real HAProxy, the takeover of an earlier import, and files as people type them.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::workload::traffic::Session;
use guideway_chaos_tests::{Cluster, wait};

use super::{Pair, endpoints, import};

/// Answers every request with a status.
fn web_server(cluster: &Cluster, number: u8, status: u16) -> SocketAddr {
    let listener = TcpListener::bind((cluster.addresses().endpoint(number), 0)).expect("a port");
    let address = listener.local_addr().expect("an address");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            BufReader::new(&stream)
                .lines()
                .map_while(Result::ok)
                .find(String::is_empty);
            write!(
                stream,
                "HTTP/1.1 {status} Fine\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
            )
            .ok();
        }
    });
    address
}

/// The status of a request, and where it is redirected.
fn answer(listener: SocketAddr, host: &str) -> Option<String> {
    let mut stream = TcpStream::connect(listener).ok()?;
    write!(stream, "GET /a?b HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n").ok()?;
    let head = BufReader::new(stream).lines().map_while(Result::ok);
    let head = Vec::from_iter(head.take_while(|line| !line.is_empty()).map(|line| line.to_lowercase()));
    let location = head.iter().find_map(|line| line.strip_prefix("location:"));
    Some(format!(
        "{}{}",
        head.first()?.split(' ').nth(1)?,
        location.unwrap_or_default()
    ))
}

#[test]
fn host_rules_and_the_redirect_agree() {
    let cluster = Cluster::start_single();
    let port = cluster.free_port();
    let sections = format!(
        "frontend plain\n mode http\n bind ADDRESS:{port}\n acl store hdr(host) -i store.test\n acl wiki hdr_end(host) -i .wiki.test\n \
         redirect scheme https code 308 if !store !wiki\n use_backend store if store\n use_backend wiki if wiki\n\
         backend store\n mode http\n server a {}\nbackend wiki\n mode http\n server b {}",
        web_server(&cluster, 0, 200),
        web_server(&cluster, 1, 202)
    );
    let pair = Pair::start(&cluster, port, &sections);
    for (host, expected) in [
        ("Store.test", "200"),
        ("a.b.wiki.test", "202"),
        ("wiki.test", "308 https://wiki.test/a?b"),
    ] {
        pair.agree(port, &Some(expected.to_owned()), |listener| answer(listener, host));
    }
}

#[test]
fn a_service_replaces_an_earlier_import_without_closing_a_connection() {
    let cluster = Cluster::start_single();
    let (port, cli) = (cluster.free_port(), CommandLine::new(cluster.kubeconfig()));
    let [red, blue, _] = endpoints(&cluster);
    let apply = |text: &str| {
        let path = cluster.directory().join("imported.yaml");
        std::fs::write(&path, text).expect("a file");
        cli.must(&format!("apply --prune -n default -f {}", path.display()));
    };
    let object = |version: &str, kind: &str, name: &str, spec: String| {
        format!("apiVersion: {version}\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {spec}\n---\n")
    };
    let (gateway_api, server) = ("gateway.networking.k8s.io/v1", red.address());
    let listeners =
        format!("{{gatewayClassName: guideway, listeners: [{{name: tcp-{port}, protocol: TCP, port: {port}}}]}}");
    let rules =
        "{parentRefs: [{name: db}], rules: [{backendRefs: [{group: guideway.dev, kind: Backend, name: servers}]}]}";
    let servers = format!("{{endpoints: [{{ip: {}, port: {}}}]}}", server.ip(), server.port());
    apply(
        &[
            object(gateway_api, "Gateway", "db", listeners),
            object(gateway_api, "TCPRoute", "db-servers", rules.to_owned()),
            object("guideway.dev/v1alpha1", "Backend", "servers", servers),
        ]
        .concat(),
    );
    let (listener, client) = (
        SocketAddr::from((cluster.addresses().base(), port)),
        cluster.addresses().client(0),
    );
    let mut session = wait::until("a connection", || {
        Session::open(listener, client).map_err(|error| error.to_string())
    });
    let revisions = cli.names("revisions").len();

    let text = format!("frontend db\n bind :{port}\n default_backend servers\nbackend servers\n server a {server}\n");
    apply(&import(cluster.directory(), &text, 0).out);
    assert_eq!(cli.names("revisions").len(), revisions + 1);
    for kind in ["exposedservices", "gateways", "tcproutes", "backends"] {
        let names = cli.names(kind);
        assert!(matches!(&names[..], [only] if only.ends_with("/db")), "{names:?}");
    }
    cli.must(&format!("expose db --add {}", blue.address()));
    session.echo("still there").expect("the connection");
}

#[test]
fn a_file_as_people_type_it_is_read_or_explained() {
    let cluster = Cluster::start_single();
    let (port, cli) = (cluster.free_port(), CommandLine::new(cluster.kubeconfig()));
    let service = |spec: &str| {
        format!(
            "apiVersion: guideway.dev/v1alpha1\nkind: ExposedService\nmetadata: {{name: a}}\nspec:\n  endpoints: 127.0.0.9:1\n  {spec}\n"
        )
    };
    let apply = |text: &str| {
        let path = cluster.directory().join("typed.yaml");
        std::fs::write(&path, text).expect("a file");
        format!("apply -f {}", path.display())
    };
    for (spec, field, stored) in [
        (
            format!("ports: [\"{port}\"]\n  protocol: udp"),
            "protocol",
            serde_json::json!("UDP"),
        ),
        (
            format!("ports: {port}\n  hostnames: a.test."),
            "hostnames",
            serde_json::json!(["a.test"]),
        ),
    ] {
        cli.must(&apply(&service(&spec)));
        let spec = &cli.json("exposedservice a")["spec"];
        assert_eq!([&spec["ports"], &spec[field]], [&serde_json::json!([port]), &stored]);
    }
    for (text, code, message) in [
        (
            service("hostnames: [*.example.com]"),
            1,
            "line 6: a value that begins with * needs quotes",
        ),
        (
            service("ports: [1]").repeat(2),
            1,
            "put a line with --- between two objects",
        ),
        (
            service("ports: [1]\n  hostname: a.test"),
            6,
            "ExposedService \"a\": unknown field \"spec.hostname\"",
        ),
    ] {
        cli.fails(code, &apply(&text), message);
    }
}
