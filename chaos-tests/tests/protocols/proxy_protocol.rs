//! Promise: the PROXY protocol, v1 and v2, carries a client's address from HAProxy through a listener to nginx and
//! HAProxy. A missing, untrusted or slow header closes only its own connection, with a reason.
//!
//! Needs HAProxy and nginx, as Debian packages them.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use guideway_chaos_tests::haproxy::HaProxy;
use guideway_chaos_tests::nginx::Nginx;
use guideway_chaos_tests::workload::traffic::connect_from;
use guideway_chaos_tests::{Cluster, manifest, namespace, wait};
use serde_json::{Value, json};

/// HAProxy's server options for v1 and v2.
const VERSIONS: [&str; 2] = ["send-proxy", "send-proxy-v2"];
/// Connections that begin a header and never end it.
const SLOW: usize = 100;

/// A listener and its endpoint.
struct Route {
    name: &'static str,
    port: u16,
    endpoint: SocketAddr,
}

pub(crate) fn client_address_survives_two_proxies(cluster: &Cluster) {
    let place = |number| {
        let address = cluster.addresses().endpoint(number);
        let port = cluster.addresses().free_port();
        SocketAddr::from((address, port))
    };
    let [to_nginx, to_haproxy] = ["to-nginx", "to-haproxy"].map(|name| Route {
        name,
        port: cluster.free_port(),
        endpoint: place(if name == "to-nginx" { 0 } else { 1 }),
    });
    let _nginx = Nginx::echoing_proxy_source(to_nginx.endpoint);
    let behind = format!(
        "frontend behind\n  bind {} accept-proxy\n  mode http\n  http-request return status 200 content-type text/plain \
         lf-string \"%[src]:%[src_port] %[fc_pp_unique_id]\\n\"\n",
        to_haproxy.endpoint
    );
    let _behind = HaProxy::start(&behind, to_haproxy.endpoint);
    let source = cluster.addresses().endpoint(10);
    configure(cluster, &[&to_nginx, &to_haproxy], source);

    for index in 0..cluster.size() {
        let mut sections = String::new();
        let mut frontends = Vec::new();
        for (number, version) in VERSIONS.iter().enumerate() {
            for line in [&to_nginx, &to_haproxy] {
                let frontend = SocketAddr::from((source, cluster.addresses().free_port()));
                let listener = cluster.listener(index, line.port);
                sections += &format!(
                    "listen {}-{number}\n  mode tcp\n  bind {frontend}\n  server node {listener} {version} source {source}\n",
                    line.name
                );
                frontends.push((frontend, line.name));
            }
        }
        let _front = HaProxy::start(&sections, frontends[0].0);
        for (frontend, name) in frontends {
            let mut client = open(frontend, cluster.addresses().client(1));
            let own = client.local_addr().expect("an address").to_string();
            let answer = ask(&mut client).expect("an answer");
            let mut words = answer.split_whitespace();
            assert_eq!(
                words.next(),
                Some(own.as_str()),
                "{name} through node {index}: {answer:?}"
            );
            let session = session_of(cluster, &own);
            let peer = session["spec"]["peer"].as_str().unwrap_or_default();
            assert!(peer.starts_with(&format!("{source}:")), "{session}");
            if name == "to-haproxy" {
                assert_eq!(
                    words.next(),
                    session["metadata"]["name"].as_str(),
                    "the name of the session"
                );
            }
        }
    }
    refusals(cluster, &to_nginx);
}

/// Invalid and slow headers are rejected with their reasons, while other clients are served.
fn refusals(cluster: &Cluster, line: &Route) {
    let listener = cluster.listener(0, line.port);
    let trusted = cluster.addresses().client(5);
    let cases: [(&str, Ipv4Addr, &[u8]); 4] = [
        ("proxy_untrusted", cluster.addresses().client(6), b"PROXY UNKNOWN\r\n"),
        ("proxy_missing", trusted, b"GET / HTTP/1.1\r\n\r\n"),
        (
            "proxy_tls_instead",
            trusted,
            b"\x16\x03\x01\x00\x05\x01\x00\x00\x01\x00",
        ),
        ("bad_proxy_header", trusted, b"PROXY TCP4 1.2.3.4\r\n"),
    ];
    for (reason, from, bytes) in cases {
        let mut client = open(listener, from);
        client.write_all(bytes).ok();
        assert!(ended(&mut client), "{reason}");
        wait_closed(cluster, reason, 1.0);
    }
    let good = |client: Ipv4Addr| -> io::Result<String> {
        let mut stream = open(listener, client);
        stream.write_all(b"PROXY TCP4 192.0.2.7 192.0.2.8 4711 443\r\n")?;
        ask(&mut stream)
    };
    let mut slow: Vec<TcpStream> = (0..SLOW).map(|_| open(listener, trusted)).collect();
    for (number, client) in slow.iter_mut().enumerate() {
        let beginning = if number % 2 == 0 { "PROXY TCP4 192." } else { "P" };
        client
            .write_all(beginning.as_bytes())
            .expect("the send buffer has room");
    }
    // The timeout covers the whole header, so sending a byte at a time does not extend it.
    let mut dripping = open(listener, trusted);
    let mut dripped = 0;
    wait::until("the header that comes byte by byte to be given up", || {
        match good(trusted) {
            Ok(answer) if answer == "192.0.2.7:4711" => {}
            other => panic!("another client is not served: {other:?}"),
        }
        let byte = b"PROXY UNKNOWN "[dripped.min(13)];
        dripped += 1;
        match dripping.write_all(&[byte]) {
            Ok(()) => Err(format!("{dripped} bytes taken")),
            Err(_) => Ok(()),
        }
    });
    for client in &mut slow {
        assert!(ended(client), "a slow header");
    }
    #[expect(clippy::cast_precision_loss, reason = "a small number")]
    wait_closed(cluster, "proxy_timeout", SLOW as f64 + 1.0);
}

