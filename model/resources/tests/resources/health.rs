//! `healthCheck` of a Backend and a BackendTrafficPolicy.

use guideway_resources::probe::{Check, DnsProbe, Exchange, HttpProbe, Probe, TlsProbe, Trust};
use guideway_resources::{Kind, Object};

use crate::{accept, reject};

fn backend(check: &str) -> String {
    format!("spec: {{endpoints: [{{ip: 10.0.0.1, port: 80}}], healthCheck: {{{check}}}}}")
}

fn check(active: &str) -> Check {
    let Object::Backend(backend) = accept(Kind::Backend, &backend(&format!("active: {{{active}}}"))) else {
        panic!("a Backend")
    };
    let health = backend.spec.health_check.as_ref().expect("a health check");
    health.active.as_ref().expect("an active one").settings()
}

fn step(send: &[u8], expect: &[&[u8]]) -> Exchange {
    Exchange {
        send: send.to_vec(),
        expect: expect.iter().map(|bytes| bytes.to_vec()).collect(),
    }
}

fn tls(server_name: Option<&str>, trust: Trust) -> Probe {
    let server_name = server_name.map(str::to_owned);
    Probe::Tls(TlsProbe { server_name, trust })
}

#[test]
fn default_check_is_tcp_every_500ms() {
    let expected = Check {
        interval_ms: 500,
        timeout_ms: 500,
        unhealthy_threshold: 3,
        healthy_threshold: 2,
        address: None,
        port: None,
        proxy: None,
        options: Default::default(),
        probe: Probe::Tcp(Vec::new()),
    };
    assert_eq!(check(""), expected);
    let all = check(
        "type: TCP, interval: 2s, timeout: 100ms, unhealthyThreshold: 5, healthyThreshold: 1,
         overrides: {port: 8008, ip: 10.0.0.9}",
    );
    let expected = Check {
        interval_ms: 2000,
        timeout_ms: 100,
        unhealthy_threshold: 5,
        healthy_threshold: 1,
        address: Some("10.0.0.9".parse().expect("an address")),
        port: Some(8008),
        ..expected
    };
    assert_eq!(all, expected);
    assert_eq!(
        check("interval: 2s").timeout_ms,
        2000,
        "the timeout follows the interval"
    );
}

