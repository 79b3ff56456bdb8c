//! Promise: a server leaves without cutting a request, and its users can come back to it until they are done.
//!
//! Needs root, nginx, Redis and the tools: ip.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use guideway_chaos_tests::lab::OUTSIDE;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site, VICTIM};
use guideway_chaos_tests::nginx::Nginx;
use guideway_chaos_tests::redis::{self, Redis};
use guideway_chaos_tests::scenario::Case;
use guideway_chaos_tests::wait;
use guideway_chaos_tests::workload::clients::Connection;
use guideway_chaos_tests::workload::pool::{Dialogue, Pool};
use guideway_chaos_tests::workload::preamble::Preamble;
use guideway_chaos_tests::workload::traffic;
use serde_json::json;

const SERVERS: [u8; 2] = [ENDPOINTS[0], ENDPOINTS[1]];
/// Each request takes longer than this, so a mere idle timeout would cut it.
const CLOSE_IDLE: &str = "--close-idle 80ms";

/// The numbers of the requests that have reached each box.
type Arrivals = Arc<Mutex<BTreeMap<u64, u8>>>;
/// Starts the server in a box; it stops when the result is dropped.
type Start<'a> = &'a dyn Fn(u8, &Arrivals) -> Box<dyn std::any::Any>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    Proxy,
    Nat,
    HandedOver,
}

pub(crate) fn rolling_restarts(paths: &[Path]) -> Vec<Case<Site>> {
    let cases = paths.iter().flat_map(|&path| {
        [
            Case::named(format!("rolling restart of nginx, {path:?}"), move |site: &Site| {
                of_nginx(site, path)
            }),
            Case::named(format!("rolling restart of Redis, {path:?}"), move |site: &Site| {
                of_redis(site, path)
            }),
        ]
    });
    cases.collect()
}

fn route(site: &Site, path: Path) -> Route {
    let mut route = match path {
        Path::Proxy => Route::without_servers(site, "TCP", Mode::Proxy),
        Path::Nat => Route::without_servers(site, "TCP", Mode::Nat),
        Path::HandedOver => Route::with_preamble(site, Preamble::ProxyHeader),
    };
    route.policy = json!({});
    route.endpoints = SERVERS.map(|number| (site.lab.v4(number), 1)).into();
    route
}

/// Records the number after each `request-` in the lines of a stream, until `is_last` holds for one.
fn record(stream: &TcpStream, number: u8, arrivals: &Arrivals, is_last: impl Fn(&str) -> bool) {
    for line in BufReader::new(stream).lines().map_while(Result::ok) {
        let digits = line
            .split("request-")
            .nth(1)
            .and_then(|rest| rest.split(['"', ' ']).next());
        (arrivals.lock().expect("no panic")).extend(digits.map(|digits| (digits.parse().expect(&line), number)));
        if is_last(&line) {
            return;
        }
    }
}

/// An application behind nginx, which takes its time.
fn start_application(site: &Site, number: u8, arrivals: &Arrivals) -> SocketAddr {
    let listener = TcpListener::bind((site.lab.v4(OUTSIDE), 0)).expect("a port");
    let (address, arrivals) = (listener.local_addr().expect("an address"), Arc::clone(arrivals));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let arrivals = Arc::clone(&arrivals);
            std::thread::spawn(move || {
                record(&stream, number, &arrivals, str::is_empty);
                #[expect(clippy::disallowed_methods, reason = "a slow server")]
                std::thread::park_timeout(Duration::from_millis(250));
                stream
                    .write_all(b"HTTP/1.0 200 OK\r\nContent-Length: 5\r\n\r\ndone\n")
                    .ok();
            });
        }
    });
    address
}

fn of_nginx(site: &Site, path: Path) {
    let route = route(site, path);
    let dialogue = Dialogue {
        request: |number| format!("GET /request-{number} HTTP/1.1\r\nHost: site.test\r\n\r\n"),
        last_line: "done",
    };
    restart_in_turn(site, &route, dialogue, &|number, arrivals| {
        let directives = format!(
            "location / {{ proxy_pass http://{}; }}",
            start_application(site, number, arrivals)
        );
        let address = SocketAddr::new(site.lab.v4(number), route.port);
        Box::new(site.lab.inside(number, || Nginx::serving(address, "", &directives)))
    });
}

