//! Nothing that a client or server could notice is dropped without an error or a warning of its own.

use guideway_import::{File, Format, Import, Options};
use serde_json::json;

use super::{Files, complete, listen, spec};

fn import_as(format: Format, text: &str) -> Result<Import, String> {
    let file = File {
        name: "file",
        bytes: text.as_bytes(),
    };
    guideway_import::import(format, file, &Options::default(), &Files).map_err(|error| error.to_string())
}

fn messages(import: &Import) -> Vec<&str> {
    import
        .diagnostics
        .iter()
        .map(|diagnostic| diagnostic.message.as_str())
        .collect()
}

#[test]
fn changes_of_behaviour_are_errors() {
    let two = "server a 10.0.0.1:1\nserver b 10.0.0.2:1";
    let nginx = |directives: &str| {
        format!("upstream u {{ server 10.0.0.1:1; server 10.0.0.2:1; }} server {{ proxy_pass u; {directives} }}")
    };
    for (format, text, expected) in [
        (Format::Haproxy, listen("server a 127.0.0.1:1"), "--allow-loopback"),
        (Format::Haproxy, listen("bind :::6432 v6only\nserver a 10.0.0.1:1"), "only for IPv6"),
        (Format::Haproxy, listen("bind /run/db.sock\nserver a 10.0.0.1:1"), "not a TCP address"),
        (Format::Haproxy, listen(&format!("retries 0\n{two}")), "`retries 0`"),
        (Format::Haproxy, listen(&format!("option nolinger\n{two}")), "`option nolinger`"),
        (Format::Haproxy, listen(&format!("timeout sever 1s\n{two}")), "`timeout sever`"),
        (Format::Haproxy, listen(&format!("bind :2 ssl crt /certs ciphers AES128-SHA\n{two}")), "none of the allowed ciphers"),
        (Format::Haproxy, listen(&format!("bind :2 ssl crt /certs curves secp521r1\n{two}")), "none of the allowed curves"),
        (Format::Haproxy, listen(&format!("bind :2 ssl crt /certs ssl-max-ver TLSv1.1\n{two}")), "none of the allowed TLS versions"),
        (Format::Haproxy, listen("server a 10.0.0.1:1 ssl ca-file @system-ca verifyhost a force-tlsv13"), "toward servers"),
        (Format::Haproxy, listen("server a 10.0.0.1:1 ssl ca-file @system-ca verifyhost a sni ssl_fc_sni"), "`sni str(a)`"),
        (Format::Nginx, nginx("listen 1;").replace(":1;", ":1 max_conns=1;"), "each worker"),
        (Format::Nginx, nginx("listen 1; proxy_next_upstream_timeout 1s;"), "`proxy_next_upstream_timeout 1s`"),
        (Format::Haproxy, listen(&format!("source 10.0.0.9\n{two}")), "`source`"),
        (Format::Haproxy, listen(&format!("mode http\noption forwardfor\n{two}")), "needs HTTP"),
        (Format::Haproxy, listen(&format!("mode http\nbalance uri\n{two}")), "needs HTTP"),
        (Format::Haproxy, listen("mode http\nstats enable\nredirect location https://a.test"), "needs HTTP"),
        (Format::Haproxy, listen("mode http\nhttp-request redirect prefix https://a.test code 301"), "needs HTTP"),
        (Format::Haproxy, listen("server a db.example:1 resolvers missing"), "no resolvers section"),
        (Format::Haproxy, format!("global\nListen lost\n{}", listen(two)), "lower case"),
        (Format::Haproxy, listen(two).repeat(2), "rename one"),
        (Format::Nginx, nginx("listen [::]:1;"), "only for IPv6"),
        (Format::Nginx, nginx("listen 1; proxy_download_rate 1k;"), "`proxy_download_rate`"),
        (Format::Nginx, nginx("listen 1; proxy_next_upstream off;"), "`proxy_next_upstream off`"),
        (Format::Nginx, nginx("listen 1; access_log off deny all;"), "semicolon"),
        (Format::Nginx, nginx("listen 1; proxy_pass u;"), "duplicate"),
        (Format::Nginx, "server { listen 1; proxy_pass localhost:2; }".to_owned(), "--allow-loopback"),
        (Format::Nginx, format!("stream {{ {} }} steam {{ }}", nginx("listen 1;")), "`steam`"),
        (Format::Keepalived, "vrrp_instance a {\nvirtual_ipaddress {\n192.0.2.9\n}\n}\n".to_owned(), "expose its ports"),
        (
            Format::Metallb,
            "apiVersion: metallb.io/v1beta1\nkind: IPAddressPool\nmetadata: {name: a}\nspec: {addresses: [192.0.2.0/30], autoassign: false}".to_owned(),
            "`autoassign`",
        ),
    ] {
        let errors = import_as(format, &text).map_or_else(
            |error| error,
            |import| {
                assert!(!import.left_out.is_empty(), "{text}");
                messages(&import).join("\n")
            },
        );
        assert!(errors.contains(expected), "{text}\n{errors}");
    }
}

#[test]
fn directives_without_effect_share_one_warning() {
    let import = complete(&format!(
        "global\ndaemon\nlog /dev/log local0\nssl-default-bind-ciphers AES\ndefaults\noption tcplog\nretries 0\n{}",
        listen("bind :::5432 v6only\nerrorfile 503 /503.http\nserver a 10.0.0.1:1 init-addr none")
    ));
    let names = "`daemon`, `errorfile`, `init-addr`, `log`, `option tcplog`, `ssl-default-bind-ciphers`";
    assert_eq!(
        messages(&import),
        [format!("dropped without effect on clients or servers: {names}")]
    );
}

