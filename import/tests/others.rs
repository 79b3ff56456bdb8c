//! `import keepalived`, `nginx` and `metallb`, with the files of the fuzz corpus.

use guideway_import::{File, Format, Import, Options};
use serde_json::json;

use crate::{Files, spec};

const KEEPALIVED: &str = include_str!("../../fuzz/corpus/keepalived_config/web");
const NGINX: &str = include_str!("../../fuzz/corpus/nginx_config/stream");
const METALLB: &str = include_str!("../../fuzz/corpus/metallb_config/pools");

fn import(format: Format, bytes: &[u8]) -> Import {
    guideway_import::import(format, File { name: "a", bytes }, &Options::default(), &Files).expect("valid syntax")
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
        bytes: b"listen db\nbind *:1\nserver a 10.0.0.1:1",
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
        json!({"addresses": ["192.0.2.1-192.0.2.254"], "interface": "eth1"})
    );
}

#[test]
fn untranslatable_setting_omits_service() {
    for (format, text, from, to) in [
        (Format::Keepalived, KEEPALIVED, "DR", "TUN"),
        (Format::Keepalived, KEEPALIVED, "wrr", "lblc"),
        (Format::Keepalived, KEEPALIVED, "SSL_GET", "MISC_CHECK"),
        (Format::Keepalived, KEEPALIVED, "status_code", "digest"),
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
        assert_eq!(
            import(format, text.replace(from, to).as_bytes()).left_out.len(),
            1,
            "{to}"
        );
    }
}
