//! Promise: `guideway upgrade` loses no connection, flow or byte and refuses no client, and a new process that fails
//! leaves the old one serving. `GUIDEWAY_SOAK=1` selects 5 000 connections, 5 000 flows and 500 new connections a
//! second.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixDatagram;

use guideway_chaos_tests::in_place::Node;
use guideway_chaos_tests::in_place::load::{Load, Size};
use guideway_chaos_tests::workload::traffic::{self, Session};
use guideway_chaos_tests::{Addresses, Endpoint, binary, http, manifest, process, samples, wait};
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

const SMALL: Size = Size {
    connections: 40,
    flows: 20,
    rate: 50,
};

/// The points before the commit at which the mutant binary can signal itself.
const STEPS: [&str; 6] = ["started", "checked", "store-opened", "prepared", "copied", "received"];

struct Fixture {
    node: Node,
    addresses: Addresses,
    folder: TempDir,
}

impl Fixture {
    fn start(settings: &[&str], variables: &[&str]) -> Fixture {
        let (addresses, folder) = (Addresses::claim(), tempfile::tempdir().expect("a directory"));
        let node = Node::init(folder.path(), addresses.base(), settings, variables);
        Fixture {
            node,
            addresses,
            folder,
        }
    }

    fn load(&self, size: Size) -> Load {
        Load::start(&self.node, &self.addresses, size)
    }

    fn assert_intact(&self, checked: Result<(), String>, when: &str) {
        checked.unwrap_or_else(|lost| panic!("{when}: {lost}\n{}", self.node.log()));
    }

    /// An executable shell script.
    fn script(&self, name: &str, line: &str) -> String {
        let path = self.folder.path().join(name);
        std::fs::write(&path, format!("#!/bin/sh\n{line}\n")).expect("written");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).expect("chmod");
        path.display().to_string()
    }

    /// Checks that the upgrade fails for this reason, and that the same process still commits writes.
    fn assert_fails(&mut self, arguments: &[&str], reason: &str) {
        let pid = self.node.pid();
        let failure = self.node.try_upgrade(arguments).expect_err(reason);
        let is_explained = failure.contains(reason) && failure.contains("The old process is still serving.");
        assert!(is_explained, "expected {reason:?}: {failure}\n{}", self.node.log());
        assert!(process::is_running(pid), "{}", self.node.log());
        self.node.api().apply(&manifest::config_map("written", &failure));
    }

    /// Sends a signal to the new process at each step.
    fn assert_survives(&mut self, signal: &str, arguments: &[&str], reason: &str) {
        let mut load = self.load(SMALL);
        for step in STEPS {
            let mutant = binary::mutant();
            let line = format!(
                "GUIDEWAY_UPGRADE_FAULT={signal}:{step} exec '{}' \"$@\"",
                mutant.display()
            );
            let script = self.script(step, &line);
            self.assert_fails(&[&["--binary", script.as_str()][..], arguments].concat(), reason);
            self.assert_intact(load.check(), step);
        }
        self.node.upgrade();
        self.assert_intact(load.finish(), "at the end");
    }

    /// Routes a TCP listener to these endpoints.
    fn expose(&self, endpoints: &[SocketAddr], policies: &[serde_json::Value]) -> SocketAddr {
        let address = IpAddr::from(self.addresses.base());
        let listener = SocketAddr::new(address, self.addresses.free_port());
        let objects = [
            manifest::gateway("edge", &[("tcp", listener.port())]),
            manifest::backend("app", endpoints),
            manifest::tcp_route_to_backend("app", "edge", "tcp", "app"),
        ];
        self.node.api().apply_together(&[&objects[..], policies].concat());
        self.node.api().wait_condition(&objects[0], "Programmed", "True");
        listener
    }

    fn open(&self, listener: SocketAddr, client: u8) -> Session {
        wait::until("a session", || {
            Session::open(listener, self.addresses.client(client)).map_err(|error| error.to_string())
        })
    }
}

