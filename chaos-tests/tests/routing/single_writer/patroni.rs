//! Patroni on PostgreSQL with the manual's check, and 50 clients that write through every node and mode.

use std::io::Write;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use guideway_chaos_tests::lab::arrivals::Arrivals;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site};
use guideway_chaos_tests::lab::{NODES, OUTSIDE, bgp, others};
use guideway_chaos_tests::manifest;
use guideway_chaos_tests::patroni::{PORT, Patroni};
use guideway_chaos_tests::random::Random;
use guideway_chaos_tests::wait::{self, StopOnDrop};
use rustix::process::Signal;
use serde_json::json;

use super::{apply_recipe, guideway, set_hold, wait_for_writer};
use crate::forwarding::survival::is_soak;

const CLIENTS: usize = 50;

/// It ends at the first error.
const WRITES: &str = "set application_name = 'client'; insert into writes values (now()) \\watch 0.25\n";

#[derive(Clone, Copy, Debug)]
enum Fault {
    PrimaryKilled,
    PrimaryIsolated,
    NodeCutOff,
    NodeFrozen,
    NodeWithoutPower,
    LeaderLost,
}

const FAULTS: [Fault; 6] = [
    Fault::PrimaryKilled,
    Fault::PrimaryIsolated,
    Fault::NodeCutOff,
    Fault::NodeFrozen,
    Fault::NodeWithoutPower,
    Fault::LeaderLost,
];

struct Run<'a> {
    site: &'a mut Site,
    /// Dropping it ends the clients' connections.
    patroni: Patroni,
    arrivals: Arrivals,
}

/// Each kind of fault once; `GUIDEWAY_SOAK` asks for 30 random ones.
pub(crate) fn switchover_refuses_nobody_and_no_fault_makes_two_writers(site: &mut Site) {
    let patroni = Patroni::start(&site.lab);
    let listeners = serve(site);
    let primary = SocketAddr::from((site.lab.boxes().second_host(patroni.wait_for_replicas(&site.lab)), PORT));
    Patroni::psql(primary, "create table writes (time timestamptz)").expect("a table");
    let (failures, stop) = (Mutex::new(Vec::new()), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let arrivals = Arrivals::start(&site.lab, &[PORT]);
        let mut run = Run {
            site,
            patroni,
            arrivals,
        };
        let _stop = StopOnDrop(&stop);
        for listener in listeners.iter().cycle().take(CLIENTS) {
            scope.spawn(|| write(*listener, &failures, &stop));
        }
        run.switch_over();
        let refused = std::mem::take(&mut *failures.lock().expect("a lock"));
        assert!(refused.is_empty(), "{refused:#?}");
        let mut random = Random::new(std::process::id().into());
        for number in 0..if is_soak() { 30 } else { FAULTS.len() } {
            let fault = FAULTS[if is_soak() { random.below(FAULTS.len()) } else { number }];
            run.survive(fault, NODES[random.below(NODES.len())]);
        }
    });
}

/// Frees the service's port, and gives its check to every route of its Backend.
fn keep_only_backend(site: &Site) {
    guideway(site, "delete exposedservice db --cascade=orphan", "").expect("it leaves its parts");
    let mut policy = json!({
        "apiVersion": "guideway.dev/v1alpha1",
        "kind": "BackendTrafficPolicy",
        "metadata": {"name": "db", "namespace": manifest::NAMESPACE},
    });
    policy["spec"] = site.lab.api(1).read(&policy)["spec"].take();
    policy["spec"]["targetRefs"] = json!([{"group": "guideway.dev", "kind": "Backend", "name": "db"}]);
    site.lab.api(1).apply(&policy);
    guideway(site, "delete tcproute/db gateway/db", "").expect("they are plain objects");
}

/// A route in each mode, all to the one Backend.
fn serve(site: &Site) -> [SocketAddr; 3] {
    apply_recipe(site, "docs/tasks/single-writer.md");
    keep_only_backend(site);
    let listeners = [Mode::Proxy, Mode::Nat, Mode::DirectReturn].map(|mode| {
        let mut route = Route::without_servers(site, "TCP", mode);
        if mode == Mode::DirectReturn {
            route.port = PORT;
        }
        let mut objects = route.objects().split_off(1);
        objects[0]["spec"]["addresses"] = json!([{"value": site.addresses[IPV4]}]);
        objects[1]["spec"]["rules"][0]["backendRefs"][0]["name"] = json!("db");
        site.lab.api(1).apply_together(&objects);
        site.lab.api(1).wait_condition(&objects[0], "Programmed", "True");
        route.target(IPV4)
    });
    // A busy machine may need longer than the default for a switchover.
    set_hold(site, "db", "1m");
    bgp::wait_next_hops(&site.lab, site.addresses[IPV4], &NODES);
    wait_for_writer(site, 1, "db", |_| true);
    listeners
}

