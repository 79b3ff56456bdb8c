//! Every data path obeys the lease, and holds new connections.

use std::io::Write;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use guideway_chaos_tests::lab::arrivals::Arrivals;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, REMOTE, Site, UNCONFIGURED, VICTIM};
use guideway_chaos_tests::lab::{NODES, name, others};
use guideway_chaos_tests::wait::{self, StopOnDrop};
use guideway_chaos_tests::workload::clients::{self, Connection};
use guideway_chaos_tests::workload::preamble::Preamble;
use guideway_chaos_tests::workload::servers::block;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{guideway, set_hold, wait_for_writer};

pub(super) const FIRST: u8 = ENDPOINTS[0];
pub(super) const SECOND: u8 = ENDPOINTS[1];

/// A route's objects, the Backend first.
pub(super) fn objects(site: &Site, route: &Route) -> Vec<Value> {
    let mut objects = route.objects();
    objects[0]["spec"]["singleWriter"] = json!({"holdNewSessions": "1m"});
    objects[0]["spec"]["healthCheck"] = json!({"active": {"type": "TCP", "timeout": "5s"}});
    objects[1]["spec"]["addresses"] = json!([{"value": site.addresses[IPV4]}]);
    objects
}

/// Proxy, NAT, DirectReturn and handover, each with its writer in box [`FIRST`].
pub(super) fn routes(site: &Site) -> Vec<Route> {
    let plain = [Mode::Proxy, Mode::Nat, Mode::DirectReturn].map(|mode| Route::new(site, "TCP", mode));
    let mut routes = Vec::from(plain);
    routes.push(Route::with_preamble(site, Preamble::ClientHello).with_servers(site));
    for route in &mut routes {
        route.endpoints.retain(|(address, _)| address.is_ipv4());
        site.lab.api(1).apply_together(&objects(site, route));
    }
    for route in &routes {
        route.wait_for_all(IPV4, route.mode.name(), |greeting| {
            greeting.endpoint == FIRST && Mode::of(greeting.peer.ip()) == route.mode
        });
    }
    routes
}

fn route_via(site: &Site, client: u8, node: u8) {
    let (address, node) = (site.addresses[IPV4], site.lab.v4(node));
    site.lab.must(client, &format!("ip route replace {address} via {node}"));
}

/// A connection for each route from a box whose packets pass a node, whatever happens to that node.
fn connect_through(site: &Site, client: u8, node: u8, routes: &[Route]) -> Vec<Connection> {
    let address = site.addresses[IPV4];
    if !site.lab.holders(address).contains(&node) {
        site.lab.move_to(address, node);
    }
    route_via(site, client, node);
    let open = |route: &Route| {
        let open = || Connection::open_with(route.preamble, route.target(IPV4), site.lab.v4(client));
        let mut connection = site.lab.inside(client, open).expect("a connection");
        connection.assert_echoes(64);
        connection
    };
    routes.iter().map(open).collect()
}

/// [`connect_through`], which waits for the handover.
pub(super) fn connect_old_clients(site: &Site, node: u8, routes: &[Route]) -> Vec<Connection> {
    let connections = connect_through(site, UNCONFIGURED, node, routes);
    for (route, connection) in routes
        .iter()
        .zip(&connections)
        .filter(|(route, _)| route.preamble != Preamble::None)
    {
        route.handed_over(site, connection.client);
    }
    connections
}

pub(super) fn switch_over(site: &Site, route: &Route, arguments: &str) -> Result<String, String> {
    guideway(site, &format!("switchover backend/{}", route.name), arguments)
}

/// Changes the writers while [`VICTIM`] cannot learn of it, and its clients keep sending.
fn stale_node_passes_nothing(site: &Site, fault: impl Fn(), heal: impl Fn()) {
    let routes = routes(site);
    let arrivals = Arrivals::start(&site.lab, &Vec::from_iter(routes.iter().map(|route| route.port)));
    let (senders, stop) = (
        Mutex::new(connect_old_clients(site, VICTIM, &routes)),
        AtomicBool::new(false),
    );
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| {
            while !stop.load(Relaxed) {
                let send = |connection: &mut Connection| connection.stream.write_all(block(0, 8)).is_ok();
                senders.lock().expect("a lock").retain_mut(send);
                wait::pause();
            }
        });
        routes.iter().for_each(|route| arrivals.wait_for(route.port, FIRST, 5));
        fault();
        site.lab.leader_among(&others(VICTIM));
        let switchovers = routes.iter().map(|route| scope.spawn(|| switch_over(site, route, "")));
        for switchover in Vec::from_iter(switchovers) {
            switchover.join().expect("no panic").expect("a switchover");
        }
        let node = wait::until("another node has the address", || {
            let holders = site.lab.holders(site.addresses[IPV4]);
            holders.into_iter().find(|node| *node != VICTIM).ok_or_else(String::new)
        });
        let opened = connect_through(site, REMOTE, node, &routes);
        senders.lock().expect("a lock").extend(opened);
        // The old clients retransmit meanwhile.
        routes
            .iter()
            .for_each(|route| arrivals.wait_for(route.port, SECOND, 50));
        heal();
        route_via(site, UNCONFIGURED, node);
        wait::until("the old writer's clients are reset", || {
            let senders = senders.lock().expect("a lock");
            let is_left = senders.iter().any(|connection| connection.greeting.endpoint == FIRST);
            (!is_left).then_some(()).ok_or_else(|| format!("{senders:#?}"))
        });
    });
    for route in &routes {
        let runs = arrivals.runs(route.port);
        assert_eq!(
            Vec::from_iter(runs.iter().map(|run| run.endpoint)),
            [FIRST, SECOND],
            "{}: {runs:?}",
            route.name
        );
    }
}

