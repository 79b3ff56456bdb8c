//! Measures how soon clients that only listen learn that their proxied connections have ended with a node.

use std::time::{Duration, Instant};

use super::route::{Mode, Route};
use super::site::{FAMILIES, Site, Topology, VICTIM};
use super::stopwatch::{print, shift_phase};
use crate::workload::clients::Connection;

const CLIENTS: usize = 1000;

pub(super) fn run(runs: u32) {
    for (topology, name) in [(Topology::Layer2, "Layer 2"), (Topology::Ecmp, "BGP")] {
        let mut site = Site::start(topology);
        let route = Route::served(&site, "TCP", Mode::Proxy);
        let times = (0..runs).map(|run| {
            site.wait_for_members();
            site.gather_on(VICTIM);
            let connections = FAMILIES.into_iter().cycle().map(|family| route.connect(family));
            let is_doomed = |connection: &Connection| Mode::proxy_of(connection.greeting.peer.ip()) == Some(VICTIM);
            let connections = Vec::from_iter(connections.filter(is_doomed).take(CLIENTS));
            let opened = Instant::now();
            // The end of a scoped thread leaves a wake-up behind, which ends the next pause at once.
            while let Some(rest) = Duration::from_secs(1).checked_sub(opened.elapsed()) {
                #[expect(clippy::disallowed_methods, reason = "the promise is about connections of this age")]
                std::thread::park_timeout(rest);
            }
            shift_phase(run);
            let began = Instant::now();
            site.lab.cut_power_unchecked(VICTIM);
            connections.iter().for_each(Connection::assert_reset);
            let time = began.elapsed();
            site.lab.power_on(VICTIM);
            time
        });
        print(
            &format!("power cut, {name}: until {CLIENTS} silent clients are reset"),
            times.collect(),
        );
    }
}
