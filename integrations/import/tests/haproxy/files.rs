//! File syntax, `defaults` sections and diagnostics.

use serde_json::json;

use crate::{Files, complete, find, import, lines, spec, translate};

const FILE: &str = "global
    daemon
defaults
    mode tcp
    timeout connect 5000
    timeout client 30m
    timeout server 90000
    retries 3
    default-server inter 500 fall 2
listen Main_DB
    bind *:5432
    stats auth admin:secret
    server a 10.0.0.1:5432 check weight 3 cookie a
listen stats
    mode http
    bind :8404
    stats enable
";

#[test]
fn units_may_be_spelled_out() {
    let spelled = FILE
        .replace("5000", "5sec")
        .replace("30m", "30min")
        .replace("inter 500", "inter 500msec");
    assert_eq!(complete(&spelled).objects, complete(FILE).objects);
}

#[test]
fn defaults_apply_and_the_rest_is_reported_by_line() {
    let import = complete(FILE);
    assert_eq!(
        spec(&import, "BackendTrafficPolicy", "main-db")["timeout"]["tcp"],
        json!({"connectTimeout": "20s", "retryTimeout": "3s", "idleTimeout": "1m30s"})
    );
    assert_eq!(
        spec(&import, "Backend", "main-db"),
        json!({
            "endpoints": [{"server": "a", "ip": "10.0.0.1", "port": 5432, "weight": 3}],
            "healthCheck": {"active": {"type": "TCP", "interval": "500ms", "retryInterval": "500ms", "timeout": "500ms", "initialState": "Down", "unhealthyThreshold": 2}, "panicThreshold": 0},
        })
    );
    assert_eq!(lines(&import), [2, 14], "{:#?}", import.diagnostics);
    assert!(!format!("{import:?}").contains("secret"));
}

#[test]
fn formatting_does_not_affect_output() {
    let expected = complete(FILE);
    for variant in [
        FILE.replace('\n', "\r\n"),
        FILE.replace('\n', "\r"),
        FILE.replace("    ", "\t").replace(' ', " \t"),
        FILE.replace("    ", ""),
        FILE.replace('\n', " # it's a comment\n"),
        FILE.replace("*:5432", "\"*:${PORT-5432}\""),
        FILE.replace("timeout connect 5000", "contimeout 5s"),
        format!("\u{feff}{}", FILE.trim_end()),
    ] {
        assert_eq!(complete(&variant), expected, "{variant:?}");
    }
}

#[test]
fn a_proxy_inherits_from_the_last_or_the_named_defaults() {
    let import = complete(
        "defaults first\nbalance leastconn\ndefaults second from first\noption allbackups\ndefaults\n\
         listen a from second\nbind :1\nno option allbackups\nserver a 10.0.0.1:1\ndefault-server backup\nserver b 10.0.0.2:1\n\
         listen b\nbind :2\nserver a 10.0.0.1:1\n",
    );
    let algorithm = |name: &str| spec(&import, "BackendTrafficPolicy", name)["loadBalancer"]["type"].clone();
    assert_eq!([algorithm("a"), algorithm("b")], ["LeastConnections", "RoundRobin"]);
    assert_eq!(
        spec(&import, "Backend", "a"),
        json!({
            "endpoints": [{"server": "a", "ip": "10.0.0.1", "port": 1}, {"server": "b", "ip": "10.0.0.2", "port": 1, "backup": true}],
            "standby": {"mode": "First", "failback": "Keep"},
        })
    );
}

#[test]
fn names_that_become_equal_are_numbered() {
    let import = complete("listen a_b\nbind :1\nserver a 10.0.0.1:1\nlisten a.b\nbind :2\nserver a 10.0.0.2:1\n");
    let route = find(&import, "TCPRoute", "a-b-2");
    assert_eq!(route["spec"]["parentRefs"][0]["name"], "a-b-2");
    assert_eq!(route["spec"]["rules"][0]["backendRefs"][0]["name"], "a-b-2");
    assert_eq!(spec(&import, "Backend", "a-b-2")["endpoints"][0]["ip"], "10.0.0.2");
}

#[test]
fn syntax_errors_name_their_line() {
    for (text, line, message) in [
        ("bind :1", 1, "outside any section"),
        ("global\nlog 'a", 2, "not closed"),
        ("listen a\nbind \":$PORT\"", 2, "PORT is not set"),
        ("global\n.if defined(A)", 2, "conditional"),
        ("listen a from b", 1, "no earlier defaults"),
        ("g\0l\0", 1, "UTF-16"),
    ] {
        let error = import(text.as_bytes(), &Files).expect_err(text);
        assert!(
            error.line == line && error.message.contains(message),
            "{text:?}: {error}"
        );
    }
}

#[test]
fn a_bad_value_leaves_only_its_service_out() {
    for (directive, message) in [
        ("timeout client 5S", "not a time"),
        ("server b 10.0.0.256:1", "neither an IP address"),
        ("server b 10.0.0.2:70000", "not a port"),
        ("server b 10.0.0.2:1 weight", "needs a value"),
        ("server b 10.0.0.2:1 send-proxy", "differs"),
        ("server b 10.0.0.2:1 weight 2000000", "would be invalid"),
        ("default_backend none", "0 backends"),
    ] {
        let text =
            format!("listen a\nbind :1\nserver a 10.0.0.1:1\n{directive}\nlisten b\nbind :2\nserver a 10.0.0.1:1\n");
        let import = translate(&text);
        assert_eq!(import.left_out, ["listen a"], "{directive}");
        assert!(
            (import.diagnostics.iter()).any(|found| found.is_error && found.message.contains(message)),
            "{:?}",
            import.diagnostics
        );
        assert_eq!(import.objects.len(), 4, "{directive}");
    }
}

#[test]
fn the_example_of_the_manual_is_translated() {
    let page = include_str!("../../../../docs/start/haproxy.md");
    let example = page
        .split("```haproxy\n")
        .nth(1)
        .and_then(|rest| rest.split("```").next());
    let import = complete(example.expect("an example"));
    assert_eq!(import.objects.len(), 5);
    assert!(!import.diagnostics.is_empty());
    for diagnostic in import.diagnostics {
        let line = format!("haproxy.cfg:{}: warning: {}", diagnostic.line, diagnostic.message);
        assert!(page.contains(&line), "{line}");
    }
}
