//! Promise: endpoints can be replaced under open transactions. A drain keeps sessions until its deadline and sends new
//! ones to the new endpoint. It then closes the rest at the configured rate, which paces the reconnects.
//!
//! Needs PostgreSQL, as Debian packages it. See docs/concepts/sessions.md.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Instant;

use guideway_chaos_tests::postgres::{Postgres, PsqlSession};
use guideway_chaos_tests::{Api, Cluster, manifest, wait};
use serde_json::{Value, json};

const NODES: usize = 3;

/// Transactions that end before the deadline.
const SHORT: usize = 12;

/// Transactions that are open at the deadline, the same number on each node.
const LONG: usize = 8 * NODES;

/// Sessions closed in a second, by the whole cluster.
const PACE: usize = 3;

#[expect(clippy::too_many_lines, reason = "one test scenario")]
pub(crate) fn drain_keeps_transactions_until_its_deadline(cluster: &Cluster) {
    let servers = [0, 1].map(|number| Postgres::start(cluster.addresses().endpoint(number)));
    let port = cluster.free_port();
    let api = cluster.api(0);
    let gateway = manifest::gateway("database", &[("postgres", port)]);
    api.apply(&gateway);
    api.apply(&manifest::backend("postgres", &[servers[0].address()]));
    api.apply(&manifest::tcp_route_to_backend(
        "postgres", "database", "postgres", "postgres",
    ));
    api.wait_condition(&gateway, "Programmed", "True");
    cluster.wait_caught_up(&[0, 1, 2]);
    for server in &servers {
        let own = format!(
            "create table who (port int); insert into who values ({}); create table work (n int)",
            server.address().port()
        );
        server.psql(server.address(), &own).expect("a table is made");
    }

    let mut short: Vec<PsqlSession> = (0..SHORT)
        .map(|number| transaction(cluster, &servers[0], port, number))
        .collect();
    let long: Vec<PsqlSession> = (0..LONG)
        .map(|number| {
            let mut session = transaction(cluster, &servers[0], port, SHORT + number);
            // A running query makes psql notice the close immediately.
            session.send("select pg_sleep(600);");
            session
        })
        .collect();
    wait_sessions(&api, servers[0].address(), SHORT + LONG);

    // The new endpoint comes in and the old one is drained; its sessions stay.
    api.apply(&manifest::backend(
        "postgres",
        &[servers[0].address(), servers[1].address()],
    ));
    let begins = drain("old", servers[0].address(), "1h");
    api.apply(&begins);
    for index in 0..NODES {
        wait::until(
            &format!("new sessions through node {index} go to the new endpoint"),
            || check_server(cluster, &servers[1], index, port, servers[1].address()),
        );
    }
    for index in 0..NODES {
        for _ in 0..5 {
            check_server(cluster, &servers[1], index, port, servers[1].address())
                .expect("no new session goes to an endpoint that is drained");
        }
    }
    // Transactions commit before the deadline.
    for (number, mut session) in short.drain(..).enumerate() {
        session.send("commit;");
        session
            .finish()
            .unwrap_or_else(|failure| panic!("transaction {number} was cut before the deadline: {failure}"));
    }
    let committed = servers[0].psql(servers[0].address(), "select count(*) from work");
    assert_eq!(committed.as_deref(), Ok(SHORT.to_string().as_str()));
    let status = api.read(&begins)["status"].clone();
    assert_eq!(status["phase"], "Draining", "{status}");

    // The rest are closed after the deadline, and reconnect immediately.
    let ends = drain("old", servers[0].address(), "1s");
    api.apply(&ends);
    let back = reconnect(cluster, &servers[1], port, long);
    let span = back[LONG - 1] - back[0];
    // The margin covers both ends of the interval, where each node may close several sessions at once.
    assert!(
        LONG as f64 <= PACE as f64 * span.as_secs_f64() + 3.0 * NODES as f64,
        "{LONG} clients came back within {span:?}, at a pace of {PACE} in a second"
    );
    api.wait_condition(&ends, "Drained", "True");
    let closed = "guideway_dataplane_sessions_closed_total";
    cluster.wait_sample(&[0, 1, 2], closed, &[("reason", "drained")], |count| {
        count == LONG as f64
    });
    // Uses the nodes' timestamps. A late close lengthens one gap and shortens the next, so the median shows the rate.
    let pauses = wait::until("every close is in a log", || pauses(cluster));
    let (median, asked) = (pauses[pauses.len() / 2], 1000 * NODES as u64 / PACE as u64);
    assert!(
        2 * median > asked,
        "each node is to close one session in {asked} ms, and closed them after {pauses:?}"
    );

    // The old endpoint returns to service.
    api.delete(&ends);
    let seen: BTreeSet<SocketAddr> = wait::until("both endpoints answer", || {
        let mut seen = BTreeSet::new();
        for _ in 0..20 {
            let port_of_server = servers[0].psql(cluster.listener(1, port), "select port from who")?;
            seen.extend(
                servers
                    .iter()
                    .map(Postgres::address)
                    .filter(|address| address.port().to_string() == port_of_server),
            );
        }
        if seen.len() == 2 {
            Ok(seen)
        } else {
            Err(format!("{seen:?}"))
        }
    });
    assert_eq!(seen.len(), 2);
}