fn ten_upgrades(driver: &str) {
    let size = match std::env::var_os("GUIDEWAY_SOAK") {
        Some(_) => Size::FULL,
        None => Size {
            connections: 300,
            flows: 300,
            rate: 100,
        },
    };
    let mut fixture = Fixture::start(&[&format!("data.driver = \"{driver}\""), "data.threads = 2"], &[]);
    let mut load = fixture.load(size);
    for number in 1..=10 {
        let output = fixture.node.upgrade();
        assert!(!output.contains("stay in the old process"), "{output}");
        fixture.assert_intact(load.check(), &format!("after upgrade {number}"));
    }
    fixture.assert_intact(load.finish(), "at the end");
    wait::until("only the flows are left, and the gauge knows", || {
        let page = fixture.node.member.metrics();
        let active = ["held", "short"]
            .map(|listener| samples::sum(&page, "guideway_dataplane_sessions_active", &[("listener", listener)]));
        let flows = samples::sum(&page, "guideway_dataplane_sessions_active", &[("listener", "flows")]);
        let is_right = active == [0.0; 2] && flows == (size.flows + 1) as f64;
        is_right
            .then_some(())
            .ok_or(format!("{active:?} connections, {flows} flows"))
    });
}

#[test]
fn ten_upgrades_lose_nothing_with_epoll() {
    ten_upgrades("epoll");
}

#[test]
fn ten_upgrades_lose_nothing_with_io_uring() {
    ten_upgrades("io_uring");
}

#[test]
fn old_process_survives_a_killed_successor() {
    Fixture::start(&[], &[]).assert_survives("KILL", &[], "the new process ended (signal: 9");
}

#[test]
fn old_process_survives_a_hung_successor() {
    Fixture::start(&[], &[]).assert_survives("STOP", &["--timeout", "2"], "did not respond for 2s");
}

#[test]
fn a_busy_successor_may_exceed_the_timeout() {
    let mut fixture = Fixture::start(&[], &[]);
    let line = format!(
        r#"exec bash -c 'while ((SECONDS < 5)); do :; done; exec "$0" "$@"' '{}' "$@""#,
        binary::guideway().display()
    );
    let script = fixture.script("busy", &line);
    let upgraded = fixture.node.try_upgrade(&["--binary", &script, "--timeout", "3"]);
    upgraded.unwrap_or_else(|failure| panic!("{failure}\n{}", fixture.node.log()));
}

#[test]
fn bad_binary_or_configuration_is_explained() {
    let mut fixture = Fixture::start(&[], &[]);
    let load = fixture.load(SMALL);
    fixture.assert_fails(&["--binary", "/no/such/binary"], "cannot run /no/such/binary");
    // Like 0.1.0, the binary then meets a flag that it does not know.
    let line = format!("exec '{}' \"$@\" --unknown", binary::guideway().display());
    let old = fixture.script("old", &line);
    fixture.assert_fails(&["--binary", &old], "too old");

    let path = fixture.node.member.config().to_owned();
    let valid = std::fs::read_to_string(&path).expect("the configuration");
    std::fs::write(&path, format!("{valid}data.threads = \"many\"\n")).expect("written");
    fixture.assert_fails(&[], "data.threads");
    let busy = std::net::TcpListener::bind((fixture.addresses.base(), 0)).expect("a free port");
    let port = busy.local_addr().expect("bound").port();
    std::fs::write(&path, valid.replace(":7445", &format!(":{port}"))).expect("written");
    fixture.assert_fails(&[], "cannot bind metrics.listen");
    fixture.assert_intact(load.finish(), "at the end");

    process::signal(fixture.node.pid(), Signal::TERM);
    fixture.node.wait_for_exit(fixture.node.pid());
    let failure = fixture.node.try_upgrade(&[]).expect_err("no node runs");
    assert!(failure.contains("no node listens on"), "{failure}");
}