pub(crate) fn node_that_is_cut_off_passes_nothing(site: &mut Site) {
    let cut = || {
        ["ingress", "egress"]
            .into_iter()
            .for_each(|side| site.lab.drop_frames(&format!("second{VICTIM}"), side))
    };
    stale_node_passes_nothing(site, cut, || site.lab.pass_frames());
}

pub(crate) fn frozen_node_passes_nothing(site: &mut Site) {
    let signal = |signal: Signal| site.lab.signal(VICTIM, signal);
    stale_node_passes_nothing(site, || signal(Signal::STOP), || signal(Signal::CONT));
}

pub(crate) fn upgrades_and_the_loss_of_the_leader_close_no_connection(site: &mut Site) {
    let routes = routes(site);
    let leader = site.lab.leader();
    let node = others(leader)[0];
    let mut connections = connect_old_clients(site, node, &routes);
    site.lab.upgrade(node);
    connections
        .iter_mut()
        .for_each(|connection| connection.assert_echoes(4_000));
    site.lab.cut_power(leader);
    wait::until("the leader is marked down", || {
        let nodes = site.lab.api(node).nodes()?;
        let is_down = nodes
            .iter()
            .any(|one| one.name == name(leader) && one.object["status"]["live"] == false);
        is_down.then_some(()).ok_or_else(|| format!("{nodes:?}"))
    });
    for (route, connection) in routes.iter().zip(&mut connections) {
        connection.assert_echoes(4_000);
        assert_eq!(wait_for_writer(site, node, &route.name, |_| true), (FIRST, 1));
    }
    site.lab.power_on(leader);
    wait::until("all nodes vote", || site.lab.api(1).voters(NODES.len()));
    for (route, connection) in routes.iter().zip(&mut connections) {
        switch_over(site, route, "").expect("a switchover");
        assert!(clients::echo(&mut connection.stream, 1, 64).is_err(), "{}", route.name);
    }
}

/// The command ends only once a connection has been opened, which must wait for the next writer.
pub(crate) fn switchover_holds_new_connections(site: &mut Site) {
    for route in routes(site) {
        let [began, may_end] =
            ["began", "may-end"].map(|name| site.lab.boxes().folder(1).join(format!("{name}-{}", route.name)));
        let command = format!(
            "-- sh -c 'touch {}; until test -e {}; do sleep 0.05; done'",
            began.display(),
            may_end.display()
        );
        let (old, started) = (route.connect_to(IPV4, FIRST), AtomicUsize::new(0));
        std::thread::scope(|scope| {
            let switchover = scope.spawn(|| switch_over(site, &route, &command));
            wait::until("the command runs", || {
                began.exists().then_some(()).ok_or_else(String::new)
            });
            old.assert_reset();
            let held = Vec::from_iter((0..8).map(|_| {
                scope.spawn(|| {
                    started.fetch_add(1, Relaxed);
                    route.try_connect(IPV4)
                })
            }));
            wait::until_equal("the clients", &8, || started.load(Relaxed));
            site.wait_for_status("a switchover is in progress", true);
            assert!(held.iter().all(|client| !client.is_finished()), "{}", route.name);
            std::fs::write(&may_end, "").expect("a new file");
            let output = switchover.join().expect("no panic").expect("a switchover");
            let writer = SocketAddr::new(site.lab.v4(SECOND), route.port);
            assert!(
                output.contains(&format!("{writer} is the writer of epoch 2")),
                "{output}"
            );
            for client in held {
                let mut connection = client.join().expect("no panic").expect("a held connection");
                assert_eq!(connection.greeting.endpoint, SECOND, "{}", route.name);
                connection.assert_echoes(4_000);
            }
        });
        let failure = switch_over(site, &route, "-- false").expect_err("the command fails");
        assert!(failure.contains("the command failed"), "{failure}");
        assert_eq!(wait_for_writer(site, 1, &route.name, |_| true), (SECOND, 3));
    }
}

pub(crate) fn absent_writer_is_reported_and_refuses_after_the_hold(site: &mut Site) {
    let mut routes = routes(site);
    let backend = format!("default/{}", routes[0].name);
    let writer = SocketAddr::new(site.lab.v4(FIRST), routes[0].port).to_string();
    assert!(site.wait_for_status(&backend, true).contains(&writer));
    let labels = [("backend", backend.as_str()), ("endpoint", writer.as_str())];
    site.wait_sample(&NODES, "guideway_cluster_writer", &labels, 1.0);
    for route in &mut routes {
        route.servers.clear();
        set_hold(site, &route.name, "1s");
    }
    for route in &routes {
        site.wait_for_status(&format!("{} has no writer: no endpoint is eligible", route.name), true);
        let error = route.try_connect(IPV4).expect_err("there is no writer");
        let is_timeout = matches!(
            error.kind(),
            std::io::ErrorKind::TimedOut | std::io::ErrorKind::WouldBlock
        );
        assert!(!is_timeout, "{}: {error}", route.name);
    }
    let events = site.lab.guideway(1, "get events").expect("events");
    assert!(
        events.contains("WriterSelected") && events.contains("WriterLost"),
        "{events}"
    );
}
