//! Routing by the `Host` of the first request, and the redirect that takes the other names.

use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use guideway_plan::plan::{ClientSettings, GuardSettings, TlsHandling, TlsListener};
use serde_json::{Value, json};

use crate::bed::endpoint::Endpoint;
use crate::bed::tls::{TlsTestBed, listener, route};
use crate::bed::watched::logged;
use crate::bed::{DRIVERS, End, TIMEOUT, config, eventually, pattern, read_exactly, read_to_end};

fn site(name: &str, endpoint: &Endpoint) -> TlsListener {
    listener(name, TlsHandling::PlainHttp, &[route(name, &[endpoint.share()], None)])
}

fn redirect(guard: GuardSettings, handshake_timeout: Duration) -> TlsListener {
    let settings = ClientSettings {
        redirects_to_https: true,
        handshake_timeout: Some(handshake_timeout),
        guard,
        ..ClientSettings::default()
    };
    TlsListener {
        settings: Arc::new(settings),
        ..listener("", TlsHandling::PlainHttp, &[])
    }
}

fn head(host: &str) -> String {
    format!("POST /a?b HTTP/1.1\r\nHost: {host}\r\n\r\n")
}

/// The status line of the response, or nothing.
fn status_of(mut client: &TcpStream, request: &[u8]) -> String {
    client.write_all(request).ok();
    let response = String::from_utf8(read_to_end(client).0).expect("text");
    response.lines().next().unwrap_or_default().to_owned()
}

#[test]
fn the_first_request_selects_the_site_and_all_bytes_pass_unchanged() {
    for driver in DRIVERS {
        let [(exact, of_exact), (wild, of_wild)] = [(); 2].map(|()| Endpoint::handing_over());
        let listeners = [
            site("a.wild.test", &exact),
            site("*.wild.test", &wild),
            redirect(GuardSettings::default(), TIMEOUT),
        ];
        let bed = TlsTestBed::start(config(driver), &listeners);
        for (host, connections, piece) in [("A.wild.test:80", &of_exact, 1), ("b.wild.test", &of_wild, usize::MAX)] {
            let (mut client, rest) = (
                bed.dial(),
                [head("other.test").into_bytes(), pattern(1, 10_000)].concat(),
            );
            for bytes in head(host).as_bytes().chunks(piece) {
                client.write_all(bytes).expect("write");
            }
            client.write_all(&rest).expect("write");
            client.shutdown(Shutdown::Write).expect("shutdown");
            let mut server = connections.next();
            assert_eq!(
                read_to_end(&server),
                ([head(host).into_bytes(), rest].concat(), End::Fin)
            );
            server.write_all(b"done").expect("write");
            assert_eq!(read_exactly(&client, 4), b"done");
        }
        assert_eq!(
            status_of(&bed.dial(), head("other.test").as_bytes()),
            "HTTP/1.1 308 Permanent Redirect"
        );
        bed.bed.wait_sessions(0);
    }
}

#[test]
fn a_client_that_writes_its_body_first_gets_the_redirect() {
    for driver in DRIVERS {
        let bed = TlsTestBed::start(config(driver), &[redirect(GuardSettings::default(), TIMEOUT)]);
        let mut client = bed.dial();
        client
            .write_all(&[head("a.test").into_bytes(), pattern(1, 16 << 20)].concat())
            .expect("the body is taken");
        let (response, end) = read_to_end(&client);
        assert!(String::from_utf8_lossy(&response).contains("\r\nlocation: https://a.test/a?b\r\n"));
        assert_eq!(end, End::Fin);
    }
}

#[test]
fn a_redirected_client_counts_against_its_limit_until_it_closes() {
    let guard = GuardSettings {
        connections_per_client: Some(2),
        ..GuardSettings::default()
    };
    for (driver, is_shared) in DRIVERS.into_iter().flat_map(|driver| [(driver, false), (driver, true)]) {
        let endpoint = Endpoint::echo();
        let listeners = [site("shop.test", &endpoint), redirect(guard.clone(), TIMEOUT)];
        let bed = TlsTestBed::start(config(driver), &listeners[usize::from(!is_shared)..]);
        let is_redirected = |client: &TcpStream| status_of(client, head("a.test").as_bytes()).contains("308");
        let held = [bed.dial(), bed.dial()];
        assert!(held.iter().all(is_redirected));
        assert!(!is_redirected(&bed.dial()));
        drop(held);
        bed.bed.wait_sessions(0);
        assert!(is_redirected(&bed.dial()));
    }
}

#[test]
fn the_log_has_what_became_of_each_request() {
    let endpoint = Endpoint::echo();
    let (config, log) = logged(DRIVERS[0], |_| ());
    let bed = TlsTestBed::start(
        config.clone(),
        &[
            site("shop.test", &endpoint),
            redirect(GuardSettings::default(), TIMEOUT),
        ],
    );
    let last_line = |count: usize| {
        eventually("an access log line", || {
            let text = std::fs::read_to_string(log.path()).expect("log");
            let line = text
                .split_inclusive('\n')
                .nth(count)
                .filter(|line| line.ends_with('\n'))
                .ok_or("none")?;
            let line: Value = serde_json::from_str(line).expect("JSON");
            Ok::<_, &str>(json!([line["reason"], line["sni"], line["tls_version"]]))
        })
    };
    let long = format!(
        "GET / HTTP/1.1\r\nHost: a.test\r\nCookie: {}\r\n\r\n",
        "a".repeat(100_000)
    );
    let cases = [
        (head("a.test"), "308", json!(["redirected", "a.test", null])),
        (
            head("a.test\r\nHost: shop.test"),
            "400",
            json!(["bad_request", null, null]),
        ),
        (
            "GET / HTTP/1.0\r\n\r\n".to_owned(),
            "400",
            json!(["bad_request", null, null]),
        ),
        (long, "400", json!(["bad_request", null, null])),
    ];
    for (count, (request, status, line)) in cases.into_iter().enumerate() {
        assert!(status_of(&bed.dial(), request.as_bytes()).contains(status));
        assert_eq!(last_line(count), line);
    }
    let mut client = bed.dial();
    client.write_all(head("shop.test").as_bytes()).expect("write");
    read_exactly(&client, head("shop.test").len());
    drop(client);
    assert_eq!(last_line(4), json!(["client_fin", "shop.test", null]));

    let impatient = TlsTestBed::start(config, &[redirect(GuardSettings::default(), Duration::from_millis(50))]);
    assert_eq!(status_of(&impatient.dial(), b"GET / HT"), "");
    assert_eq!(last_line(5), json!(["hello_timeout", null, null]));
}