#[test]
fn a_changed_configuration_takes_effect() {
    let mut fixture = Fixture::start(&["data.threads = 2", "data.driver = \"epoll\""], &[]);
    let mut load = fixture.load(SMALL);
    let path = fixture.node.member.config().to_owned();
    let original = std::fs::read_to_string(&path).expect("the configuration");
    for (threads, driver, port) in [(3, "io_uring", 7446), (1, "epoll", 7447)] {
        let text = original
            .replace("threads = 2", &format!("threads = {threads}"))
            .replace("epoll", driver)
            .replace(":7445", &format!(":{port}"));
        std::fs::write(&path, text).expect("written");
        fixture.node.upgrade();
        fixture.assert_intact(load.check(), driver);
        let tasks = std::fs::read_dir(format!("/proc/{}/task", fixture.node.pid())).expect("it runs");
        let names = tasks
            .flatten()
            .filter_map(|task| std::fs::read_to_string(task.path().join("comm")).ok());
        assert_eq!(names.filter(|name| name.starts_with("relay-")).count(), threads);
        let url = format!("http://{}:{port}/metrics", fixture.addresses.base());
        assert_eq!(http::get(&url).expect("metrics on the new port").status, 200);
        wait::until("the cluster knows the new settings", || {
            let status = fixture.node.api().nodes()?[0].object["status"].clone();
            let is_new = status["driver"]["name"] == driver && status["metricsURL"] == url.as_str();
            is_new.then_some(()).ok_or(status.to_string())
        });
    }
    fixture.assert_intact(load.finish(), "at the end");
}

#[test]
fn sessions_keep_ids_ages_and_counters() {
    let mut fixture = Fixture::start(&[], &[]);
    let endpoint = Endpoint::start("app", fixture.addresses.endpoint(0));
    let listener = fixture.expose(&[endpoint.address()], &[]);
    let mut session = fixture.open(listener, 0);
    session.echo("before").expect("an echo");
    let api = fixture.node.api();
    api.delete(&manifest::gateway("edge", &[]));
    let listed = || -> Result<BTreeMap<String, [Option<u64>; 3]>, String> {
        let sessions = api.list("/apis/guideway.dev/v1alpha1/sessions", 10)?;
        let rows = sessions.iter().map(|session| {
            let fields = ["ageSeconds", "bytesFromClient", "bytesFromEndpoint"];
            (
                session["metadata"]["name"].to_string(),
                fields.map(|field| session["status"][field].as_u64()),
            )
        });
        Ok(rows.collect())
    };
    let (id, [age, bytes @ ..]) = wait::until("a session of three seconds", || {
        let old = listed()?.into_iter().find(|(_, [age, ..])| *age >= Some(3));
        old.ok_or("there is none".to_owned())
    });
    assert_eq!(bytes, [Some(7), Some(11)]);
    fixture.node.upgrade();
    session.echo("after").expect("an echo");
    let after = listed().expect("a list");
    let [new_age, new_bytes @ ..] = *after.get(&id).unwrap_or_else(|| panic!("{id} is not in {after:?}"));
    assert!(new_age >= age, "{after:?}");
    assert_eq!(new_bytes, [Some(13), Some(17)]);
    session.end().expect("an orderly end");
}

#[test]
fn clients_keep_affinity_and_limits() {
    let mut fixture = Fixture::start(&[], &[]);
    let endpoints = [0, 1].map(|number| Endpoint::start(&format!("app-{number}"), fixture.addresses.endpoint(number)));
    let policies = [
        manifest::backend_traffic_policy("app", "TCPRoute", "app", json!({"affinity": {"type": "ClientIP"}})),
        manifest::client_traffic_policy(
            "edge",
            "tcp",
            json!({"connection": {"connectionLimit": {"perClient": 1}}}),
        ),
    ];
    let listener = fixture.expose(&[endpoints[0].address()], &policies);
    for client in 1..=12 {
        fixture.open(listener, client).end().expect("an orderly end");
    }
    let held = fixture.open(listener, 0);
    let weights = endpoints.iter().map(Endpoint::address).zip([1, 20]);
    let api = fixture.node.api();
    let status = || api.nodes().map(|nodes| nodes[0].object["status"].clone());
    let generation = status().expect("the node")["planGeneration"].as_u64();
    api.apply(&manifest::weighted_backend("app", weights));
    wait::until("the new table is active", || {
        let status = status()?;
        let is_active = status["planGeneration"].as_u64() > generation && status["preparedGeneration"].is_null();
        is_active.then_some(()).ok_or(status.to_string())
    });
    fixture.node.upgrade();
    assert!((13..50).any(|client| fixture.open(listener, client).label() == "app-1"));
    let labels: BTreeSet<String> = (1..=12)
        .map(|client| fixture.open(listener, client).label().to_owned())
        .collect();
    assert_eq!(Vec::from_iter(labels), ["app-0"]);
    let second = traffic::ask(listener, fixture.addresses.client(0));
    assert!(
        !matches!(second, Ok(traffic::Answer::Label(_))),
        "the limit is one connection: {second:?}"
    );
    held.end().expect("an orderly end");
    fixture.open(listener, 0);
}