#[test]
fn plain_http_is_carried_over_and_status_pages_are_not() {
    let import = complete(
        "defaults\nmode http\nlisten stats\nbind :9000\nstats enable\n\
         listen web\nbind :80\noption httpchk GET\nserver a 10.0.0.1:80 check\n",
    );
    assert_eq!(
        spec(&import, "Backend", "web")["healthCheck"]["active"]["http"]["path"],
        "/"
    );
    let all = messages(&import).join("\n");
    for expected in [
        "listen stats is not translated",
        "listen web is carried over as TCP",
        "takes GET as the URI",
    ] {
        assert!(all.contains(expected), "{all}");
    }
}

#[test]
fn global_limits_resolvers_and_variables_carry_over() {
    let import = complete(&format!(
        "global\nmaxconn 2\nsetenv HOST 10.0.0.1\nresolvers registry\nnameserver one 10.0.0.53:8600\n{}",
        listen(
            "timeout connect 5s\ntimeout check 15s\noption httpchk\ndefault-server check inter 3s\nserver a ${HOST}:1 maxconn 5\n\
             server b db.example:1 resolvers registry resolve-prefer ipv4"
        )
    ));
    let backend = spec(&import, "Backend", "db");
    assert_eq!(
        backend["endpoints"],
        json!([
            {"server": "a", "ip": "10.0.0.1", "port": 1, "maxConnections": 5},
            {"server": "b", "hostname": "db.example", "port": 1, "preferredFamily": "IPv4"},
        ])
    );
    let active = &backend["healthCheck"]["active"];
    assert_eq!([&active["connectTimeout"], &active["timeout"]], ["3s", "15s"]);
    let policy = spec(&import, "ClientTrafficPolicy", "db-tcp-5432");
    assert_eq!(
        policy["connection"]["acceptLimits"],
        json!([{"name": "db-global", "connections": 2}])
    );
    assert!(
        messages(&import)
            .concat()
            .contains(r#"dns.servers = ["10.0.0.53:8600"]"#)
    );
}

#[test]
fn a_lone_server_is_retried_for_as_long_as_by_haproxy() {
    for (directives, connect, retry) in [
        ("timeout connect 5s", "20s", Some("3s")),
        ("retries 5\ntimeout connect 500ms", "3s", Some("3s")),
        ("retries 0\ntimeout connect 5s", "5s", None),
        ("server b 10.0.0.2:1\ntimeout connect 5s", "5s", None),
    ] {
        let import = complete(&listen(&format!("server a 10.0.0.1:1\n{directives}")));
        let timeouts = &spec(&import, "BackendTrafficPolicy", "db")["timeout"]["tcp"];
        let found = ["connectTimeout", "retryTimeout"].map(|field| timeouts[field].as_str());
        assert_eq!(found, [Some(connect), retry], "{directives}");
    }
    let import = complete(&listen("timeout connect 5s\nserver-template s 3 db.example:1"));
    assert_eq!(
        spec(&import, "BackendTrafficPolicy", "db")["timeout"]["tcp"]["connectTimeout"],
        "5s"
    );
}

#[test]
fn max_conns_counts_every_worker() {
    for (workers, zone, limit) in [("4", "", 20), ("4", "zone u 64k;", 5), ("auto", "", 40)] {
        let text = format!(
            "worker_processes {workers}; stream {{ upstream u {{ {zone} server 10.0.0.1:1 max_conns=5; }} \
             server {{ listen 1; proxy_pass u; }} }}"
        );
        let import = import_as(Format::Nginx, &text).expect("an import");
        let breaker = &spec(&import, "BackendTrafficPolicy", "u")["circuitBreaker"];
        assert_eq!(breaker["perEndpoint"]["maxConnections"], limit, "{text}");
    }
}

#[test]
fn sessions_leave_a_sorry_server() {
    let text = "virtual_server 10.0.0.100 80 {\nprotocol TCP\nsorry_server 10.0.0.9 80\n\
                real_server 10.0.0.1 80 {\nTCP_CHECK {\n}\n}\n}\n";
    let has_failback = |text: &str| {
        let import = import_as(Format::Keepalived, text).expect("an import");
        (import.objects.iter()).any(|object| object["spec"]["standby"]["failback"] == "Close")
    };
    assert!(has_failback(text));
    assert!(!has_failback(
        &text.replace("protocol", "sorry_server_inhibit\nprotocol")
    ));
}

#[test]
fn a_page_may_redirect_to_itself() {
    let page = "frontend page\nbind :9000\nmode http\nstats enable\nhttp-request redirect location /stats\n";
    complete(&format!("{page}{}", listen("server a 10.0.0.1:1")));
}

#[test]
fn a_missing_semicolon_in_nginx_is_a_syntax_error() {
    let text = "worker_processes 1;\nevents {}\nstream {\nupstream pool {\nzone pool 64k;\nleast_conn;\nserver 10.0.0.1:1;\nserver 10.0.0.2:1 weight=2;\n\
                server 10.0.0.3:1;\n}\nproxy_timeout 1m;\nserver {\nproxy_connect_timeout 1s;\nproxy_pass pool;\nlisten 7000;\n}\n}\n";
    let import = |text: &str| {
        let file = File {
            name: "nginx.conf",
            bytes: text.as_bytes(),
        };
        guideway_import::import(Format::Nginx, file, &Options::default(), &Files)
    };
    assert!(import(text).expect("a valid file").left_out.is_empty());
    for (index, _) in text.match_indices(';') {
        let error = import(&format!("{}{}", &text[..index], &text[index + 1..])).expect_err(&text[..index]);
        assert_eq!(error.line, text[..index].lines().count(), "{error:?}");
    }
}