fn of_redis(site: &Site, path: Path) {
    let route = route(site, path);
    let start = |number| {
        site.lab
            .inside(number, || Redis::start(site.lab.boxes().host(number), route.port))
    };
    let primary = start(ENDPOINTS[2]);
    redis::ask(primary.address(), &["config", "set", "repl-diskless-sync-delay", "0"]).expect("set");
    let dialogue = Dialogue {
        request: |number| format!("XREAD BLOCK 250 STREAMS request-{number} $\r\n"),
        last_line: "*-1",
    };
    restart_in_turn(site, &route, dialogue, &|number, arrivals| {
        let replica = start(number);
        let (host, port) = (primary.address().ip().to_string(), route.port.to_string());
        redis::ask(replica.address(), &["config", "set", "masterauth", redis::PASSWORD]).expect("set");
        redis::ask(replica.address(), &["replicaof", &host, &port]).expect("a replica");
        wait::until("the replica is in sync", || {
            let role = redis::ask(replica.address(), &["role"])?;
            role.contains("connected").then_some(()).ok_or(role)
        });
        redis::ask(replica.address(), &["config", "set", "protected-mode", "no"]).expect("open");
        redis::ask(replica.address(), &["acl", "setuser", "default", "nopass"]).expect("no password");
        let (mut monitor, arrivals) = (
            TcpStream::connect(replica.address()).expect("a connection"),
            Arc::clone(arrivals),
        );
        monitor.write_all(b"MONITOR\r\n").expect("room");
        record(&monitor, number, &arrivals, |line| line == "+OK");
        std::thread::spawn(move || record(&monitor, number, &arrivals, |_| false));
        Box::new(replica)
    });
}

fn start_pool(site: &Site, route: &Route, dialogue: Dialogue) -> Pool {
    let (target, from, preamble) = (
        route.target(IPV4),
        SocketAddr::new(site.lab.v4(OUTSIDE), 0),
        route.preamble,
    );
    Pool::start(16, dialogue, move || {
        let mut stream = traffic::connect_from(target, from)?;
        stream.write_all(&preamble.encode(stream.local_addr()?))?;
        Ok(stream)
    })
}

/// Restarts both servers with `--close-idle`, and then with `--close-after` until that has cut a request.
fn restart_in_turn(site: &Site, route: &Route, dialogue: Dialogue, start: Start<'_>) {
    let arrivals = Arrivals::default();
    let mut servers = BTreeMap::from(SERVERS.map(|number| (number, start(number, &arrivals))));
    route.apply(site);
    site.lab.api(1).wait_condition(&route.gateway(), "Programmed", "True");
    site.wait_for_members();
    let pool = start_pool(site, route, dialogue);
    let mut restart = |number: u8, flags: &str| {
        let endpoint = SocketAddr::new(site.lab.v4(number), route.port);
        wait::until(&format!("{endpoint} has sessions in mode {:?}", route.mode), || {
            let list = site
                .lab
                .guideway(1, &format!("sessions list --endpoint {endpoint} -o json"))?;
            let has_mode = list.contains(match route.mode {
                Mode::Proxy => "\"reason\": \"Proxy\"",
                _ => "\"forwarding\": \"NAT\"",
            });
            has_mode.then_some(()).ok_or(list)
        });
        let began = Instant::now();
        (site.lab.guideway(1, &format!("drain {endpoint} {flags} --timeout 90s"))).expect("drained");
        writeln!(
            std::io::stderr(),
            "{} was drained with {flags} in {:.1?}",
            route.name,
            began.elapsed()
        )
        .ok();
        servers.remove(&number);
        servers.insert(number, start(number, &arrivals));
        site.lab
            .guideway(1, &format!("undrain {endpoint}"))
            .expect("in service");
    };
    let cut = || {
        let (failures, arrivals) = (pool.failures(), arrivals.lock().expect("no panic"));
        Vec::from_iter(failures.into_iter().filter(|(number, _)| arrivals.contains_key(number)))
    };
    for number in SERVERS {
        restart(number, CLOSE_IDLE);
    }
    let failures = Vec::from_iter(pool.failures().into_values());
    let fins = failures
        .iter()
        .filter(|kind| **kind == ErrorKind::UnexpectedEof)
        .count();
    assert_eq!(cut(), [], "{}", route.name);
    // A request that arrives during the close itself gets a reset.
    assert!(fins >= 15 && failures.len() - fins <= 1, "{}: {failures:?}", route.name);
    let reached = BTreeSet::from_iter(arrivals.lock().expect("no panic").values().copied());
    assert_eq!(reached, SERVERS.into());

    let mut turns = SERVERS.into_iter().cycle();
    wait::until("a deadline cuts a request", || {
        restart(turns.next().expect("endless"), "--close-after 1s");
        cut().first().map(drop).ok_or_else(String::new)
    });
}

