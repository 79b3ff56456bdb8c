//! Idioms that keep all clients on one server.

use guideway_import::Import;
use serde_json::json;

use crate::{complete, listen, spec, translate};

const CHECK: &str = "option tcp-check\ntcp-check send AUTH\\ pw\\r\\n\ntcp-check expect string role:master";

/// The backends `votes1` and `votes2`.
fn voters() -> String {
    let section = |number: u8| {
        format!(
            "backend votes{number}\noption tcp-check\ntcp-check expect string 10.0.0.{number}\n\
             server a 10.0.1.1:26379 check\nserver b 10.0.1.2:26379 check\nserver c 10.0.1.3:26379 check\n"
        )
    };
    section(1) + &section(2)
}

fn with_use_server(rules: &str) -> String {
    listen(&format!(
        "{CHECK}\n{rules}\nserver r1 10.0.0.1:1 check\nserver r2 10.0.0.2:1 check"
    )) + &voters()
}

fn with_use_backend(default: &str, check_of_second: &str) -> String {
    format!(
        "frontend f\nbind :1\nacl up srv_is_up(r1/redis)\nuse_backend r1 if up {{ nbsrv(votes1) ge 2 }}\n\
         use_backend r2 if {{ srv_is_up(r2/redis) }} {{ nbsrv(votes2) gt 1 }}\n{default}\n\
         backend r1\n{CHECK}\nserver redis 10.0.0.1:1 check\nbackend r2\n{check_of_second}\nserver redis 10.0.0.2:1 check\n\
         backend any\n{CHECK}\nserver r1 10.0.0.1:1 check\nserver r2 10.0.0.2:1 check\n{}",
        voters()
    )
}

fn mentions_quorum(import: &Import) -> bool {
    (import.diagnostics.iter()).any(|found| found.message.contains("without a quorum of Guideway nodes"))
}

#[test]
fn sentinel_rules_become_quorums() {
    let by_server = with_use_server(
        "use-server r1 if { srv_is_up(r1) } { nbsrv(votes1) ge 2 }\nuse-server r2 if { nbsrv(votes2) ge 2 }",
    );
    for (text, name, weight) in [
        (by_server, "db", None),
        (with_use_backend("default_backend any", CHECK), "any", None),
        (with_use_backend("", CHECK), "r1", Some(0)),
    ] {
        let import = complete(&text);
        let expected = [1, 2].map(|number| {
            let quorum = json!({"backend": format!("votes{number}"), "minUp": 2});
            let mut endpoint = json!({"ip": format!("10.0.0.{number}"), "port": 1, "quorum": quorum});
            // Both servers of the merged Backend are called `redis`.
            if weight.is_none() {
                endpoint["server"] = json!(format!("r{number}"));
            }
            if let Some(weight) = weight {
                endpoint["weight"] = json!(weight);
            }
            endpoint
        });
        assert_eq!(spec(&import, "Backend", name)["endpoints"], json!(expected), "{text}");
        assert_eq!(spec(&import, "Backend", name)["singleWriter"], json!({}), "{text}");
        assert!(mentions_quorum(&import), "{text}");
        assert_eq!(
            spec(&import, "TCPRoute", name)["rules"][0]["backendRefs"][2],
            json!({"group": "guideway.dev", "kind": "Backend", "name": "votes2", "weight": 0})
        );
        let active = &spec(&import, "Backend", "votes2")["healthCheck"]["active"];
        assert_eq!(
            [&active["tcp"]["steps"][0]["expect"]["text"], &active["initialState"]],
            ["10.0.0.2", "Down"]
        );
    }
}

#[test]
fn other_uses_of_a_quorum_omit_the_service() {
    for text in [
        with_use_server("use-server r1 if { srv_is_up(r2) } { nbsrv(votes1) ge 2 }"),
        with_use_server("use-server r1 if { nbsrv(votes1) lt 2 }"),
        with_use_server("use-server r1 if { nbsrv(votes1) ge 2 } { src 10.0.0.0/8 }"),
        with_use_server("use-server r2 if { nbsrv(votes2) ge 2 }\nuse-server r1 if { nbsrv(votes1) ge 2 }"),
        with_use_server("use-server r1 if { nbsrv(votes1) ge 2 }").replace(":26379 check", ":26379"),
        with_use_backend("default_backend any", "option redis-check"),
        with_use_backend("default_backend any", CHECK).replace("if up ", "if "),
    ] {
        assert_eq!(translate(&text).left_out.len(), 1, "{text}");
    }
}

const STICKY: &str =
    "stick-table type ip size 1\nstick on dst\nserver a 10.0.0.1:1 check backup\nserver b 10.0.0.2:1 check";

#[test]
fn stick_on_dst_becomes_a_single_writer() {
    let import = complete(&listen(STICKY));
    let backend = spec(&import, "Backend", "db");
    assert_eq!(
        backend["endpoints"],
        json!([{"server": "b", "ip": "10.0.0.2", "port": 1}, {"server": "a", "ip": "10.0.0.1", "port": 1, "backup": true}])
    );
    assert_eq!(
        (&backend["singleWriter"], &backend["standby"]),
        (&json!({}), &json!(null))
    );
    assert_eq!(spec(&import, "BackendTrafficPolicy", "db")["affinity"], json!(null));
    assert!(mentions_quorum(&import));
}

#[test]
fn stick_on_dst_shares_one_entry_without_checks_or_with_a_shared_table() {
    let follower =
        "listen admin\nbind :5433\nstick on dst table db\nserver a 10.0.0.1:2 check backup\nserver b 10.0.0.2:2 check";
    for text in [listen(&STICKY.replace(" check", "")), listen(STICKY) + follower] {
        let import = complete(&text);
        let backend = spec(&import, "Backend", "db");
        assert_eq!(
            (&backend["singleWriter"], &backend["standby"]),
            (&json!(null), &json!({"mode": "First", "failback": "Keep"}))
        );
        let affinity = &spec(&import, "BackendTrafficPolicy", "db")["affinity"];
        assert_eq!(affinity["replication"], "Always");
        assert_eq!(
            [
                &affinity["clientIP"]["ipv4PrefixLength"],
                &affinity["clientIP"]["ipv6PrefixLength"]
            ],
            [0, 0]
        );
        assert!(!mentions_quorum(&import));
    }
}

#[test]
fn balance_first_overflows_at_maxconn() {
    let import = complete(&listen(
        "balance first\ndefault-server maxconn 5\nserver a 10.0.0.1:1\nserver b 10.0.0.2:1",
    ));
    assert_eq!(
        spec(&import, "Backend", "db")["standby"],
        json!({"mode": "First", "failback": "Keep", "overflow": true})
    );
}