/// Reconnects at once, as a pool does, and notes each attempt that fails.
fn write(listener: SocketAddr, failures: &Mutex<Vec<String>>, stop: &AtomicBool) {
    while !stop.load(Relaxed) {
        let output = Patroni::psql(listener, WRITES).unwrap_or_else(|output| output);
        if output.contains("psql: error: connection to server at") {
            let mut failures = failures.lock().expect("a lock");
            failures.truncate(CLIENTS);
            failures.push(output);
            drop(failures);
            // Fifty clients that start psql without a pause would starve the servers.
            (0..50).for_each(|_| wait::pause());
        }
    }
}

impl Run<'_> {
    /// Waits until Patroni is whole, and all clients write to its primary. Returns that box and the epoch.
    fn settle(&self) -> (u8, u64) {
        let lab = &self.site.lab;
        wait::until("all clients write to the primary", || {
            let primary = self.patroni.wait_for_replicas(lab);
            let server = SocketAddr::from((lab.boxes().second_host(primary), PORT));
            let active = "application_name = 'client' and query_start > now() - interval '2 s'";
            let count = Patroni::psql(server, &format!("select count(*) from pg_stat_activity where {active}"))?;
            let writer = wait_for_writer(self.site, 1, "db", |_| true);
            (count.trim() == CLIENTS.to_string() && writer.0 == primary)
                .then_some(writer)
                .ok_or(count)
        })
    }

    fn switch_over(&self) {
        let (primary, _) = self.settle();
        let next = successor(primary);
        let command = self.patroni.switchover_command(next);
        let output = guideway(
            self.site,
            "switchover backend/db",
            &format!("-- bash -c 'time -p {command}'"),
        );
        writeln!(std::io::stderr(), "{}", output.expect("a switchover")).ok();
        assert_eq!(self.settle().0, next);
        self.assert_one_writer("a switchover");
    }

    fn survive(&mut self, fault: Fault, node: u8) {
        let (primary, _) = self.settle();
        let node = if matches!(fault, Fault::LeaderLost) {
            self.site.lab.leader()
        } else {
            node
        };
        let lab = &mut self.site.lab;
        let isolate = |number: u8| ["ingress", "egress"].map(|side| lab.drop_frames(&format!("second{number}"), side));
        match fault {
            Fault::PrimaryKilled => self.patroni.kill(primary),
            Fault::PrimaryIsolated => _ = isolate(primary),
            Fault::NodeCutOff => _ = isolate(node),
            Fault::NodeFrozen => lab.signal(node, Signal::STOP),
            Fault::NodeWithoutPower => lab.cut_power(node),
            Fault::LeaderLost => lab.end(node, Signal::KILL),
        }
        if !matches!(fault, Fault::PrimaryKilled | Fault::PrimaryIsolated) {
            // The node misses a change that Guideway was not told of.
            wait::until("a switchover", || {
                match lab.try_run(OUTSIDE, &self.patroni.switchover_command(successor(primary))) {
                    // An earlier attempt took effect after patronictl had given up waiting.
                    Err(error) if error.contains("target and source are the same") => Ok(()),
                    result => result.map(drop),
                }
            });
        }
        let (next, _) = wait_for_writer(self.site, others(node)[0], "db", |number| number != primary);
        self.arrivals.wait_for(PORT, next, 200);
        match fault {
            Fault::PrimaryKilled => self.patroni.run(&self.site.lab, primary),
            Fault::PrimaryIsolated | Fault::NodeCutOff => self.site.lab.pass_frames(),
            Fault::NodeFrozen => self.site.lab.signal(node, Signal::CONT),
            Fault::NodeWithoutPower | Fault::LeaderLost => self.site.lab.power_on(node),
        }
        wait::until("all nodes vote", || self.site.lab.api(node).voters(NODES.len()));
        bgp::wait_next_hops(&self.site.lab, self.site.addresses[IPV4], &NODES);
        self.assert_one_writer(&format!("{fault:?} on node {node}"));
    }

    /// With one writer at a time, an epoch adds at most one run of packets.
    fn assert_one_writer(&self, after: &str) {
        let (_, epoch) = self.settle();
        let runs = self.arrivals.runs(PORT);
        assert!(runs.len() as u64 <= epoch, "after {after}, in epoch {epoch}: {runs:?}");
    }
}

fn successor(primary: u8) -> u8 {
    ENDPOINTS[usize::from(primary - ENDPOINTS[0] + 1) % ENDPOINTS.len()]
}
