//! A connection that is handed over stays one session.

use guideway_chaos_tests::lab::NODES;
use guideway_chaos_tests::lab::route::Route;
use guideway_chaos_tests::lab::site::{FAMILIES, IPV4, Site};
use guideway_chaos_tests::workload::preamble::{Preamble, TLS_NAME};
use guideway_chaos_tests::workload::servers::GREETING_BYTES;
use guideway_chaos_tests::{manifest, wait};
use serde_json::{Value, json};

use super::routes;

pub(crate) fn a_session_keeps_its_name_counters_limits_and_log_line(site: &mut Site) {
    site.disable_offload(NODES);
    let routes = routes(site, 1);
    for (route, family) in routes.iter().zip(FAMILIES) {
        one_session(site, route, family);
    }
    wait_for_no_trace(site, &routes);

    let [by_name, by_header] = &routes;
    by_name.apply_client_policy(site, json!({"connection": {"connectionLimit": {"value": 1}}}));
    let wait_until_full = || {
        wait::until("the limit refuses a second connection", || {
            match by_name.try_connect(IPV4) {
                Ok(second) => Err(format!("{second:?}")),
                Err(_) => Ok(()),
            }
        });
    };
    let connect = || {
        wait::until("a free place", || {
            by_name.try_connect(IPV4).map_err(|error| error.to_string())
        })
    };
    wait::until("the limit is in force", || {
        let pair = (connect(), by_name.try_connect(IPV4));
        pair.1.err().ok_or_else(|| "two connections".to_owned())
    });
    let (mut limited, mut relayed) = (connect(), by_header.connect(IPV4));
    let name = by_name.handed_over(site, limited.client)["metadata"]["name"].take();
    assert!(by_name.try_connect(IPV4).is_err(), "it no longer counts");

    site.lab.upgrade(1);
    limited.assert_echoes(5000);
    assert_eq!(by_name.handed_over(site, limited.client)["metadata"]["name"], name);
    wait_until_full();

    // A drained node closes its proxied connections at the deadline, but not these.
    site.wait_for_handovers(&routes);
    let mut drain = manifest::node_drain("box-1");
    (drain["spec"]["deadline"], drain["spec"]["atDeadline"]) = (json!("1s"), json!("Close"));
    site.lab.api(1).apply(&drain);
    site.wait_for_takeover(&[2, 3]);
    for (route, connection) in [(by_name, &mut limited), (by_header, &mut relayed)] {
        connection.assert_echoes(5000);
        let session = wait::until("another node lists it", || {
            let session = route.handed_over(site, connection.client);
            (session["spec"]["node"] != "box-1")
                .then(|| session.clone())
                .ok_or_else(|| session.to_string())
        });
        assert!(session.to_string().contains(&route.name), "{session}");
    }
    wait_until_full();
    limited.close().expect("an orderly close");
    assert_eq!(by_name.logged(site, limited.client, "client_fin")["sni"], TLS_NAME);
    connect();
    site.lab.cut_power(1);
    relayed.assert_echoes(5000);
}

fn one_session(site: &Site, route: &Route, family: usize) {
    let mut connection = route.connect(family);
    let client = route.reported(connection.client);
    let first = route.session(site, client);
    connection.assert_echoes(3000);
    let handed_over = route.handed_over(site, connection.client);
    assert_eq!(handed_over["metadata"]["name"], first["metadata"]["name"]);
    connection.assert_echoes(40_000);
    connection.close().expect("an orderly close");
    let line = route.logged(site, client, "client_fin");
    let (preamble, name, peer) = match route.preamble {
        Preamble::ClientHello => (route.preamble.encode(client).len(), json!(TLS_NAME), Value::Null),
        _ => (0, Value::Null, json!(connection.client)),
    };
    assert_eq!(
        json!([
            line["bytes_to_endpoint"],
            line["bytes_to_client"],
            line["sni"],
            line["peer"]
        ]),
        json!([
            preamble + 43_000,
            route.preamble.response().len() + GREETING_BYTES + 43_000,
            name,
            peer
        ]),
        "{line}"
    );
    let mut lines = site.access_log();
    lines.retain(|other| other["client"] == line["client"] && other["source"] == line["source"]);
    assert_eq!(lines, [line]);

    // Closing it by its name resets both sides.
    let killed = route.connect(family);
    site.lab.api(1).delete(&route.handed_over(site, killed.client));
    killed.assert_reset();
    let sockets = format!("ss -Htn state established 'sport = :{}'", route.port);
    wait::until("the endpoint's socket is gone", || {
        let sockets = site.lab.must(killed.greeting.endpoint, &sockets);
        sockets.trim().is_empty().then_some(()).ok_or(sockets)
    });
}

/// Waits until an open connection has neither a socket nor a conntrack entry on the node, and none is active after its close.
fn wait_for_no_trace(site: &Site, routes: &[Route]) {
    site.lab.must(
        1,
        "nft 'add table inet tracked; add chain inet tracked input { type filter hook input priority 0; }; \
        add rule inet tracked input ct state invalid drop'",
    );
    for (route, family) in routes.iter().zip(FAMILIES) {
        let mut connection = route.connect(family);
        route.handed_over(site, connection.client);
        let find = format!(
            "ss -Htn state established 'sport = :{0} or dport = :{0}'; awk '/ESTABLISHED.* dport={0} /' /proc/net/nf_conntrack",
            route.port
        );
        wait::until("the node has forgotten the connection", || {
            let found = site.lab.must(1, &find);
            found.trim().is_empty().then_some(()).ok_or(found)
        });
        connection.assert_echoes(64);
    }
    wait::until("no session is active", || {
        let active = site.sample(&NODES, "guideway_dataplane_sessions_active", &[]);
        (active == 0.0).then_some(()).ok_or_else(|| active.to_string())
    });
}
