//! Binds, port ranges, SNI routing and TLS termination.

use serde_json::json;

use crate::{CERTIFICATE, KEY, complete, find, listen, spec};

#[test]
fn a_port_is_served_only_on_its_own_addresses() {
    let import = complete("listen db\nbind *:1,127.0.0.1:2\nbind :::1\nserver a 10.0.0.1:1\n");
    let listeners = |port: u16| json!([{"name": format!("tcp-{port}"), "protocol": "TCP", "port": port}]);
    assert_eq!(
        spec(&import, "Gateway", "db"),
        json!({"gatewayClassName": "guideway", "listeners": listeners(1)})
    );
    let local = spec(&import, "Gateway", "db-2");
    assert_eq!(local["addresses"], json!([{"type": "IPAddress", "value": "127.0.0.1"}]));
    assert_eq!(local["listeners"], listeners(2));
    assert_eq!(
        spec(&import, "TCPRoute", "db")["parentRefs"][1],
        json!({"name": "db-2", "sectionName": "tcp-2"})
    );
}

#[test]
fn range_is_kept_for_portless_servers() {
    let import =
        complete("listen a\nbind :2000-3499\nserver a 10.0.0.1\nlisten b\nbind :81-83\nserver a 10.0.0.1:80\n");
    let range = |name: &str| spec(&import, "ClientTrafficPolicy", name)["portRange"].clone();
    assert_eq!(range("a-tcp-2000"), json!({"start": 2000, "end": 2999}));
    assert_eq!(range("a-tcp-3000"), json!({"start": 3000, "end": 3499}));
    assert_eq!(spec(&import, "Gateway", "b")["listeners"][2]["port"], 83);
    assert_eq!(spec(&import, "Backend", "b")["endpoints"][0]["port"], 80);
}

#[test]
fn sni_rules_keep_their_order_and_their_acls() {
    let import = complete(
        "frontend f\nbind :443\ntcp-request inspect-delay 3s\n\
         tcp-request content reject if { req.ssl_sni admin.example } !{ src 10.0.0.0/8 }\n\
         use_backend shop if { req.ssl_sni -i -m end .Shop.example }\n\
         use_backend admin if { req_ssl_sni admin.example shadowed.shop.example }\ndefault_backend rest\n\
         backend shop\nserver a 10.0.0.1:1\nbackend admin\nserver a 10.0.0.2:1\nbackend rest\nserver a 10.0.0.3:1\n",
    );
    assert_eq!(
        spec(&import, "TLSRoute", "shop")["hostnames"],
        json!(["*.shop.example"])
    );
    let admin = spec(&import, "TLSRoute", "admin");
    assert_eq!(admin["hostnames"], json!(["admin.example"]));
    assert_eq!(
        admin["parentRefs"],
        json!([{"name": "f", "sectionName": "tls-443.admin.example"}])
    );
    assert!(spec(&import, "TLSRoute", "rest")["hostnames"].is_null());
    let policy = |name: &str| spec(&import, "ClientTrafficPolicy", name);
    assert_eq!(
        policy("f-tls-443-admin-example")["authorization"]["defaultAction"],
        "Deny"
    );
    assert!(policy("f-tls-443")["authorization"].is_null());
    assert_eq!(policy("f-tls-443")["timeout"]["tls"]["handshakeTimeout"], "3s");
}

#[test]
fn certificates_become_secrets_and_a_missing_ca_omits_service() {
    let import = complete(
        "listen db\nbind :1 ssl crt /certs alpn h2,x verify required ca-file /certs/split.crt\nserver a 10.0.0.1:1\n",
    );
    assert_eq!(
        spec(&import, "Gateway", "db")["listeners"][0]["tls"],
        json!({"mode": "Terminate", "certificateRefs": [{"name": "both"}, {"name": "split"}]})
    );
    for name in ["both", "split"] {
        assert_eq!(
            find(&import, "Secret", name)["stringData"],
            json!({"tls.crt": CERTIFICATE, "tls.key": KEY})
        );
    }
    let policy = spec(&import, "ClientTrafficPolicy", "db-tls-1");
    assert_eq!(policy["tls"]["alpnProtocols"], json!(["h2", "x"]));
    assert_eq!(policy["clientCertificate"]["caCertificateRefs"][0]["name"], "split");
    let missing =
        crate::translate("listen db\nbind :1 ssl crt /certs verify required ca-file ca.pem\nserver a 10.0.0.1:1\n");
    assert_eq!(missing.left_out, ["listen db"]);
    let strict = crate::translate(
        "global\nssl-default-bind-options ssl-min-ver TLSv1.3\nlisten db\nbind :1 ssl crt /certs\nserver a 10.0.0.1:1\n\
         listen older\nbind :2 ssl crt /certs ssl-min-ver TLSv1.2\nserver a 10.0.0.1:1\n",
    );
    assert_eq!(
        spec(&strict, "ClientTrafficPolicy", "db-tls-1")["tls"],
        json!({"minVersion": "TLSv1.3"})
    );
    assert!(
        !strict
            .objects
            .iter()
            .any(|object| object["metadata"]["name"] == "older-tls-2")
    );
}

