//! Access control is translated, or its service is left out.

use serde_json::{Value, json};

use crate::{complete, listen, spec, translate};

fn policy(directives: &str) -> Value {
    let import = complete(&listen(&format!("{directives}\nserver a 10.0.0.1:1")));
    spec(&import, "ClientTrafficPolicy", "db-tcp-5432")
}

fn rule(action: &str, networks: &[&str]) -> Value {
    json!({"action": action, "principal": {"clientCIDRs": networks}})
}

#[test]
fn first_match_becomes_longest_prefix() {
    let office = json!({"defaultAction": "Deny", "rules": [rule("Allow", &["10.0.0.0/8"])]});
    for directives in [
        "acl ok src -f office.lst\ntcp-request connection reject if !ok",
        "tcp-request content reject unless { src 10.1.2.3/255.0.0.0 }",
        "tcp-request session reject if ! { src ::ffff:10.0.0.0/104 }",
        // The narrower rule is never reached.
        "tcp-request connection accept if { src 10.0.0.0/8 }\ntcp-request connection reject if { src 10.1.0.0/16 }\n\
         tcp-request connection reject",
        // The bind has no IPv6 clients, so none may appear.
        "tcp-request connection accept if { src 10.0.0.0/8 }\ntcp-request connection reject if { src 0.0.0.0/0 }",
        "tcp-request connection accept if { src 10.0.0.0/8 }\ntcp-request connection reject if { src ::/0 }",
    ] {
        assert_eq!(policy(directives)["authorization"], office, "{directives}");
    }
    // An `accept` ends only its own stage.
    let staged = "acl a src 10.0.0.0/8\nacl a src 172.16.0.0/12\ntcp-request connection accept\n\
                  tcp-request content reject if a !{ src 10.1.0.0/16 } || { src 192.168.0.1 }";
    let denied = rule("Deny", &["10.0.0.0/8", "172.16.0.0/12", "192.168.0.1/32"]);
    assert_eq!(
        policy(staged)["authorization"],
        json!({"defaultAction": "Allow", "rules": [rule("Allow", &["10.1.0.0/16"]), denied]})
    );
}

#[test]
fn the_rules_of_a_backend_and_of_use_backend_count() {
    let import = complete(
        "frontend f\nbind :1\nuse_backend b if { src 10.0.0.0/8 }\n\
         backend b\ntcp-request content reject if { src 10.0.0.9 }\nserver a 10.0.0.1:1\n",
    );
    assert_eq!(
        spec(&import, "ClientTrafficPolicy", "f-tcp-1")["authorization"],
        json!({"defaultAction": "Deny", "rules": [rule("Allow", &["10.0.0.0/8"]), rule("Deny", &["10.0.0.9/32"])]})
    );
}

#[test]
fn connection_rules_select_the_peers_of_the_proxy_protocol() {
    let import = complete(
        "listen db\nbind :1 accept-proxy\ntcp-request connection reject if { src 10.0.0.1 } || !{ src 10.0.0.0/30 }\n\
         tcp-request session reject if { src 203.0.113.0/24 }\nserver a 10.0.0.1:1\n",
    );
    let found = spec(&import, "ClientTrafficPolicy", "db-tcp-1");
    assert_eq!(
        found["proxyProtocol"],
        json!({"trustedCIDRs": ["10.0.0.0/32", "10.0.0.2/31"]})
    );
    assert_eq!(
        found["authorization"]["rules"],
        json!([rule("Deny", &["203.0.113.0/24"])])
    );
    assert_eq!(
        policy("tcp-request connection expect-proxy layer4 if { src 10.0.0.1 }")["proxyProtocol"],
        json!({"trustedCIDRs": ["10.0.0.1/32"], "optional": true})
    );
}

#[test]
fn limits_are_translated() {
    let found = policy(
        "maxconn 100\nrate-limit sessions 50\nstick-table type ip size 1k store conn_cur,conn_rate(3s)\n\
         tcp-request connection track-sc0 src\n\
         tcp-request connection reject if { sc0_conn_cur ge 5 } || { sc0_conn_rate gt 10 }",
    );
    assert_eq!(
        found["connection"],
        json!({
            "connectionLimit": {"perClient": 4},
            "acceptLimits": [{"name": "db", "connections": 100, "connectionsPerSecond": 50}],
            "rateLimit": {
                "client": {"connections": 200, "unit": "Minute", "burst": 10},
            },
        })
    );
}

#[test]
fn untranslatable_access_rule_omits_service() {
    for directives in [
        "tcp-request connection reject if { src -f missing.lst }",
        "tcp-request connection reject if { src office.example }",
        "tcp-request connection reject if { src,map_ip(geo.map) -m str XX }",
        "tcp-request connection reject if undefined",
        "tcp-request connection reject if { src 10.0.0.1",
        "tcp-request connection reject if { sc0_conn_cur gt 5 }",
        "tcp-request content reject if { req.payload(0,3) -m str GET }",
        "tcp-request content reject if { req.ssl_sni -m end bad.example }",
        "tcp-request content lua.authorize",
        "tcp-request conection reject",
        "tcp-reqest connection reject",
        "tcp-response content reject",
        "filter spoe config auth.conf",
        "use-server a if { src 10.0.0.0/8 }",
        "source 0.0.0.0 usesrc clientip",
        "bind :2 interface eth1",
        "bind :2 ssl crt /certs strict-sni",
        "bind :2 ssl crt /certs verify required",
        "server b 10.0.0.2:1 ssl verify none",
        "use_backend other if { src 10.0.0.0/8 }",
    ] {
        let import = translate(&listen(&format!(
            "{directives}\nserver a 10.0.0.1:1\nbackend other\nserver a 10.0.0.3:1"
        )));
        assert_eq!(import.left_out, ["listen db"], "{directives}");
        assert!(import.objects.is_empty(), "{directives}");
        let error = import.diagnostics.iter().find(|found| found.is_error);
        assert_eq!(error.map(|error| error.line), Some(3), "{directives}: {error:?}");
    }
}

#[test]
fn rejected_sni_does_not_reach_default_backend() {
    let import = translate(&listen(
        "tcp-request content reject if { req.ssl_sni admin.example }\nserver a 10.0.0.1:1",
    ));
    assert_eq!(import.left_out, ["listen db"]);
}
