//! Objects that are applied in Kubernetes carry traffic, and it follows the pods.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use guideway_chaos_tests::api::condition_of;
use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::kubernetes::{Site, connect, service, source, unused_port};
use guideway_chaos_tests::named::{Named, dig};
use guideway_chaos_tests::postgres::Postgres;
use guideway_chaos_tests::tls_server::{TlsServer, page, subject};
use guideway_chaos_tests::wait::{self, StopOnDrop};
use guideway_chaos_tests::workload::traffic::{Answer, Session, ask};
use guideway_chaos_tests::{Endpoint, manifest};
use serde_json::{Value, json};

use super::{NODES, wait_reason, wait_status};

fn route(kind: &str, name: &str, listener: &str) -> Value {
    let mut route = manifest::tcp_route(name, "edge", listener, &[(name, 80, 1)]);
    route["kind"] = json!(kind);
    if kind == "TLSRoute" {
        route["spec"]["hostnames"] = json!([format!("{name}.example.test")]);
    }
    route
}

#[test]
fn postgres_dns_and_two_tls_services_on_one_port() {
    let site = Site::connected();
    let (cluster, kubernetes) = (&site.cluster, &site.kubernetes);
    let [sql, dns, tls] = [(); 3].map(|()| unused_port());
    let (postgres, named) = (
        Postgres::start(site.address(10)),
        Named::start_on("pod", site.address(11)),
    );
    let [a, b] = ["a.example.test", "b.example.test"].map(|name| Certificate::make(cluster.directory(), name));
    let (passthrough, plain) = (
        TlsServer::start(site.address(12), 8443, &a),
        Endpoint::start("b", site.address(13)),
    );
    let mut terminating = manifest::terminating_listener("b", tls, "b");
    terminating["hostname"] = json!("b.example.test");
    let listeners = json!([
        {"name": "db", "protocol": "TCP", "port": sql},
        {"name": "dns", "protocol": "UDP", "port": dns},
        {"name": "a", "protocol": "TLS", "port": tls, "hostname": "a.example.test", "tls": {"mode": "Passthrough"}},
        terminating,
    ]);
    let gateway = manifest::gateway_with("edge", listeners);
    kubernetes
        .api
        .apply_all(&[b.secret("b"), a.secret("unreferenced"), gateway.clone()]);
    for (kind, name, address, protocol) in [
        ("TCPRoute", "db", postgres.address(), "TCP"),
        ("UDPRoute", "dns", named.address(), "UDP"),
        ("TLSRoute", "a", passthrough.address(), "TCP"),
        ("TLSRoute", "b", plain.address(), "TCP"),
    ] {
        kubernetes.pod(name, name, address, protocol);
        let route = route(kind, name, name);
        kubernetes.api.apply_all(&[service(name, protocol), route.clone()]);
        kubernetes
            .api
            .wait_parent_condition(&route, "ResolvedRefs", "True", "ResolvedRefs");
    }
    kubernetes.api.wait_condition(&gateway, "Programmed", "True");
    let addresses = kubernetes.api.read(&gateway)["status"]["addresses"].to_string();
    assert!(addresses.contains(&cluster.node(0).address.to_string()), "{addresses}");
    for node in NODES {
        wait::until("PostgreSQL answers", || {
            postgres.psql(cluster.listener(node, sql), "select 1")
        });
        wait::until("BIND answers", || {
            dig(
                cluster.listener(node, dns),
                &["who.example.test", "TXT", "+time=1", "+tries=1"],
            )
        });
        for name in ["a.example.test", "b.example.test"] {
            let found = wait::until(name, || subject(cluster.listener(node, tls), &["-servername", name]));
            assert_eq!(found, format!("CN={name}"));
        }
    }
    wait_status(&cluster.api(0), &b.secret("b"), 200);
    wait_status(&cluster.api(0), &a.secret("unreferenced"), 404);

    backend_policies_apply(&site, passthrough.address(), &a, &b);

    kubernetes.api.apply(&a.secret("b"));
    wait::until("the new certificate is served", || {
        let found = subject(cluster.listener(0, tls), &["-servername", "b.example.test"])?;
        if found == "CN=a.example.test" {
            Ok(())
        } else {
            Err(found)
        }
    });
    kubernetes.api.delete(&gateway);
    wait_status(&cluster.api(0), &b.secret("b"), 404);
}

