//! Servers, algorithms, stickiness and checks.

use serde_json::json;

use crate::{complete, lines, listen, spec};

#[test]
fn server_options_become_fields() {
    let import = complete(&listen(
        "option allbackups\ntimeout tunnel 1d\ntimeout server 1s\n\
         default-server check maxconn 10 maxqueue 5 send-proxy-v2 slowstart 30s on-marked-down shutdown-sessions\n\
         server a DB.lan:1 on-marked-up shutdown-backup-sessions\nserver b [2001:db8::1]:+1 backup\nserver c 10.0.0.3 disabled",
    ));
    assert!(import.diagnostics.is_empty(), "{:?}", import.diagnostics);
    assert_eq!(
        spec(&import, "Backend", "db"),
        json!({
            "endpoints": [
                {"hostname": "db.lan", "port": 1},
                {"ip": "2001:db8::1", "port": 5433, "backup": true},
                {"ip": "10.0.0.3", "port": 5432, "weight": 0},
            ],
            "standby": {"mode": "All", "failback": "Close"},
            "healthCheck": {
                "active": {"type": "TCP", "interval": "2s"},
                "panicThreshold": 0, "sessionsOnDown": "Close", "slowStart": {"window": "30s"},
            },
        })
    );
    let policy = spec(&import, "BackendTrafficPolicy", "db");
    assert_eq!(policy["proxyProtocol"]["version"], "V2");
    assert_eq!(policy["timeout"]["tcp"]["idleTimeout"], "24h");
    assert_eq!(
        policy["circuitBreaker"],
        json!({"perEndpoint": {"maxConnections": 10}, "maxPendingRequests": 5})
    );
}

#[test]
fn checks_keep_their_protocol() {
    let text = |text: &str| json!({"type": "Text", "text": text});
    for (directives, pointer, expected) in [
        ("option pgsql-check user postgres", "/type", json!("PostgreSQL")),
        ("option mysql-check", "/type", json!("MySQL")),
        ("option ssl-hello-chk", "/type", json!("TLS")),
        (
            "default-server port 8008\noption httpchk",
            "/overrides",
            json!({"port": 8008}),
        ),
        (
            "option httpchk GET /primary HTTP/1.1\\r\\nHost:\\ db\nhttp-check expect status 200",
            "/http",
            json!({"method": "GET", "path": "/primary", "hostname": "db", "expectedStatuses": [200]}),
        ),
        (
            "option httpchk\nhttp-check send meth GET uri /up ver HTTP/1.1",
            "/http/path",
            json!("/up"),
        ),
        (
            "option tcp-check\ntcp-check connect\ntcp-check send PING\\r\\n\ntcp-check expect string +PONG\n\
             tcp-check send info\\ replication\\r\\n\ntcp-check expect string role:master\n\
             tcp-check send QUIT\\r\\n\ntcp-check expect string +OK",
            "/tcp",
            json!({"send": text("PING\r\ninfo replication\r\n"), "receive": text("role:master")}),
        ),
        (
            "option tcp-check\ntcp-check send-binary 00ff",
            "/tcp/send",
            json!({"type": "Binary", "binary": "AP8="}),
        ),
    ] {
        let import = complete(&listen(&format!("{directives}\nserver a 10.0.0.1:1 check")));
        let backend = spec(&import, "Backend", "db");
        assert_eq!(
            backend["healthCheck"]["active"].pointer(pointer),
            Some(&expected),
            "{directives}"
        );
    }
}

#[test]
fn an_inexact_translation_is_reported() {
    let import = complete(&listen(
        "balance first\noption tcp-check\ntcp-check expect string 220\ntcp-check send QUIT\n\
         server a 10.0.0.1:1 check maxconn 5\nserver b 10.0.0.2:1 maxconn 5\nserver c 10.0.0.3:1 check maxconn 9",
    ));
    assert_eq!(lines(&import), [3, 6, 8, 9], "{:#?}", import.diagnostics);
}

#[test]
fn only_a_shared_stick_table_becomes_an_affinity_group() {
    let import = complete(
        "listen a\nbind :1\nstick-table type ip size 1k expire 30m\nstick on src\nserver a 10.0.0.1:1\n\
         listen b\nbind :2\nstick on src table a\nserver a 10.0.0.1:2\n\
         listen c\nbind :3\nbalance source\nserver a 10.0.0.1:3\n",
    );
    let affinity = |name: &str| spec(&import, "BackendTrafficPolicy", name)["affinity"].clone();
    let shared = json!({"type": "ClientIP", "clientIP": {"ipv6PrefixLength": 128, "timeout": "30m", "group": "a"}});
    assert_eq!(affinity("a"), shared);
    assert_eq!(affinity("b"), shared);
    assert_eq!(
        affinity("c"),
        json!({"type": "ClientIP", "clientIP": {"ipv6PrefixLength": 128}})
    );
}

#[test]
fn a_verified_tls_server_gets_a_backend_tls_policy() {
    let import = complete(&listen(
        "server a 10.0.0.1:1 ssl ca-file /certs/both.pem verifyhost db.lan",
    ));
    assert_eq!(
        spec(&import, "BackendTLSPolicy", "db")["validation"],
        json!({"hostname": "db.lan", "caCertificateRefs": [{"group": "", "kind": "ConfigMap", "name": "both"}]})
    );
    assert!(!format!("{:?}", import.objects).contains("PRIVATE KEY"));
}