#[test]
fn no_node_is_marked_down_and_no_quorum_is_needed() {
    let mut fixture = Fixture::start(&[], &[]);
    let mut others = [("second", 1), ("third", 2)].map(|(name, offset)| {
        let address = Ipv4Addr::from_bits(fixture.addresses.base().to_bits() + offset);
        fixture.node.add(fixture.folder.path(), name, address)
    });
    let api = fixture.node.api();
    wait::until("three voters", || api.voters(3));
    let live_since = || {
        wait::until("three live nodes", || {
            let nodes = api.nodes()?;
            let ready = nodes.iter().map(|node| node.object["status"]["conditions"][0].clone());
            let ready: Vec<_> = ready.collect();
            let are_live = ready.iter().all(|condition| condition["status"] == "True");
            are_live.then_some(ready).ok_or(format!("{nodes:?}"))
        })
    };
    let mut load = fixture.load(SMALL);
    let before = live_since();
    // The store stays closed for longer than the liveness timeout.
    let line = format!(
        "GUIDEWAY_UPGRADE_FAULT=STOP:prepared exec '{}' \"$@\"",
        binary::mutant().display()
    );
    let script = fixture.script("hangs", &line);
    fixture.assert_fails(
        &["--binary", &script, "--timeout", "3"],
        "allow more time with --timeout",
    );
    for node in others.iter_mut().chain([&mut fixture.node]) {
        node.upgrade();
        node.api()
            .apply(&manifest::config_map("written", &node.pid().to_string()));
    }
    assert_eq!(live_since(), before, "{}", fixture.node.log());
    fixture.assert_intact(load.check(), "with a quorum");

    drop(others);
    fixture.node.upgrade();
    assert_eq!(api.get("/readyz").expect("the API answers").status, 200);
    fixture.assert_intact(load.finish(), "without a quorum");
}

#[test]
fn systemd_is_notified_of_every_state() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("bound");
    socket.set_read_timeout(Some(wait::DEADLINE)).expect("SO_RCVTIMEO");
    let (sender, states) = std::sync::mpsc::sync_channel(1000);
    std::thread::spawn(move || {
        let mut buffer = [0; 256];
        while let Ok(length) = socket.recv(&mut buffer)
            && sender
                .send(String::from_utf8_lossy(&buffer[..length]).into_owned())
                .is_ok()
        {}
    });
    let expect = |wanted: &str| {
        let mut all = std::iter::from_fn(|| states.recv_timeout(wait::DEADLINE).ok());
        let state =
            all.find(|state| !state.starts_with("STATUS=") && (state != "WATCHDOG=1" || wanted == "WATCHDOG=1"));
        assert!(
            state.as_ref().is_some_and(|state| state.starts_with(wanted)),
            "expected {wanted}, got {state:?}"
        );
    };
    let variable = format!("NOTIFY_SOCKET={}", path.display());
    let mut fixture = Fixture::start(&[], &[&variable, "WATCHDOG_USEC=30000000"]);
    ["READY=1", "WATCHDOG=1", "WATCHDOG=1"].into_iter().for_each(expect);
    fixture.assert_fails(&["--binary", "/no/such/binary"], "cannot run");
    ["RELOADING=1\nMONOTONIC_USEC=", "READY=1"].into_iter().for_each(expect);
    fixture.node.upgrade();
    let main_pid = format!("MAINPID={}", fixture.node.pid());
    ["RELOADING=1", &main_pid, "READY=1", "WATCHDOG=1"]
        .into_iter()
        .for_each(expect);
    process::signal(fixture.node.pid(), Signal::TERM);
    expect("STOPPING=1");
}
