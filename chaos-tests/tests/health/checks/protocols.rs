//! Probes against real servers.

use std::net::SocketAddr;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::command_line::CommandLine;
use guideway_chaos_tests::etcd::Etcd;
use guideway_chaos_tests::nginx::Nginx;
use guideway_chaos_tests::postfix::Postfix;
use guideway_chaos_tests::redis::{self, Redis};
use guideway_chaos_tests::{Cluster, Endpoint, healths, manifest, namespace, wait};
use serde_json::{Value, json};

use super::{NODES, Script, checked, serve, wait_answering, wait_down};

fn place(cluster: &Cluster, number: u8) -> SocketAddr {
    (cluster.addresses().endpoint(number), cluster.free_port()).into()
}

fn secret(name: &str, secret_type: &str, value: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": namespace::current()},
        "type": secret_type, "stringData": {"value": value},
    })
}

#[expect(clippy::too_many_lines, reason = "a table of cases")]
pub(crate) fn https_and_grpc_checks(cluster: &Cluster) {
    let [server, client] = ["db.test", "probe.test"].map(|name| Certificate::make(cluster.directory(), name));
    let ca = std::fs::read_to_string(&server.certificate).expect("PEM");
    let [web, grpc, grpcs] = [0, 1, 2].map(|number| place(cluster, number));
    let location = r#"location = /primary {
        if ($http_authorization != "Bearer sesame") { return 401; }
        return 201 "role=primary host=$host sni=$ssl_server_name length=$content_length";
    }"#;
    let _nginx = Nginx::with_mutual_tls(web, &server, &client, location);
    let _etcd = Etcd::start(grpc, place(cluster, 3), None);
    let _etcd_over_tls = Etcd::start(grpcs, place(cluster, 4), Some(&server));
    let token = secret("token", "guideway.dev/health-check", "Bearer sesame\n");
    cluster.api(0).apply_all(&[client.secret("client"), token]);
    let https = json!({
        "type": "HTTP",
        "tls": {"hostname": "db.test", "caCertificates": ca, "clientCertificateRef": {"name": "client"}},
        "http": {
            "method": "POST", "path": "/primary", "hostname": "site.test", "body": {"text": "{}"},
            "headers": [{"name": "Authorization", "secretKeyRef": {"name": "token", "key": "value"}}],
            "expectedStatusRanges": [{"min": 200, "max": 299}],
            "expect": [{"regex": "primary host=site.test sni=db.test length=2$"}, {"text": "replica", "invert": true}],
        },
    });
    let with = |pointer: &str, value: Value| {
        let mut changed = https.clone();
        *changed.pointer_mut(pointer).expect(pointer) = value;
        changed
    };
    let cases = [
        ("https", web, https.clone(), None),
        ("unverified", web, with("/tls/caCertificates", Value::Null), None),
        (
            "other-name",
            web,
            with("/tls/hostname", json!("other.test")),
            Some("TLS handshake"),
        ),
        (
            "anonymous",
            web,
            with("/tls/clientCertificateRef", Value::Null),
            Some("status 400"),
        ),
        ("no-header", web, with("/http/headers", json!([])), Some("status 401")),
        (
            "forbidden",
            web,
            with("/http/expect/1/text", json!("role")),
            Some("http.expect[1]"),
        ),
        ("grpc", grpc, json!({"type": "GRPC"}), None),
        (
            "grpcs",
            grpcs,
            json!({"type": "GRPC", "tls": {"hostname": "db.test", "caCertificates": ca}}),
            None,
        ),
        (
            "no-service",
            grpc,
            json!({"type": "GRPC", "grpc": {"service": "x".repeat(200)}}),
            Some("returned an error"),
        ),
    ];
    for (name, endpoint, active, _) in &cases {
        serve(cluster, &checked(name, &[*endpoint], active.clone()));
    }
    for (name, endpoint, _, failure) in cases {
        match failure {
            None => drop(healths::wait(cluster, &[0], name, endpoint, "Up")),
            Some(reason) => wait_down(cluster, name, endpoint, reason),
        }
    }

    // etcd answers `/version` over TLS only.
    let cli = CommandLine::new(cluster.kubeconfig());
    cli.must(&format!(
        "expose etcd --port {} --to {grpcs} --check https:/version",
        cluster.free_port()
    ));
    let active = &cli.json("backend etcd")["spec"]["healthCheck"]["active"];
    assert_eq!(
        *active,
        json!({"type": "HTTP", "http": {"path": "/version"}, "tls": {}})
    );
    let health = healths::of(cluster, 0, "etcd", grpcs).expect("it is checked");
    assert_eq!(health["spec"]["check"]["type"], "HTTPS");
}