#[test]
fn each_type_has_its_probe() {
    let http = HttpProbe {
        method: "GET".to_owned(),
        path: "/primary".to_owned(),
        hostname: None,
        statuses: vec![200, 204],
        body: b"ok".to_vec(),
        ..HttpProbe::default()
    };
    for (active, expected) in [
        (
            "type: TCP, tcp: {send: {text: hi}, receive: {type: Binary, binary: aGk=}}",
            Probe::Tcp(vec![step(b"hi", &[b"hi"])]),
        ),
        (
            "type: HTTP, http: {path: /primary, expectedStatuses: [204, 200], expectedResponse: {text: ok}}",
            Probe::Http(http),
        ),
        ("type: UDP, udp: {send: {text: ping}}", Probe::Udp(step(b"ping", &[]))),
        (
            "type: DNS, dns: {name: zone.test}",
            Probe::Dns(DnsProbe {
                name: "zone.test".to_owned(),
            }),
        ),
        (
            "type: PostgreSQL",
            Probe::Tcp(vec![step(
                b"\0\0\0\x29\0\x03\0\0user\0guideway\0database\0postgres\0\0",
                &[b"R\0\0\0", b"\0C28", b"\0C3D000", b"\0C08P01"],
            )]),
        ),
        (
            "type: Redis",
            Probe::Tcp(vec![step(b"PING\r\n", &[b"+PONG", b"-NOAUTH", b"-NOPERM"])]),
        ),
        (
            "type: MQTT",
            Probe::Tcp(vec![step(
                b"\x10\x0c\0\x04MQTT\x04\x02\0\x3c\0\0",
                &[
                    b"\x20\x02\0\0",
                    b"\x20\x02\0\x01",
                    b"\x20\x02\0\x02",
                    b"\x20\x02\0\x04",
                    b"\x20\x02\0\x05",
                ],
            )]),
        ),
        (
            "type: SMTP",
            Probe::Tcp(vec![step(b"", &[b"220 "]), step(b"QUIT\r\n", &[b"221 "])]),
        ),
        ("type: MySQL", Probe::MySql),
        ("type: TLS", tls(None, Trust::Anyone)),
        (
            "type: TLS, tls: {hostname: shop.test, wellKnownCACertificates: System}",
            tls(Some("shop.test"), Trust::System),
        ),
    ] {
        assert_eq!(check(active).probe, expected, "{active}");
    }
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table of cases")]
fn invalid_checks_report_the_field() {
    let active = "spec.healthCheck.active";
    for (fields, field, message) in [
        (
            "active: {type: LDAP}",
            "active.type",
            "\"LDAP\": must be one of TCP, HTTP",
        ),
        (
            "active: {interval: 1ms}",
            "active.interval",
            "must be between 20ms and 1h",
        ),
        ("active: {timeout: 2h}", "active.timeout", "must be between 20ms and 1h"),
        (
            "active: {unhealthyThreshold: 0}",
            "active.unhealthyThreshold",
            "0: must be between 1 and 100",
        ),
        (
            "active: {http: {}}",
            "active.http",
            "must only be set with type HTTP, the type is TCP",
        ),
        (
            "active: {type: Redis, tcp: {}}",
            "active.tcp",
            "must only be set with type TCP",
        ),
        ("active: {type: UDP}", "active.udp.send", "must be set with type UDP"),
        (
            "active: {overrides: {ip: 224.0.0.1}}",
            "active.overrides.ip",
            "multicast",
        ),
        (
            "active: {overrides: {port: 0}}",
            "active.overrides.port",
            "0: must be between 1 and",
        ),
        (
            "active: {type: HTTP, http: {path: primary}}",
            "active.http.path",
            "must begin with '/'",
        ),
        (
            "active: {type: HTTP, http: {path: \"/a b\"}}",
            "active.http.path",
            "visible ASCII characters only",
        ),
        (
            "active: {type: HTTP, http: {method: \"GET /\"}}",
            "active.http.method",
            "must be capital letters",
        ),
        (
            "active: {type: HTTP, http: {hostname: \"a\\r\\nb\"}}",
            "active.http.hostname",
            "visible ASCII characters only",
        ),
        (
            "active: {tcp: {send: {type: Binary}}}",
            "active.tcp.send.binary",
            "must be set with type Binary",
        ),
        (
            "active: {tcp: {receive: {text: a, binary: aGk=}}}",
            "active.tcp.receive.binary",
            "must not be set with type Text",
        ),
        (
            "active: {type: TLS, tls: {caCertificates: none}}",
            "active.tls.caCertificates",
            "has no PEM block BEGIN CERTIFICATE",
        ),
        (
            "active: {type: TLS, tls: {wellKnownCACertificates: Mozilla}}",
            "active.tls.wellKnownCACertificates",
            "must be System",
        ),
        (
            "passive: {consecutiveLocalOriginFailures: 0}",
            "passive.consecutiveLocalOriginFailures",
            "0: must be between 1 and",
        ),
        (
            "passive: {baseEjectionTime: 60s, maxEjectionTime: 30s}",
            "passive.maxEjectionTime",
            "must not be shorter than baseEjectionTime",
        ),
        (
            "active: {type: MySQL, tls: {}}",
            "active.tls",
            "must only be set with type TLS, TCP, HTTP",
        ),
        (
            "active: {type: DNS, proxyProtocol: V1}",
            "active.proxyProtocol",
            "only V2 supports datagrams",
        ),
        (
            "active: {retryInterval: 1ms}",
            "active.retryInterval",
            "must be between 20ms and 1h",
        ),
        (
            "active: {tcp: {steps: [{}]}}",
            "active.tcp.steps[0]",
            "exactly one of connect, send, expect",
        ),
        (
            "active: {tcp: {steps: [{expect: {regex: '('}}]}}",
            "active.tcp.steps[0].expect.regex",
            "must be a regular expression",
        ),
        (
            "active: {tcp: {send: {text: a}, steps: [{connect: {}}]}}",
            "active.tcp.steps",
            "together with send or receive",
        ),
        (
            "active: {type: HTTP, http: {headers: [{name: host, value: a}]}}",
            "active.http.headers[0].name",
            "use http.hostname",
        ),
        (
            "active: {type: HTTP, http: {headers: [{name: A, value: \"a\\nb\"}]}}",
            "active.http.headers[0].value",
            "no line breaks",
        ),
        (
            "active: {type: HTTP, http: {expectedStatusRanges: [{min: 300, max: 200}]}}",
            "active.http.expectedStatusRanges[0].max",
            "less than min",
        ),
        (
            "active: {type: HTTP, http: {expectedMD5: abc}}",
            "active.http.expectedMD5",
            "32 hexadecimal",
        ),
        ("agent: {port: 1, ip: 224.0.0.1}", "agent.ip", "multicast"),
        ("panicThreshold: 101", "panicThreshold", "101: must be"),
        (
            "slowStart: {window: 10ms}",
            "slowStart.window",
            "must be between 1s and 1h",
        ),
        (
            "sessionsOnDown: Drain",
            "sessionsOnDown",
            "\"Drain\": must be one of Keep, Close",
        ),
    ] {
        let field = format!("spec.healthCheck.{field}");
        reject(Kind::Backend, &backend(fields), &[(&field, message)]);
    }
    let policy = "spec: {targetRefs: [{group: '', kind: Service, name: db}],
                         healthCheck: {active: {interval: 0s}}}";
    let field = format!("{active}.interval");
    reject(
        Kind::BackendTrafficPolicy,
        policy,
        &[(&field, "must be between 20ms and 1h")],
    );
}
