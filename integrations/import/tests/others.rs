//! `import keepalived`, `nginx` and `metallb`, with the files of the fuzz corpus.

use guideway_import::{File, Format, Import, Options};
use serde_json::{Value, json};

use crate::{Files, spec};

const KEEPALIVED: &str = include_str!("../../../chaos-tests/fuzz/corpus/keepalived_config/web");
const NGINX: &str = include_str!("../../../chaos-tests/fuzz/corpus/nginx_config/stream");
const METALLB: &str = include_str!("../../../chaos-tests/fuzz/corpus/metallb_config/pools");

fn import(format: Format, bytes: &[u8]) -> Import {
    let rule = json!({"action": "Deny", "principal": {"clientCIDRs": ["192.0.2.0/24"]}});
    let acl = (format == Format::Keepalived).then(|| json!({"defaultAction": "Allow", "rules": [rule]}));
    import_with(format, bytes, acl)
}

fn import_with(format: Format, bytes: &[u8], acl: Option<Value>) -> Import {
    let options = Options {
        acl: acl.map(|acl| serde_json::from_value(acl).expect("an ACL")),
        ..Options::default()
    };
    guideway_import::import(format, File { name: "a", bytes }, &options, &Files).expect("valid syntax")
}

#[test]
fn encodings_and_line_ends_do_not_matter() {
    for (format, text) in [
        (Format::Keepalived, KEEPALIVED),
        (Format::Nginx, NGINX),
        (Format::Metallb, METALLB),
    ] {
        let expected = import(format, text.as_bytes());
        assert!(expected.left_out.is_empty(), "{:?}", expected.diagnostics);
        let marked = format!("\u{feff}{}", text.replace('\n', "\r\n").trim_end());
        for bytes in [
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.into_bytes(),
        ] {
            assert_eq!(
                (Format::detect(&bytes), &import(format, &bytes)),
                (Some(format), &expected)
            );
        }
    }
}

#[test]
fn virtual_server_becomes_forwarded_route() {
    let import = import(Format::Keepalived, KEEPALIVED.as_bytes());
    let name = "vs-192-0-2-10-443";
    assert_eq!(
        spec(&import, "IPAddressPool", "vi-1")["addresses"],
        json!(["192.0.2.10"])
    );
    assert_eq!(
        spec(&import, "BackendTrafficPolicy", name)["forwarding"]["mode"],
        "DirectReturn"
    );
    let backend = spec(&import, "Backend", name);
    assert_eq!(
        backend["endpoints"][0],
        json!({"ip": "192.0.2.21", "port": 443, "weight": 2})
    );
    let active = &backend["healthCheck"]["active"];
    assert_eq!([&active["overrides"]["port"], &active["unhealthyThreshold"]], [8443, 3]);
}

#[test]
fn wildcard_binds_take_the_vrrp_address() {
    let options = Options {
        keepalived: Some(File {
            name: "b",
            bytes: KEEPALIVED.as_bytes(),
        }),
        ..Options::default()
    };
    let file = File {
        name: "a",
        bytes: b"listen db\nbind *:1\nretries 0\nserver a 10.0.0.1:1",
    };
    let import = guideway_import::import(Format::Haproxy, file, &options, &Files).expect("valid syntax");
    assert_eq!(spec(&import, "Gateway", "db")["addresses"][0]["value"], "192.0.2.10");
    assert_eq!(
        (import.diagnostics[0].file.as_str(), import.diagnostics[0].line),
        ("b", 3)
    );
}

#[test]
fn stream_servers_become_routes() {
    let import = import(Format::Nginx, NGINX.as_bytes());
    assert_eq!(
        spec(&import, "TLSRoute", "shop")["hostnames"],
        json!(["*.shop.example", "shop.example"])
    );
    assert_eq!(
        spec(&import, "ClientTrafficPolicy", "port-443-tls-443")["authorization"]["defaultAction"],
        "Deny"
    );
    assert_eq!(
        spec(&import, "BackendTrafficPolicy", "10-0-0-9-53")["udp"]["expectedReplies"],
        1
    );
}

#[test]
fn pools_follow_their_advertisements() {
    let found = spec(&import(Format::Metallb, METALLB.as_bytes()), "IPAddressPool", "lan");
    assert_eq!(
        found,
        json!({"addresses": ["192.0.2.1-192.0.2.254"], "announce": "Layer2", "purpose": "Listener", "autoAssign": true, "interface": "eth1"})
    );
}