/// The new owner of the address has seen no packet of one of the connections. That one has only had its greeting, because a request
/// just before the loss may not be reported, and the connection then counts as busy.
pub(crate) fn idle_connections_of_a_lost_node_are_closed(site: &mut Site) {
    let route = Route::served(site, "TCP", Mode::Nat);
    site.gather_on(VICTIM);
    let [mut connection, silent] = [(); 2].map(|()| route.connect_to(IPV4, ENDPOINTS[0]));
    connection.assert_echoes(100);
    site.wait_for_handovers([&route]);
    site.lose_victim();
    connection.assert_echoes(100);
    let endpoint = SocketAddr::new(site.lab.v4(ENDPOINTS[0]), route.port);
    (site
        .lab
        .guideway(1, &format!("drain {endpoint} {CLOSE_IDLE} --timeout 90s")))
    .expect("drained");
    for connection in [connection, silent] {
        assert_eq!(
            connection.stream.peek(&mut [0]).map_err(|error| error.kind()),
            Ok(0),
            "{connection:?}"
        );
    }
}

pub(crate) fn users_reconnect_to_their_desktops(site: &mut Site) {
    let (users, newcomers) = (
        [30, 38].map(|first| site.add_clients(first)).concat(),
        site.add_clients(46),
    );
    for mode in [Mode::Proxy, Mode::Nat] {
        let mut route = Route::new(site, "TCP", mode);
        route.policy = json!({"affinity": {"type": "ClientIP"}});
        route.endpoints.retain(|(address, _)| address.is_ipv4());
        route.apply(site);
        route.wait_for_all(IPV4, mode.name(), |greeting| Mode::of(greeting.peer.ip()) == mode);
        let servers = |clients: &[IpAddr]| {
            let open = |client: &IpAddr| Connection::open(route.target(IPV4), *client).expect("a connection");
            Vec::from_iter(clients.iter().map(|client| open(client).greeting.endpoint))
        };
        let before = servers(&users);
        let endpoint = SocketAddr::new(site.lab.v4(before[0]), route.port);
        let drain = |flags: &str| site.lab.guideway(1, &format!("drain {endpoint} {flags}"));
        drain("--keep-affinity --no-wait").expect("draining");
        let kept = (servers(&[&users[..], &[site.lab.v4(OUTSIDE)]].concat()).iter())
            .filter(|number| **number == before[0])
            .count();
        wait::until("the drain says what it waits for", || {
            let output = drain("--timeout 1s").expect_err("clients are left");
            let text = format!("{kept} kept by affinity (--reset keep-affinity, or affinity: Move, would");
            output.contains(&text).then_some(()).ok_or(output)
        });
        for node in [1, 2] {
            site.gather_on(node);
            assert_eq!(servers(&users), before, "{mode:?} on node {node}");
            assert!(!servers(&newcomers).contains(&before[0]), "{mode:?} on node {node}");
        }
        drain("--close-after 1s").expect("drained");
        wait::until("the users have moved", || {
            let after = servers(&users);
            (!after.contains(&before[0]))
                .then_some(())
                .ok_or_else(|| format!("{after:?}"))
        });
    }
}