/// `server` speaks TLS with the certificate `own`.
fn backend_policies_apply(site: &Site, server: SocketAddr, own: &Certificate, other: &Certificate) {
    let (remote, port) = (&site.kubernetes.api, unused_port());
    let listener = site.cluster.listener(0, port);
    let tls = manifest::backend_tls_policy("secure", "a.example.test", "ca");
    let timeout = json!({"timeout": {"tcp": {"idleTimeout": "1s"}}});
    let traffic = manifest::backend_traffic_policy("secure", "TCPRoute", "secure", timeout);
    site.kubernetes.pod("secure", "secure", server, "TCP");
    remote.apply_all(&[
        manifest::gateway("secure", &[("main", port)]),
        manifest::tcp_route("secure", "secure", "main", &[("secure", 80, 1)]),
        service("secure", "TCP"),
        own.ca_config_map("ca"),
        tls.clone(),
    ]);
    wait::until("a plaintext request reaches the TLS server", || page(listener, ""));
    remote.apply(&traffic);
    for policy in [&tls, &traffic] {
        wait::until("the policy is accepted in Kubernetes", || {
            let status = remote.read(policy)["status"].take();
            let accepted = condition_of(&status["ancestors"][0]["conditions"], "Accepted", &json!(1));
            accepted
                .filter(|found| found.status == "True")
                .ok_or(status.to_string())
        });
    }
    wait::until("an idle connection is closed", || {
        let mut idle = TcpStream::connect(listener).map_err(|error| error.to_string())?;
        idle.set_read_timeout(Some(Duration::from_secs(3))).expect("a timeout");
        let read = idle.read(&mut [0]);
        let labels = [("gateway", "secure"), ("reason", "idle_timeout")];
        let closed = site
            .cluster
            .sample(&[0], "guideway_dataplane_sessions_closed_total", &labels);
        (closed > 0.0).then_some(()).ok_or(format!("{read:?}"))
    });
    remote.apply(&other.ca_config_map("ca"));
    wait::until("the server is no longer trusted", || {
        page(listener, "").map_or(Ok(()), Err)
    });
}

#[test]
fn a_rollout_fails_no_connection_and_then_nothing_is_written() {
    let site = Site::connected();
    let (cluster, client) = (&site.cluster, site.cluster.addresses().client(0));
    let mut pods = vec![site.app_pod("pod-0", 10)];
    let (port, _) = site.expose_app();
    site.wait_only(&NODES, port, "pod-0");
    let (mut sessions, stop) = (Vec::new(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        for listener in NODES.map(|node| cluster.listener(node, port)) {
            let stop = &stop;
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let answer = ask(listener, client);
                    assert!(matches!(answer, Ok(Answer::Label(_))), "{listener}: {answer:?}");
                    wait::pause();
                }
            });
        }
        for number in 1..=3 {
            sessions.extend(NODES.map(|node| Session::open(cluster.listener(node, port), client).expect("a session")));
            let (name, old) = (format!("pod-{number}"), pods[pods.len() - 1].1.clone());
            pods.push(site.app_pod(&name, 10 + number));
            site.kubernetes.api.delete(&old);
            site.wait_only(&NODES, port, &name);
        }
    });
    // The last pod gets no new session either, although none replaces it.
    sessions.push(Session::open(cluster.listener(0, port), client).expect("a session"));
    site.kubernetes.api.delete(&pods[3].1);
    cluster.wait_traffic(&NODES, port, "a refusal", |answer| !matches!(answer, Answer::Label(_)));
    for mut session in sessions {
        session
            .echo("still open")
            .expect("a terminating pod keeps its sessions");
    }

    let count = |verb: &str| cluster.sample(&NODES, "guideway_kubernetes_requests_total", &[("verb", verb)]);
    let writes = || {
        (
            count("patch"),
            cluster.sample(&NODES, "guideway_kubernetes_commits_total", &[]),
        )
    };
    wait::until("a whole probe interval without a write", || {
        let (before, probes) = (writes(), count("probe"));
        wait::until("two probes", || {
            (count("probe") >= probes + 2.0).then_some(()).ok_or(site.describe(0))
        });
        assert!(before.0 > 0.0 && before.1 > 0.0, "writes are counted: {before:?}");
        (writes() == before)
            .then_some(())
            .ok_or(format!("{before:?}, then {:?}", writes()))
    });
}

