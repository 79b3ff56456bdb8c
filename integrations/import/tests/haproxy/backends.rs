//! Servers, algorithms, stickiness and checks.

use serde_json::json;

use crate::{complete, find, listen, spec, translate};

#[test]
fn server_options_become_fields() {
    let import = complete(&listen(
        "balance roundrobin\noption allbackups\ntimeout tunnel 1d\ntimeout server 1s\n\
         default-server check maxconn 10 maxqueue 5 send-proxy-v2 slowstart 30s on-marked-down shutdown-sessions\n\
         server a DB.lan:1 on-marked-up shutdown-backup-sessions\nserver b [2001:db8::1]:+1 backup\nserver c 10.0.0.3 disabled",
    ));
    assert!(import.diagnostics.is_empty(), "{:?}", import.diagnostics);
    assert_eq!(
        spec(&import, "Backend", "db"),
        json!({
            "endpoints": [
                {"server": "a", "hostname": "db.lan", "port": 1},
                {"server": "b", "ip": "2001:db8::1", "port": 5433, "backup": true},
                {"server": "c", "ip": "10.0.0.3", "port": 5432, "weight": 0},
            ],
            "standby": {"mode": "All", "failback": "Close"},
            "healthCheck": {
                "active": {"type": "TCP", "interval": "2s", "retryInterval": "2s", "proxyProtocol": "V2", "initialState": "Down"},
                "panicThreshold": 0, "sessionsOnDown": "Close", "slowStart": {"window": "30s"},
            },
        })
    );
    let policy = spec(&import, "BackendTrafficPolicy", "db");
    assert_eq!(policy["proxyProtocol"]["version"], "V2");
    assert_eq!(policy["timeout"]["tcp"]["idleTimeout"], "24h");
    assert_eq!(
        policy["circuitBreaker"],
        json!({"perEndpoint": {"maxConnections": 10}, "maxPendingRequests": i32::MAX, "queueTimeout": "1h"})
    );
}