/// Waits until each session is closed and its client reaches the new server. Returns the sorted reconnect times.
fn reconnect(cluster: &Cluster, server: &Postgres, port: u16, sessions: Vec<PsqlSession>) -> Vec<Instant> {
    let mut back: Vec<Instant> = std::thread::scope(|scope| {
        let clients = sessions.into_iter().enumerate().map(|(number, session)| {
            scope.spawn(move || {
                session
                    .finish()
                    .expect_err("a session that is left at the deadline is closed");
                let back = Instant::now();
                check_server(cluster, server, number % NODES, port, server.address())
                    .expect("a closed client reaches the new endpoint");
                back
            })
        });
        let clients: Vec<_> = clients.collect();
        clients
            .into_iter()
            .map(|client| client.join().expect("no client panics"))
            .collect()
    });
    back.sort_unstable();
    back
}

fn transaction(cluster: &Cluster, server: &Postgres, port: u16, number: usize) -> PsqlSession {
    let mut session = server.psql_session(cluster.listener(number % NODES, port));
    session.send(&format!("begin; insert into work values ({number});"));
    session
}

fn check_server(
    cluster: &Cluster,
    client: &Postgres,
    index: usize,
    port: u16,
    wanted: SocketAddr,
) -> Result<(), String> {
    let answer = client.psql(cluster.listener(index, port), "select port from who")?;
    if answer == wanted.port().to_string() {
        Ok(())
    } else {
        Err(answer)
    }
}

fn drain(name: &str, endpoint: SocketAddr, deadline: &str) -> Value {
    json!({
        "apiVersion": "guideway.dev/v1alpha1", "kind": "Drain", "metadata": {"name": name},
        "spec": {
            "target": {"endpoint": {"ip": endpoint.ip().to_string(), "port": endpoint.port()}},
            "deadline": deadline, "atDeadline": "Close", "pace": {"sessionsPerSecond": PACE, "jitterPercent": 0},
        },
    })
}

/// Live sessions toward an endpoint, as the API lists them.
fn sessions(api: &Api, endpoint: SocketAddr) -> Result<usize, String> {
    let path = format!("/apis/guideway.dev/v1alpha1/sessions?fieldSelector=spec.endpoint%3D{endpoint}");
    let answer = api.get(&path).map_err(|error| error.to_string())?;
    let items = answer.json()["items"].as_array().map(Vec::len);
    items.ok_or_else(|| format!("{}: {}", answer.status, answer.text()))
}

fn wait_sessions(api: &Api, endpoint: SocketAddr, wanted: usize) {
    wait::until(&format!("{wanted} sessions at {endpoint}"), || {
        match sessions(api, endpoint)? {
            found if found == wanted => Ok(()),
            found => Err(found.to_string()),
        }
    });
}

/// The sorted gaps in milliseconds between each node's `drained` closes, from the access logs.
fn pauses(cluster: &Cluster) -> Result<Vec<u64>, String> {
    let (mut closes, mut pauses) = (0, Vec::new());
    for index in 0..cluster.size() {
        let log = std::fs::read_to_string(cluster.log_file(index)).map_err(|error| error.to_string())?;
        let lines = log.lines().filter(|line| line.contains(r#""reason":"drained""#));
        let mut times: Vec<u64> = lines.filter_map(millisecond_of_day).collect();
        times.sort_unstable();
        closes += times.len();
        pauses.extend(times.windows(2).map(|pair| pair[1] - pair[0]));
    }
    pauses.sort_unstable();
    if closes == LONG {
        Ok(pauses)
    } else {
        Err(format!("{closes} of {LONG}"))
    }
}

/// From a line that begins with a time such as 2023-11-14T22:13:20.007Z.
fn millisecond_of_day(line: &str) -> Option<u64> {
    let (_, time) = line.split_once('T')?;
    let (time, _) = time.split_once('Z')?;
    let parts: Vec<u64> = time
        .split([':', '.'])
        .map(|part| part.parse().ok())
        .collect::<Option<_>>()?;
    match parts.as_slice() {
        [hours, minutes, seconds, milliseconds] => Some(((hours * 60 + minutes) * 60 + seconds) * 1000 + milliseconds),
        _ => None,
    }
}