#[test]
fn a_load_balancer_service_follows_the_health_check_node_port() {
    let site = Site::start();
    let (kubernetes, api) = (&site.kubernetes, site.cluster.api(0));
    let mode = ["--endpoints", "node-port"];
    connect(&site.cluster, "east", &kubernetes.service_account(), &mode).expect("the source is created");
    let message = wait_reason(&api, &source("east"), "Authorized", "Forbidden");
    assert!(message.contains("nodes"), "{message}");
    kubernetes
        .apply_manifest(&mode)
        .expect("Kubernetes accepts the manifest");

    let (address, node) = (site.address(100), site.address(20));
    api.apply(&manifest::address_pool(
        "public",
        &[address.to_string()],
        json!({"announce": "None"}),
    ));
    let mut balancer = service("app", "TCP");
    balancer["spec"]["type"] = json!("LoadBalancer");
    let mut classless = balancer.clone();
    classless["metadata"]["name"] = json!("classless");
    classless["spec"]["ports"][0]["nodePort"] = json!(30_090);
    balancer["spec"]["loadBalancerClass"] = json!("guideway.dev/load-balancer");
    balancer["spec"]["externalTrafficPolicy"] = json!("Local");
    balancer["spec"]["healthCheckNodePort"] = json!(30_081);
    balancer["spec"]["ports"][0]["nodePort"] = json!(30_080);
    kubernetes.api.apply_all(&[classless.clone(), balancer.clone()]);

    // Each node has a pod, and a process in place of kube-proxy on both node ports.
    kubernetes.node("one", &node.to_string());
    let other = site.address(21);
    kubernetes.node("two", &other.to_string());
    let _node_ports = [("one", node), ("two", other)].map(|(name, ip)| Endpoint::start_at(name, (ip, 30_080).into()));
    let [one, two] = [node, other].map(|ip| health_server(ip, 30_081));
    let mut pod = kubernetes.pod("first", "app", SocketAddr::from(([10, 244, 0, 1], 80)), "TCP");
    pod["metadata"]["name"] = json!("second");
    pod["spec"]["nodeName"] = json!("two");
    kubernetes.api.apply(&pod);
    let ready = json!([{"type": "Ready", "status": "True"}]);
    kubernetes.patch_status(
        &pod,
        &json!({"phase": "Running", "podIP": "10.244.0.2", "conditions": ready}),
    );

    wait::until("the Service has its address", || {
        let status = kubernetes.api.read(&balancer)["status"].take();
        (status["loadBalancer"]["ingress"][0]["ip"] == json!(address))
            .then_some(())
            .ok_or(status.to_string())
    });
    for (healthy, unhealthy, label) in [(&one, &two, "one"), (&two, &one, "two")] {
        healthy.store(true, Ordering::Relaxed);
        unhealthy.store(false, Ordering::Relaxed);
        wait::until(&format!("only node {label} gets connections"), || {
            (0..30).try_for_each(|_| match ask((address, 80).into(), node) {
                Ok(Answer::Label(found)) if found == label => Ok(()),
                answer => Err(format!("{answer:?}; {}", site.describe(0))),
            })
        });
    }
    wait_status(&api, &classless, 404);
}

/// Answers 200 while the flag is set, and 503 otherwise.
fn health_server(address: Ipv4Addr, port: u16) -> Arc<AtomicBool> {
    let listener = TcpListener::bind((address, port)).expect("the port is unused");
    let is_healthy = Arc::new(AtomicBool::new(true));
    let flag = Arc::clone(&is_healthy);
    std::thread::spawn(move || {
        while let Ok((mut stream, _)) = listener.accept() {
            let mut request = [0; 1024];
            let length = stream.read(&mut request).unwrap_or(0);
            let is_ok = request[..length].starts_with(b"GET /healthz ") && flag.load(Ordering::Relaxed);
            let status = if is_ok { "200 OK" } else { "503 Service Unavailable" };
            stream
                .write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").as_bytes())
                .ok();
        }
    });
    is_healthy
}
