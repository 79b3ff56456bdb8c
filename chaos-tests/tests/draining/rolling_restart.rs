//! Promise: no new connection fails during a rolling restart of the endpoints, a fifth at a time, or while a fifth are
//! down without health checks.
//!
//! See docs/concepts/health.md. Two hundred endpoints; `GUIDEWAY_SOAK` asks for a thousand.

use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use guideway_chaos_tests::closings::Closings;
use guideway_chaos_tests::wait::{self, StopOnDrop};
use guideway_chaos_tests::workload::fleet::Fleet;
use guideway_chaos_tests::workload::traffic::{self, Answer};
use guideway_chaos_tests::{Cluster, descriptors, manifest};
use serde_json::{Value, json};

const NODES: [usize; 3] = [0, 1, 2];

/// The number of restart batches.
const PARTS: usize = 5;

/// Connections per node while a batch is down. About a dozen in total then hit three stopped endpoints in a row.
const MEANWHILE: u64 = 100;

pub(crate) fn rolling_endpoint_restart_fails_no_connection(cluster: &Cluster) {
    // Keeps the probe rate equal in the short and the long version.
    let interval = format!("{}s", count() / 200);
    let checked = json!({"active": {"interval": interval, "timeout": "5s"}});
    Fixture::start(cluster, Some(checked)).with_load(|fleet, places, load| {
        for part in places.chunks(places.len() / PARTS) {
            load.closings.close(|| fleet.stop(part));
            load.wait_progress(MEANWHILE);
            fleet.start_again(part);
        }
        load.wait_progress(MEANWHILE);
    });
}

pub(crate) fn unchecked_dead_endpoints_fail_no_connection(cluster: &Cluster) {
    Fixture::start(cluster, None).with_load(|fleet, places, load| {
        load.closings.close(|| fleet.stop(&places[..places.len() / PARTS]));
        load.wait_progress(MEANWHILE * 5);
    });
}

/// How many endpoints there are.
fn count() -> usize {
    if std::env::var_os("GUIDEWAY_SOAK").is_some() {
        1000
    } else {
        200
    }
}

/// Many endpoints behind one port of three nodes.
struct Fixture<'a> {
    cluster: &'a Cluster,
    places: Vec<SocketAddr>,
    fleet: Fleet,
    port: u16,
}

impl Fixture<'_> {
    fn start(cluster: &Cluster, health_check: Option<Value>) -> Fixture<'_> {
        descriptors::allow_all();
        let places = places(cluster, count());
        let fleet = Fleet::start(&places);
        let port = cluster.free_port();
        let api = cluster.api(0);
        let gateway = manifest::gateway("fleet", &[("main", port)]);
        api.apply(&gateway);
        let mut backend = manifest::backend("fleet", &places);
        if let Some(health_check) = health_check {
            backend["spec"]["healthCheck"] = health_check;
        }
        api.apply(&backend);
        api.apply(&manifest::tcp_route_to_backend("fleet", "fleet", "main", "fleet"));
        api.wait_condition(&gateway, "Programmed", "True");
        cluster.wait_traffic(&NODES, port, "an endpoint", |answer| matches!(answer, Answer::Label(_)));
        Fixture {
            cluster,
            places,
            fleet,
            port,
        }
    }

    /// Runs `act` while clients connect through every node; no connection may fail.
    fn with_load(mut self, act: impl FnOnce(&mut Fleet, &[SocketAddr], &Load)) {
        let load = Load::default();
        std::thread::scope(|scope| {
            for index in NODES {
                let (load, cluster, port) = (&load, self.cluster, self.port);
                scope.spawn(move || load.run(index, cluster, port));
            }
            // Also stops the load on a panic, or the scope would never end.
            let _end = StopOnDrop(&load.over);
            act(&mut self.fleet, &self.places, &load);
        });
        let failed = load.failed.into_inner().expect("no client panicked");
        assert!(failed.is_empty(), "{failed:?}\n{}", self.cluster.output());
        self.cluster.assert_running(&NODES);
    }
}

/// Ten endpoints at most share an address.
fn places(cluster: &Cluster, count: usize) -> Vec<SocketAddr> {
    let addresses = cluster.addresses();
    let numbers = (0..100_u8).cycle().take(count);
    numbers
        .map(|number| (addresses.endpoint(number), addresses.free_port()).into())
        .collect()
}

/// Clients that connect in a loop through every node.
#[derive(Default)]
struct Load {
    answered: [AtomicU64; 3],
    failed: Mutex<Vec<String>>,
    closings: Closings,
    over: AtomicBool,
}

impl Load {
    fn run(&self, index: usize, cluster: &Cluster, port: u16) {
        let (listener, client) = (cluster.listener(index, port), cluster.addresses().client(5));
        while !self.over.load(Ordering::Relaxed) {
            let beginning = self.closings.begin();
            let answer = traffic::ask(listener, client);
            match answer {
                Ok(Answer::Label(_)) => {
                    self.answered[index].fetch_add(1, Ordering::Relaxed);
                }
                _ if self.closings.excuse(beginning) => {}
                other => {
                    let mut failed = self.failed.lock().expect("no client panicked");
                    failed.push(format!("through node {index}: {other:?}"));
                    return;
                }
            }
        }
    }

    /// Waits for `more` successful connections through each node.
    fn wait_progress(&self, more: u64) {
        for (index, answered) in self.answered.iter().enumerate() {
            let target = answered.load(Ordering::Relaxed) + more;
            wait::until(&format!("connections through node {index}"), || {
                let answered = answered.load(Ordering::Relaxed);
                let failed = self.failed.lock().expect("no client panicked").clone();
                if answered >= target || !failed.is_empty() {
                    Ok(())
                } else {
                    Err(format!("{answered} of {target}"))
                }
            });
        }
    }
}
