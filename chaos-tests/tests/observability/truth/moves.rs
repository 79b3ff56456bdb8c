//! The reports of a planned move and of a power cut.

use std::io::{Read, Write};
use std::net::Shutdown;

use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site, VICTIM};
use guideway_chaos_tests::lab::{self, OUTSIDE};
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::Connection;
use guideway_chaos_tests::workload::servers::SMALL;
use serde_json::{Value, json};

use super::{OWN, forwarded_and_proxied, stats};

const BUSY: usize = 2;

/// Five forwarded connections and two proxied ones through a node, which its peers have had the time to count. The server sends on the first
/// two, and the others are idle.
fn connections(site: &Site, node: u8) -> ([Route; 2], [Connection; 7]) {
    let routes = forwarded_and_proxied(site);
    site.gather_on(node);
    let mut connections = [0, 0, 0, 0, 0, 1, 1].map(|route| routes[route].connect(IPV4));
    for connection in &mut connections[..BUSY] {
        connection.stream.write_all(&[SMALL.command]).expect("room");
    }
    wait::until("the last connection is older than several counts", || {
        let session = routes[1].session(site, connections[6].client);
        (session["status"]["ageSeconds"].as_u64() >= Some(4))
            .then_some(())
            .ok_or_else(String::new)
    });
    (routes, connections)
}

pub(crate) fn planned_move_names_a_stale_neighbor(site: &mut Site) {
    let (routes, mut connections) = connections(site, 1);
    let (address, stale) = (site.addresses[IPV4], ENDPOINTS[2]);
    let mac = |number| {
        site.lab
            .must(number, "cat /sys/class/net/eth0/address")
            .trim()
            .to_owned()
    };
    site.lab
        .must(stale, &format!("ip neigh replace {address} lladdr {} dev eth0", mac(1)));
    let send = format!("bash -c 'while :; do echo >/dev/udp/{address}/9; read -rt 0.05 <> <(:) || :; done'");
    let sender = site.lab.boxes().start(stale, &send);
    let printed = site
        .lab
        .guideway(1, &format!("address move {address} --to {}", lab::name(2)))
        .expect("a move");
    drop(sender);
    site.lab.must(stale, &format!("ip neigh del {address} dev eth0"));
    let expected = [
        "unserved for 0 ms",
        "forwarded sessions resumed: 2\n",
        "without packets in both directions yet: 3\n",
        "continue on the previous owner: 2\n",
        "proxied connections lost: 0\n",
        &format!("still sending to the previous owner: {}", mac(stale)),
    ];
    assert!(expected.iter().all(|line| printed.contains(line)), "{printed}");
    assert!(
        [OUTSIDE, 2, 3].iter().all(|number| !printed.contains(&mac(*number))),
        "{printed}"
    );
    connections[BUSY..]
        .iter_mut()
        .for_each(|connection| connection.assert_echoes(100));
    drop(routes);
}

/// The peers get the first record of each further connection, and nothing more.
fn block_stream(site: &Site) {
    site.lab.must(
        VICTIM,
        "nft 'add table inet stream; add chain inet stream output { type filter hook output priority 0; }; \
         add rule inet stream output meta l4proto tcp tcp sport 7444 drop'",
    );
}

/// The client ignores resets in TIME-WAIT, so it answers keepalives for a minute after its close.
pub(crate) fn ended_direct_return_connection_leaves_the_list(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::DirectReturn);
    site.gather_on(VICTIM);
    site.lab.must(OUTSIDE, "echo 1 >/proc/sys/net/ipv4/tcp_rfc1337");
    let mut survivor = route.connect(IPV4);
    block_stream(site);
    let short = route.connect(IPV4);
    socket2::SockRef::from(&short.stream)
        .set_linger(None)
        .expect("a socket");
    short.close().expect("a clean close");
    drop(short);
    site.lose_victim();
    survivor.assert_echoes(1000);
    assert_nothing_is_left(site, &route, &mut [survivor]);
    site.lab.must(OUTSIDE, "echo 0 >/proc/sys/net/ipv4/tcp_rfc1337");
}

pub(crate) fn power_cut_is_reported_and_leaves_no_session_behind(site: &mut Site) {
    let (routes, mut connections) = connections(site, VICTIM);
    let address = site.addresses[IPV4];
    site.lab.guideway(1, "status --check").expect("no problem");
    block_stream(site);
    for number in 0..20 {
        let mut short = routes[0].connect(IPV4);
        if number % 2 == 0 {
            socket2::SockRef::from(&short.stream)
                .set_linger(None)
                .expect("a socket");
            short.close().expect("a clean close");
            assert_eq!(short.stream.read(&mut [0]).ok(), Some(0));
        }
    }
    site.lose_victim();
    let api = site.lab.api(1);
    let report = wait::until("the move has a report", || {
        let status = api
            .get(&format!("{OWN}/floatingaddresses/{address}"))
            .map_err(|error| error.to_string())?
            .json()["status"]
            .clone();
        let last = Some(&status["lastMove"]).filter(|last| last["reason"] == "OwnerLost" && last["report"].is_object());
        last.map(|last| last["report"].clone())
            .ok_or_else(|| status.to_string())
    });
    assert_eq!(
        json!(["lostConnections", "resetConnections", "lossReason", "resumedSessions"].map(|field| &report[field])),
        json!([2, 2, "NodeLost", BUSY]),
        "{report}"
    );
    assert!(
        report["unservedMilliseconds"].as_u64() > Some(0) && report["unconfirmedSessions"].as_u64() >= Some(3),
        "{report}"
    );
    let events = api.list("/api/v1/events", 500).expect("events");
    let is_failover = |event: &&Value| {
        event["message"]
            .as_str()
            .is_some_and(|text| text.starts_with(&format!("{address} moved")) && text.contains("OwnerLost"))
    };
    let messages = Vec::from_iter(
        events
            .iter()
            .filter(is_failover)
            .map(|event| event["message"].to_string()),
    );
    assert!(
        matches!(&messages[..], [one] if one.contains("proxied connections lost: 2")),
        "{messages:?}"
    );

    connections[..BUSY]
        .iter()
        .for_each(|connection| connection.stream.shutdown(Shutdown::Write).expect("a FIN"));
    for connection in &mut connections[..BUSY] {
        connection
            .stream
            .read_to_end(&mut Vec::new())
            .expect("the server's FIN");
    }
    let status = assert_nothing_is_left(site, &routes[0], &mut connections[BUSY..5]);
    assert!(status["history"]["incompleteSteps"].as_u64() > Some(0), "{status}");
}

/// Returns the route's statistics, with the history of the last minute.
fn assert_nothing_is_left(site: &Site, route: &Route, survivors: &mut [Connection]) -> Value {
    wait::until("only the connections that exist are listed", || {
        let sessions = site.lab.api(1).list(&format!("{OWN}/sessions"), 500)?;
        (sessions.len() == survivors.len())
            .then_some(())
            .ok_or_else(|| json!(sessions).to_string())
    });
    survivors
        .iter_mut()
        .for_each(|connection| connection.assert_echoes(100));
    let status = stats(site, route, None, "history=1m").expect("statistics");
    assert_eq!(status["total"]["errors"], 0, "{status}");
    site.wait_for_status(&format!("node {}: NodeLost", lab::name(VICTIM)), true);
    assert!(site.lab.guideway(1, "status --check").is_err());
    status
}