#[test]
fn checks_keep_their_protocol() {
    for (directives, pointer, expected) in [
        (
            "option pgsql-check user postgres",
            "/tcp/steps/1",
            json!({"expect": {"binary": "UgAAAA=="}}),
        ),
        (
            "option httpchk\nhttp-check connect ssl\ndefault-server verify none",
            "/tls",
            json!({}),
        ),
        (
            "option smtpchk\ndefault-server send-proxy",
            "/proxyProtocol",
            json!("V1"),
        ),
        ("default-server inter 3s", "/retryInterval", json!("3s")),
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
            "/tcp/steps/3",
            json!({"expect": {"text": "role:master"}}),
        ),
        (
            "option tcp-check\ntcp-check send-binary 00ff",
            "/tcp/steps/0/send",
            json!({"binary": "AP8="}),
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
fn inexact_translation_omits_service() {
    for directives in [
        "balance first\ndefault-server maxconn 5\nserver c 10.0.0.3:1 check backup",
        "balance rdp-cookie",
        "stick on dst_port",
        "stick on dst\nstick on src",
        "server c 10.0.0.3:1 track c",
        "server c 10.0.0.3:1 track missing/a",
        "use-server a if { nbsrv(db) ge 2 }",
        "option external-check",
        "server c 10.0.0.3:1 check fall 9",
        "server c 10.0.0.3:1 check observe layer4",
        "use-server a if { nbsrv(sentinels) ge 2 }",
    ] {
        let import = translate(&listen(&format!(
            "{directives}\nserver a 10.0.0.1:1 check\nserver b 10.0.0.2:1 check"
        )));
        assert_eq!(import.left_out, ["listen db"], "{directives}");
    }
}

#[test]
fn check_destinations_and_credentials_are_kept() {
    let import = complete(&listen(
        "option tcp-check\ntcp-check send AUTH\\ pw\\r\\n\nserver a 10.0.0.1:1 check port 2\nserver b 10.0.0.2:1 check port 3\n\
         server-template c 3 _db._tcp.example",
    ));
    let backend = spec(&import, "Backend", "db");
    assert_eq!(backend["endpoints"][1]["healthCheck"], json!({"port": 3}));
    assert_eq!(backend["endpoints"][2]["srv"]["name"], "_db._tcp.example");
    assert!(!backend.to_string().contains("pw"));
    assert_eq!(
        find(&import, "Secret", "db-check")["stringData"]["value"],
        "AUTH pw\r\n"
    );
}

#[test]
fn only_a_shared_stick_table_becomes_an_affinity_group() {
    let import = complete(
        "listen a\nbind :1\nstick-table type ip size 1k expire 30m\nstick on src\nserver a 10.0.0.1:1\n\
         listen b\nbind :2\nstick on src table a\nserver a 10.0.0.1:2\n\
         listen c\nbind :3\nbalance source\nserver a 10.0.0.1:3\n",
    );
    let affinity = |name: &str| spec(&import, "BackendTrafficPolicy", name)["affinity"].clone();
    let shared = json!({"type": "ClientIP", "replication": "OnChange",
        "clientIP": {"ipv4PrefixLength": 32, "ipv6PrefixLength": 128, "timeout": "30m", "group": "a"}});
    assert_eq!(affinity("a"), shared);
    assert_eq!(affinity("b"), shared);
    assert_eq!(
        affinity("c"),
        json!({"type": "ClientIP", "replication": "OnChange", "clientIP": {"ipv4PrefixLength": 32, "ipv6PrefixLength": 128}})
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

#[test]
fn timeout_check_limits_only_reading() {
    for (directives, expected) in [
        ("timeout connect 1s", json!("1s")),
        ("timeout connect 9s", json!(null)),
        ("timeout connect 1s\noption httpchk", json!("10s")),
    ] {
        let import = complete(&listen(&format!(
            "{directives}\ntimeout check 10s\nserver a 10.0.0.1:1 check"
        )));
        let backend = spec(&import, "Backend", "db");
        assert_eq!(backend["healthCheck"]["active"]["timeout"], expected, "{directives}");
    }
}

#[test]
fn tracking_servers_get_the_tracked_check() {
    let import = complete(&listen(
        "default-server send-proxy on-marked-down shutdown-sessions\n\
         server a 10.0.0.1:1 track relay/a\nserver b 10.0.0.2:1 track probes/b\n\
         backend relay\nserver a 10.0.0.7:7 track probes/a\n\
         backend probes\noption httpchk /up\ndefault-server check inter 1s\nserver a 10.0.0.1:80\nserver b 10.0.0.9:80",
    ));
    let backend = spec(&import, "Backend", "db");
    assert_eq!(
        backend["endpoints"],
        json!([
            {"server": "a", "ip": "10.0.0.1", "port": 1},
            {"server": "b", "ip": "10.0.0.2", "port": 1, "healthCheck": {"ip": "10.0.0.9"}},
        ])
    );
    let check = &backend["healthCheck"];
    let active = &check["active"];
    assert_eq!(active["overrides"], json!({"port": 80}));
    assert_eq!(
        [
            &active["http"]["path"],
            &active["interval"],
            &active["proxyProtocol"],
            &check["sessionsOnDown"]
        ],
        ["/up", "1s", "None", "Close"]
    );
}

#[test]
fn a_table_that_is_only_stored_or_only_matched_gives_no_affinity() {
    let has_affinity = |rules: &str| {
        let import = complete(&listen(&format!(
            "stick-table type ip size 1k expire 30m\n{rules}\nserver a 10.0.0.1:1"
        )));
        import
            .objects
            .iter()
            .any(|object| object["spec"]["affinity"]["type"] == "ClientIP")
    };
    assert!(!has_affinity("stick store-request src"));
    assert!(!has_affinity("stick match src"));
    assert!(has_affinity("stick match src\nstick store-request src"));
}

#[test]
fn one_server_name_never_stands_for_two_machines() {
    let import = complete(&listen(
        "server a 10.0.0.1:1\nserver b 10.0.0.2:1\n\
         listen web\nbind :80\nserver a 10.0.0.3:80\nserver b [2001:db8::2]:80",
    ));
    let names = |backend| [0, 1].map(|index| spec(&import, "Backend", backend)["endpoints"][index]["server"].clone());
    assert_eq!([names("db"), names("web")], [["db-a", "b"], ["web-a", "b"]]);
}