fn configure(cluster: &Cluster, lines: &[&Route], source: Ipv4Addr) {
    let api = cluster.api(0);
    let listeners: Vec<Value> = lines
        .iter()
        .map(|line| json!({"name": line.name, "protocol": "TCP", "port": line.port}))
        .collect();
    let gateway = manifest::gateway_with("edge", listeners.into());
    api.apply(&gateway);
    let trusted = cluster.addresses().client(5);
    api.apply(&json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "ClientTrafficPolicy",
        "metadata": {"name": "behind-haproxy", "namespace": namespace::current()},
        "spec": {
            "targetRefs": [{"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "edge"}],
            "proxyProtocol": {"trustedCIDRs": [source.to_string(), format!("{trusted}/32")], "timeout": "1s"},
        },
    }));
    for (line, version) in lines.iter().zip(["V1", "V2"]) {
        api.apply(&manifest::backend(line.name, &[line.endpoint]));
        let route = manifest::tcp_route_to_backend(line.name, "edge", line.name, line.name);
        api.apply(&route);
        let policy = json!({"proxyProtocol": {"version": version}});
        api.apply(&manifest::backend_traffic_policy(
            line.name, "TCPRoute", line.name, policy,
        ));
        api.wait_parent_condition(&route, "Accepted", "True", "Accepted");
    }
    api.wait_condition(&gateway, "Programmed", "True");
}

fn open(address: SocketAddr, from: Ipv4Addr) -> TcpStream {
    wait::until(&format!("a connection to {address}"), || {
        let stream = connect_from(address, SocketAddr::from((from, 0))).map_err(|error| error.to_string())?;
        let timeout = Some(Duration::from_secs(30));
        stream.set_read_timeout(timeout).map_err(|error| error.to_string())?;
        Ok(stream)
    })
}

/// Sends a keep-alive GET, and returns the body.
fn ask(stream: &mut TcpStream) -> io::Result<String> {
    stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")?;
    let mut page = Vec::new();
    let mut chunk = [0; 4096];
    while !page.ends_with(b"\n") || !page.windows(4).any(|end| end == b"\r\n\r\n") || page.ends_with(b"\r\n\r\n") {
        match stream.read(&mut chunk)? {
            0 => break,
            length => page.extend_from_slice(&chunk[..length]),
        }
    }
    let page = String::from_utf8_lossy(&page).into_owned();
    let body = page.split_once("\r\n\r\n").map(|(_, body)| body.trim().to_owned());
    body.ok_or_else(|| io::Error::other(page))
}

/// Whether the connection closes without more data.
fn ended(stream: &mut TcpStream) -> bool {
    let mut rest = Vec::new();
    match stream.read_to_end(&mut rest) {
        Ok(_) => rest.is_empty(),
        Err(error) => error.kind() == io::ErrorKind::ConnectionReset,
    }
}

fn wait_closed(cluster: &Cluster, reason: &str, count: f64) {
    let labels = [("reason", reason)];
    let metric = "guideway_dataplane_sessions_closed_total";
    cluster.wait_sample(&[0], metric, &labels, |found| found >= count);
}

/// A client's Session object.
fn session_of(cluster: &Cluster, client: &str) -> Value {
    wait::until(&format!("the session of {client}"), || {
        let path = "/apis/guideway.dev/v1alpha1/sessions";
        let sessions = cluster.api(0).list(path, 500)?;
        let found = sessions.into_iter().find(|session| session["spec"]["client"] == client);
        found.ok_or_else(|| "it is not listed".to_owned())
    })
}
