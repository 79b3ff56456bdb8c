//! HTTP-01, on a free port, beside a TCP route or a redirect, and for a server's own ACME client.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpListener};

use guideway_chaos_tests::in_place::Node;
use guideway_chaos_tests::pebble::Pebble;
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Addresses, Endpoint, manifest, program, wait};
use rustix::process::Signal;
use serde_json::json;

use super::{certificate, issued_after, only_from, request_renewal, status_when};

#[test]
fn challenges_share_a_port_with_a_tcp_route() {
    let (addresses, folder) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let (own, elsewhere) = (addresses.endpoint(3), addresses.endpoint(2));
    let mut node = Node::init(folder.path(), own, &[], &[]);
    let (api, pebble) = (node.api(), Pebble::start(&addresses));
    let records = format!("update add web.example.test 1 A {own}\nupdate add slow.example.test 1 A {elsewhere}");
    pebble.named.update(&records);
    let web = certificate("web", "http", &["web.example.test"]);
    let issuer = pebble.issuer("http", &json!({"type": "HTTP-01", "port": pebble.http_port}));
    api.apply_all(&[Pebble::binding_secret(), issuer, web.clone()]);
    let first = issued_after(&api, &web, "");

    let (listener, allowed) = (SocketAddr::from((own, pebble.http_port)), addresses.client(0));
    let endpoint = Endpoint::start("red", addresses.endpoint(1));
    let gateway = manifest::gateway("web", &[("http", pebble.http_port)]);
    api.apply_together(&[
        manifest::backend("web", &[endpoint.address()]),
        manifest::tcp_route_to_backend("web", "web", "http", "web"),
        only_from("web", "http", allowed),
        gateway.clone(),
    ]);
    api.wait_condition(&gateway, "Programmed", "True");
    request_renewal(&api, &web);
    issued_after(&api, &web, &first);

    // Pebble is stopped in the middle of a validation, so that this challenge stays pending.
    let decoy = TcpListener::bind((elsewhere, pebble.http_port)).expect("a free port");
    decoy.set_nonblocking(true).expect("non-blocking");
    let slow = certificate("slow", "http", &["slow.example.test"]);
    api.apply(&slow);
    let _held = wait::until("Pebble validates", || decoy.accept().map_err(|error| error.to_string()));
    pebble.signal(Signal::STOP);
    let status = status_when(&api, &slow, "a challenge", |status| {
        status["order"]["challenges"].is_array()
    });
    let answer = status["order"]["challenges"][0]["keyAuthorization"]
        .as_str()
        .expect("text");
    let token = answer.split('.').next().expect("a token");
    let denied = addresses.client(1);
    assert!(fetch(listener, denied, token).ends_with(answer));
    assert_eq!(fetch(listener, denied, "unmanaged"), "");
    assert_eq!(
        fetch(listener, allowed, "unmanaged"),
        format!("red\n{}", request("unmanaged"))
    );
    // This client waits for the server to speak.
    assert_eq!(
        traffic::ask(listener, allowed).expect("an answer"),
        Answer::Label("red".to_owned())
    );

    node.upgrade();
    wait::until_equal("the new process answers", &true, || {
        fetch(listener, denied, token).ends_with(answer)
    });
    api.delete(&slow);
    wait::until_equal("the withdrawn challenge", &String::new(), || {
        fetch(listener, denied, token)
    });
    pebble.signal(Signal::CONT);
}

#[test]
fn challenges_share_a_port_with_a_redirect() {
    let (addresses, folder) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let own = addresses.endpoint(3);
    let node = Node::init(folder.path(), own, &[], &[]);
    let (api, pebble) = (node.api(), Pebble::start(&addresses));
    pebble.named.update(&format!("update add web.example.test 1 A {own}"));
    let service = json!({"metadata": {"name": "http"}, "spec": {"ports": [pebble.http_port], "redirectToHTTPS": true}});
    let created = api.send(
        "POST",
        "/apis/guideway.dev/v1alpha1/namespaces/default/exposedservices",
        &service,
    );
    assert!(
        created.as_ref().is_ok_and(|response| response.is_success()),
        "{created:?}"
    );
    let is_redirected =
        || fetch((own, pebble.http_port).into(), addresses.client(0), "unmanaged").starts_with("HTTP/1.1 308");
    wait::until_equal("the redirect", &true, is_redirected);

    let web = certificate("web", "http", &["web.example.test"]);
    let issuer = pebble.issuer("http", &json!({"type": "HTTP-01", "port": pebble.http_port}));
    api.apply_all(&[Pebble::binding_secret(), issuer, web.clone()]);
    issued_after(&api, &web, "");
    assert!(is_redirected());
}

#[test]
fn certbot_gets_a_first_certificate_from_behind_the_edge() {
    let (addresses, folder) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
    let (own, server) = (addresses.endpoint(3), addresses.endpoint(2));
    let node = Node::init(folder.path(), own, &[], &[]);
    let (api, pebble) = (node.api(), Pebble::start(&addresses));
    pebble.named.update(&format!("update add shop.example.test 1 A {own}"));
    let (http, ports) = (pebble.http_port, [pebble.http_port, pebble.tls_port]);
    let site = json!({
        "addresses": [own], "ports": ports, "httpPorts": [http], "hostnames": ["shop.example.test"], "endpoints": [server],
        "check": "https:/healthz",
    });
    let redirect = json!({"addresses": [own], "ports": [http], "redirectToHTTPS": true});
    let service = |name: &str, spec| {
        let metadata = json!({"name": name, "namespace": manifest::NAMESPACE});
        json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ExposedService", "metadata": metadata, "spec": spec})
    };
    let shop = service("shop", site);
    api.apply_all(&[service("http", redirect), shop.clone()]);
    // The server has no certificate yet, and so listens on neither port.
    wait::until_equal("the checks fail", &json!("Down"), || {
        api.read(&shop)["status"]["phase"].take()
    });
    let is_redirected = || fetch((own, http).into(), addresses.client(0), "other").starts_with("HTTP/1.1 308");
    wait::until_equal("another name is redirected", &true, is_redirected);

    let files = folder.path().join("certbot");
    let mut certbot = pebble.certbot(&files, "shop.example.test");
    certbot.args([
        "--standalone",
        "--http-01-address",
        &server.to_string(),
        "--http-01-port",
        &http.to_string(),
    ]);
    program::must(&mut certbot);
    assert!(files.join("live/shop.example.test/fullchain.pem").exists());
}

fn request(token: &str) -> String {
    format!("GET /.well-known/acme-challenge/{token} HTTP/1.1\r\nHost: slow.example.test\r\n\r\n")
}

/// Everything that the server sends; nothing if it refuses the client.
fn fetch(listener: SocketAddr, from: impl Into<IpAddr>, token: &str) -> String {
    let exchange = || -> std::io::Result<String> {
        let mut stream = traffic::connect_from(listener, SocketAddr::new(from.into(), 0))?;
        stream.set_read_timeout(Some(wait::DEADLINE))?;
        stream.write_all(request(token).as_bytes())?;
        let (mut reader, mut text) = (BufReader::new(&stream), String::new());
        reader.read_line(&mut text)?;
        // The echo server ends after its client. The responder may have closed already.
        stream.shutdown(std::net::Shutdown::Write).ok();
        reader.read_to_string(&mut text)?;
        Ok(text)
    };
    exchange().unwrap_or_default()
}