#[test]
fn sni_map_and_use_server_become_routes() {
    let import = complete(
        "frontend f\nbind :443\ntcp-request content accept if RDP_COOKIE\nuse_backend %[req.ssl_sni,lower,map(sni.map)]\n\
         default_backend rest\nbackend one\nserver a 10.0.0.1:1\n\
         backend rest\nuse-server b if { req.ssl_sni b.example }\nserver a 10.0.0.2:1\nserver b 10.0.0.3:1 weight 0\n",
    );
    assert_eq!(spec(&import, "TLSRoute", "one")["hostnames"], json!(["a.example"]));
    assert_eq!(spec(&import, "TLSRoute", "rest-b")["hostnames"], json!(["b.example"]));
    assert_eq!(
        spec(&import, "Backend", "rest-b")["endpoints"],
        json!([{"server": "b", "ip": "10.0.0.3", "port": 1}])
    );
}

#[test]
fn plaintext_clients_keep_their_backend() {
    let file = |rules: &str| {
        format!(
            "frontend f\nbind :443\n{rules}\nbackend web\nserver a 10.0.0.1:443\nbackend ssh\nserver a 10.0.0.2:22\n"
        )
    };
    let by_name = "use_backend web if { req.ssl_sni a.example }";
    for (rules, hostname, ssh_names) in [
        (
            format!("{by_name}\ndefault_backend ssh"),
            json!("plaintext.invalid"),
            json!(null),
        ),
        (
            "use_backend web if { req.ssl_hello_type 1 }\ndefault_backend ssh".to_owned(),
            json!("plaintext.invalid"),
            json!(["plaintext.invalid"]),
        ),
        (
            format!("{by_name}\nuse_backend ssh if {{ req.ssl_hello_type 1 }}"),
            json!(null),
            json!(null),
        ),
    ] {
        let text = file(&format!("tcp-request inspect-delay 2s\n{rules}"));
        let import = complete(&format!("defaults\nretries 0\n{text}"));
        assert!(import.diagnostics.is_empty(), "{:?}", import.diagnostics);
        let policy = spec(&import, "ClientTrafficPolicy", "f-tls-443");
        assert_eq!(policy["tls"]["plaintextHostname"], hostname, "{rules}");
        assert_eq!(spec(&import, "TLSRoute", "ssh")["hostnames"], ssh_names, "{rules}");
    }
}

#[test]
fn undotted_suffix_must_make_no_difference() {
    let file = |rules: &str| {
        crate::translate(&format!(
            "frontend f\nbind :443\n{rules}\nuse_backend b if {{ req.ssl_sni -m end shop.example }}\ndefault_backend a\n\
             backend a\nserver a 10.0.0.1:1\nbackend b\nserver a 10.0.0.2:1\n"
        ))
    };
    let import = file("");
    assert_eq!(import.left_out, ["frontend f"]);
    assert!(import.diagnostics[0].message.contains("the suffix .shop.example"));
    let import = file("use_backend b if { req.ssl_sni -m end .example }");
    assert_eq!(spec(&import, "TLSRoute", "b")["hostnames"], json!(["*.example"]));
}

#[test]
fn global_rates_become_an_accept_limit_and_other_keywords_do_not_fail() {
    let import = complete(&format!(
        "global\nmaxconnrate 100\nmaxsessrate 50\nmaxsslconn 9\ncpu-policy performance\n{}",
        listen("server a 10.0.0.1:1")
    ));
    let policy = import
        .objects
        .iter()
        .find(|object| object["kind"] == "ClientTrafficPolicy")
        .expect("a policy");
    assert_eq!(
        policy["spec"]["connection"]["acceptLimits"],
        json!([{"name": "db-global", "connectionsPerSecond": 50}])
    );
    assert!(
        import
            .diagnostics
            .iter()
            .any(|found| found.line == 4 && found.message.contains("maxsslconn"))
    );
}

#[test]
fn an_ipv4_bind_serves_no_ipv6_client() {
    let import = complete("listen db\nbind 0.0.0.0:1,*:2,:3\nbind :::3\nserver a 10.0.0.1:1\n");
    let annotations = &find(&import, "Gateway", "db")["metadata"]["annotations"];
    assert_eq!(annotations["guideway.dev/ipv4-only"], "tcp-1,tcp-2");
}