#[test]
fn a_pool_whose_selector_would_match_more_namespaces_is_left_out() {
    for (selector, expected) in [
        ("{matchLabels: {team: a}}", Some(json!({"matchLabels": {"team": "a"}}))),
        ("{matchLabel: {team: a}}", None),
        ("{matchExpressions: [{key: team, operator: NotIn, value: [a]}]}", None),
        ("{matchLabels: [team]}", None),
    ] {
        let text = format!(
            "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {{name: lan}}\n\
             spec: {{addresses: [192.0.2.0/28], serviceAllocation: {{namespaceSelectors: [{selector}]}}}}\n"
        );
        let import = import(Format::Metallb, text.as_bytes());
        let found = (import.objects.first()).map(|pool| pool["spec"]["namespaceSelector"].clone());
        assert_eq!(import.left_out.is_empty(), expected.is_some(), "{selector}");
        assert_eq!(found, expected, "{selector}");
    }
}

#[test]
fn nginx_tls_choices_carry_over() {
    for (directives, expected) in [
        (
            "ssl_protocols TLSv1.2 TLSv1.3; ssl_ciphers HIGH:!aNULL:!MD5;",
            json!(null),
        ),
        (
            "ssl_protocols TLSv1.3; ssl_ciphers RC4;",
            json!({"minVersion": "TLSv1.3"}),
        ),
        (
            "ssl_protocols TLSv1 TLSv1.2; ssl_ciphers EECDH+aRSA+AES256; ssl_ecdh_curve secp384r1;",
            json!({"maxVersion": "TLSv1.2", "ciphers": ["ECDHE-RSA-AES256-GCM-SHA384"], "ecdhCurves": ["P-384"]}),
        ),
    ] {
        let text = format!(
            "stream {{ server {{ listen 443 ssl; {directives} ssl_certificate /certs/split.crt; \
             ssl_certificate_key /certs/split.crt.key; proxy_pass 10.0.0.1:80; }} }}"
        );
        let import = import(Format::Nginx, text.as_bytes());
        assert_eq!(
            spec(&import, "ClientTrafficPolicy", "port-443-tls-443")["tls"],
            expected,
            "{directives}"
        );
    }
}