pub(crate) fn steps_find_the_redis_primary_with_a_password_from_a_secret(cluster: &Cluster) {
    let servers = [0, 1].map(|number| Redis::start(cluster.addresses().endpoint(number), cluster.free_port()));
    let [first, second] = servers.each_ref().map(Redis::address);
    let follow = |replica: SocketAddr, primary: SocketAddr| {
        let (ip, port) = (primary.ip().to_string(), primary.port().to_string());
        redis::ask(replica, &["replicaof", &ip, &port]).expect("it becomes a replica");
    };
    follow(second, first);
    let steps = json!([
        {"send": {"text": "AUTH "}}, {"send": {"secretKeyRef": {"name": "redis", "key": "value"}}}, {"send": {"text": "\r\n"}},
        {"expect": {"regex": "^[-+]"}}, {"expect": {"text": "WRONGPASS", "invert": true}},
        {"send": {"text": "INFO replication\r\n"}}, {"expect": {"text": "role:"}}, {"expect": {"text": "role:slave", "invert": true}},
        {"connect": {}}, {"send": {"text": "PING\r\n"}}, {"expect": {"text": "-NOAUTH"}},
    ]);
    let port = serve(
        cluster,
        &checked("redis", &[first, second], json!({"tcp": {"steps": steps}})),
    );
    wait_down(cluster, "redis", first, "Secret redis does not exist");
    let api = cluster.api(0);
    api.apply(&secret("redis", "guideway.dev/health-check", "outdated"));
    api.apply(&secret("other", "Opaque", "guideway"));
    let send = json!([{"send": {"secretKeyRef": {"name": "other", "key": "value"}}}]);
    serve(cluster, &checked("opaque", &[first], json!({"tcp": {"steps": send}})));
    wait_down(cluster, "opaque", first, "must have the type guideway.dev/health-check");

    api.apply(&secret("redis", "guideway.dev/health-check", "guideway"));
    let wait_primary = |primary: SocketAddr, replica: SocketAddr| {
        healths::wait(cluster, &NODES, "redis", primary, "Up");
        healths::wait(cluster, &NODES, "redis", replica, "Down");
        for node in NODES {
            wait::until("writes succeed", || {
                (0..5).try_for_each(|_| redis::ask(cluster.listener(node, port), &["set", "a", "b"]).map(drop))
            });
        }
    };
    wait_primary(first, second);
    redis::ask(second, &["replicaof", "no", "one"]).expect("it is promoted");
    follow(first, second);
    wait_primary(second, first);
    wait_down(cluster, "redis", first, "expect step 4");
}

pub(crate) fn scripts_on_a_port_per_endpoint_and_a_new_replica(cluster: &Cluster) {
    let labels = [("primary", 0), ("replica", 1), ("unchecked", 2)];
    let servers = labels.map(|(label, number)| Endpoint::start(label, cluster.addresses().endpoint(number)));
    let addresses = servers.each_ref().map(Endpoint::address);
    let primary = Script::start(addresses[0].ip(), "HTTP/1.1 200 OK\r\n\nContent-Type: text/plain\r\n\n");
    let replica = Script::start(addresses[1].ip(), "HTTP/1.1 503 Replica\n");
    let own = [
        json!({"port": primary.address.port()}),
        json!({"port": replica.address.port()}),
        json!({"disabled": true}),
    ];
    // With this threshold, only `initialState` can keep the replica out.
    let active = json!({"type": "HTTP", "unhealthyThreshold": 100, "retryInterval": "2s"});
    let backend = |count: usize| {
        let mut backend = checked("db", &addresses[..count], active.clone());
        for (index, own) in own.iter().enumerate().take(count) {
            backend["spec"]["endpoints"][index]["healthCheck"] = own.clone();
        }
        backend
    };
    let port = serve(cluster, &backend(1));
    wait_answering(cluster, &NODES, port, &["primary"]);
    cluster.api(0).apply(&backend(3));
    let health = healths::of(cluster, 0, "db", addresses[1]).expect("it is checked");
    assert_eq!(health["status"]["takesSessions"], false, "{health}");
    wait_answering(cluster, &NODES, port, &["primary", "unchecked"]);
    replica.set("HTTP/1.0 200 OK\n\n");
    wait_answering(cluster, &NODES, port, &["primary", "replica", "unchecked"]);
}

pub(crate) fn postfix_accepts_the_proxy_header_of_probes(cluster: &Cluster) {
    let address = place(cluster, 0);
    let postfix = Postfix::start(address);
    for version in ["V1", "V2"] {
        let name = version.to_lowercase();
        let policy = json!({"proxyProtocol": {"version": version}});
        cluster
            .api(0)
            .apply(&manifest::backend_traffic_policy(&name, "TCPRoute", &name, policy));
        serve(cluster, &checked(&name, &[address], json!({"type": "SMTP"})));
        healths::wait(cluster, &[0], &name, address, "Up");
    }
    wait::until("Postfix logs a probe's address", || {
        let log = postfix.log();
        let is_probe = |line: &String| line.contains("disconnect from unknown[127.") && line.contains("quit=1");
        if log.iter().any(is_probe) {
            Ok(())
        } else {
            Err(log.join("\n"))
        }
    });
}