#[test]
fn keepalived_digest_becomes_the_expected_md5() {
    let digest = "ff00ff00ff00ff00ff00ff00ff00ff00";
    let text = KEEPALIVED.replace("status_code 200", &format!("digest {digest}"));
    let import = import(Format::Keepalived, text.as_bytes());
    assert!(import.left_out.is_empty(), "{:?}", import.diagnostics);
    let objects = json!(import.objects).to_string();
    assert!(objects.contains(&format!(r#""expectedMD5":"{digest}""#)), "{objects}");
}

#[test]
fn each_real_server_keeps_its_digest() {
    let digests = ["1", "2"].map(|digit| digit.repeat(32));
    let servers = (1..).zip(&digests).map(|(number, digest)| {
        format!("real_server 192.0.2.{number} 80 {{\nHTTP_GET {{\nurl {{\npath /\ndigest {digest}\n}}\n}}\n}}\n")
    });
    let text = format!(
        "virtual_server 192.0.2.10 80 {{\nprotocol TCP\nlb_kind DR\n{}}}\n",
        String::from_iter(servers)
    );
    let backend = spec(
        &import(Format::Keepalived, text.as_bytes()),
        "Backend",
        "vs-192-0-2-10-80",
    );
    assert_eq!(backend["healthCheck"]["active"]["http"]["expectedMD5"], digests[0]);
    assert_eq!(backend["endpoints"][1]["healthCheck"]["expectedMD5"], digests[1]);
}

#[test]
fn a_default_of_the_discard_port_refuses_other_names() {
    let text = "map $ssl_preread_server_name $to { a.example 192.0.2.1:443; default deny; } upstream deny { server 127.0.0.1:9; } \
                server { listen 443; ssl_preread on; proxy_pass $to; }";
    let import = import(Format::Nginx, text.as_bytes());
    assert!(import.left_out.is_empty(), "{:?}", import.diagnostics);
    let routes = import.objects.iter().filter(|object| object["kind"] == "TLSRoute");
    let names = Vec::from_iter(routes.map(|route| &route["spec"]["hostnames"]));
    assert_eq!(names, [&json!(["a.example"])]);
}

#[test]
fn untranslatable_setting_omits_service() {
    for (format, text, from, to) in [
        (Format::Keepalived, KEEPALIVED, "DR", "TUN"),
        (Format::Keepalived, KEEPALIVED, "wrr", "lblc"),
        (Format::Keepalived, KEEPALIVED, "SSL_GET", "MISC_CHECK"),
        (Format::Keepalived, KEEPALIVED, "weight 2", "uthreshold 2"),
        (Format::Keepalived, KEEPALIVED, "weight 2", "notify_down /stop.sh"),
        (
            Format::Metallb,
            METALLB,
            "interfaces: [eth1]",
            "nodeSelectors: [{matchLabels: {edge: a}}]",
        ),
        (Format::Nginx, NGINX, ".shop.example", "~^shop.example$"),
        (Format::Nginx, NGINX, "least_conn", "hash $server_port"),
        (Format::Nginx, NGINX, "$ssl_preread_server_name", "$remote_addr"),
        (Format::Nginx, NGINX, "deny all", "js_access check"),
        (
            Format::Metallb,
            METALLB,
            "avoidBuggyIPs: true",
            "serviceAllocation: {serviceSelectors: [{}]}",
        ),
    ] {
        let mut left_out = import(format, text.replace(from, to).as_bytes()).left_out;
        // A virtual address goes with its only service.
        left_out.retain(|what| !what.starts_with("the address"));
        assert_eq!(left_out.len(), 1, "{to}");
    }
}

#[test]
fn checkers_have_keepaliveds_defaults() {
    let start = KEEPALIVED.find("SSL_GET").expect("a checker");
    for (checker, threshold, retry) in [
        ("TCP_CHECK {\nnb_get_retry 5\n}", 2, "1s"),
        ("TCP_CHECK {\nretry 5\nconnetc_port 1\n}", 6, "1s"),
        ("HTTP_GET {\nnb_get_retry 5\nurl {\npath /\n}\n}", 6, "3s"),
        ("DNS_CHECK {\ndelay_loop 7\n}", 4, "7s"),
    ] {
        let text = format!("{}{checker}\n}}\n}}", &KEEPALIVED[..start]);
        let backend = spec(
            &import(Format::Keepalived, text.as_bytes()),
            "Backend",
            "vs-192-0-2-10-443",
        );
        let active = &backend["healthCheck"]["active"];
        assert_eq!(
            (&active["unhealthyThreshold"], &active["retryInterval"]),
            (&json!(threshold), &json!(retry)),
            "{checker}"
        );
        assert_eq!(active["overrides"]["port"], 8443, "{checker}");
    }
}

#[test]
fn virtual_server_defaults_to_udp_wlc_and_nat() {
    let text = KEEPALIVED
        .replace("protocol TCP", "")
        .replace("wrr", "unknown")
        .replace("DR", "dr");
    let policy = spec(
        &import(Format::Keepalived, text.as_bytes()),
        "BackendTrafficPolicy",
        "vs-192-0-2-10-443-udp",
    );
    assert_eq!(
        [&policy["targetRefs"][0]["kind"], &policy["loadBalancer"]["type"]],
        ["UDPRoute", "LeastConnections"]
    );
    assert_eq!(policy["forwarding"]["mode"], "Auto");
}

#[test]
fn nat_preserves_the_client_through_the_inner_address() {
    let inner = "vrrp_instance inner {\nvirtual_ipaddress {\n10.1.0.1/16\n}\n}\n";
    for (server, purpose) in [("10.1.2.3", json!("Source")), ("192.0.2.21", json!("Listener"))] {
        let text = KEEPALIVED.replace("DR", "NAT").replace("192.0.2.21", server) + inner;
        let import = import(Format::Keepalived, text.as_bytes());
        assert_eq!(
            spec(&import, "BackendTrafficPolicy", "vs-192-0-2-10-443")["forwarding"],
            json!({"mode": "Auto", "preserveClientAddress": true})
        );
        assert_eq!(spec(&import, "IPAddressPool", "inner")["purpose"], purpose, "{server}");
        assert_eq!(spec(&import, "IPAddressPool", "vi-1")["purpose"], "Listener");
    }
}

#[test]
fn peers_outside_set_real_ip_from_keep_their_address() {
    for (directives, expected) in [
        (
            "set_real_ip_from 10.0.0.0/8;",
            json!({"trustedCIDRs": ["10.0.0.0/8"], "ignoreUntrusted": true}),
        ),
        (
            "deny 10.0.0.9;",
            json!({"trustedCIDRs": ["0.0.0.0/32"], "ignoreUntrusted": true}),
        ),
    ] {
        let text = format!("server {{ listen 1 proxy_protocol; {directives} proxy_pass 10.0.0.1:1; }}");
        let policy = spec(
            &import(Format::Nginx, text.as_bytes()),
            "ClientTrafficPolicy",
            "port-1-tcp-1",
        );
        assert_eq!(policy["proxyProtocol"], expected, "{directives}");
    }
}

#[test]
fn preread_protocol_selects_the_plaintext_route() {
    let maps = "stream { map $ssl_preread_protocol $any { '' 10.0.0.22:22; default $name; }";
    let text = NGINX
        .replace("stream {", maps)
        .replace("proxy_pass $name", "proxy_pass $any");
    let import = import(Format::Nginx, text.as_bytes());
    assert_eq!(
        spec(&import, "TLSRoute", "10-0-0-22-22")["hostnames"],
        json!(["plaintext.invalid"])
    );
    assert_eq!(spec(&import, "TLSRoute", "shop")["hostnames"][1], "shop.example");
    assert_eq!(
        spec(&import, "ClientTrafficPolicy", "port-443-tls-443")["tls"]["plaintextHostname"],
        "plaintext.invalid"
    );
}

#[test]
fn max_conns_overflows_to_the_backup() {
    let text = NGINX
        .replace("weight=2", "max_conns=2")
        .replace("backup", "backup max_conns=2");
    assert_eq!(
        spec(&import(Format::Nginx, text.as_bytes()), "Backend", "shop")["standby"],
        json!({"mode": "All", "failback": "Keep", "overflow": true})
    );
}

#[test]
fn pools_keep_their_priority() {
    for (allocation, expected) in [("{priority: 7}", 7), ("{namespaces: [a]}", i32::MAX)] {
        let text = METALLB.replace("avoidBuggyIPs: true", &format!("serviceAllocation: {allocation}"));
        assert_eq!(
            spec(&import(Format::Metallb, text.as_bytes()), "IPAddressPool", "lan")["priority"],
            expected
        );
    }
}

#[test]
fn hostname_selectors_become_preferred_nodes() {
    let selectors = "nodeSelectors: [{matchLabels: {kubernetes.io/hostname: a}}, \
                     {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [b, a]}]}]";
    let import = import(
        Format::Metallb,
        METALLB.replace("interfaces: [eth1]", selectors).as_bytes(),
    );
    assert_eq!(
        spec(&import, "IPAddressPool", "lan")["placement"],
        json!({"preferredNodes": ["a", "b"]})
    );
}

#[test]
fn virtual_servers_stay_behind_the_firewall_or_get_an_acl() {
    let server = |method: &str| {
        format!(
            "virtual_server 192.0.2.10 80 {{\nprotocol TCP\nlb_kind {method}\nreal_server 192.0.2.1 80 {{\n}}\n}}\n"
        )
    };
    let mode = |import: &Import| spec(import, "BackendTrafficPolicy", "vs-192-0-2-10-80")["forwarding"]["mode"].take();
    assert_eq!(
        mode(&import_with(Format::Keepalived, server("NAT").as_bytes(), None)),
        "Auto"
    );

    let direct = server("DR");
    let refused = import_with(Format::Keepalived, direct.as_bytes(), None);
    assert_eq!((refused.left_out.len(), refused.objects.len()), (1, 0));
    assert!(refused.diagnostics.iter().any(|line| line.message.contains("--allow")));

    let acl =
        json!({"defaultAction": "Deny", "rules": [{"action": "Allow", "principal": {"clientCIDRs": ["10.0.0.0/8"]}}]});
    let allowed = import_with(Format::Keepalived, direct.as_bytes(), Some(acl.clone()));
    assert_eq!(mode(&allowed), "DirectReturn");
    assert!(
        allowed
            .objects
            .iter()
            .any(|object| object["spec"]["authorization"] == acl)
    );
}

#[test]
fn auto_becomes_the_default_of_pools_and_without_pools_the_mode_of_routes() {
    let direct = KEEPALIVED.replace("NAT", "DR");
    for (format, text, has_choice, modes) in [
        (Format::Metallb, METALLB, true, vec!["pool Auto"]),
        (Format::Nginx, NGINX, true, vec!["route Auto"]),
        (
            Format::Keepalived,
            &direct,
            false,
            vec!["pool Auto", "route DirectReturn"],
        ),
    ] {
        let options = Options {
            acl: guideway_resources::resource::Authorization::allowing(&["any".to_owned()]).ok(),
            uses_auto: true,
            ..Options::default()
        };
        let bytes = text.as_bytes();
        let import =
            guideway_import::import(format, File { name: "a", bytes }, &options, &Files).expect("valid syntax");
        let mode = |object: &Value| match object["kind"].as_str()? {
            "IPAddressPool" => Some(format!(
                "pool {}",
                object["spec"]["defaultForwardingMode"].as_str().unwrap_or("none")
            )),
            "BackendTrafficPolicy" => Some(format!(
                "route {}",
                object["spec"]["forwarding"]["mode"].as_str().unwrap_or("none")
            )),
            _ => None,
        };
        let mut found = Vec::from_iter(import.objects.iter().filter_map(mode));
        found.dedup();
        assert_eq!(found, modes, "{format}");
        assert_eq!(import.has_choice_of_mode, has_choice, "{format}");
    }
}
