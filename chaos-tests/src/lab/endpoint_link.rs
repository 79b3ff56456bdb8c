//! The failover benchmark for an owner that loses only its link to the endpoints.

use std::time::{Duration, Instant};

use serde_json::json;

use super::profile::{Feature, Profile};
use super::route::{Mode, Route};
use super::site::{ENDPOINTS, IPV4, Site, Topology};
use super::stopwatch::{print, shift_phase};
use super::{OUTSIDE, Setup};
use crate::wait;
use crate::workload::clients::Connection;

const ATTEMPT: Duration = Duration::from_millis(50);

/// Times each cut until a new connection is served. The link also carries Raft, and keeps its carrier.
pub(super) fn run(runs: u32) {
    for (event, mode, has_check, answers_pings) in [
        ("default health checks", Mode::Proxy, true, true),
        ("no health check", Mode::Proxy, false, true),
        ("no health check, pings filtered", Mode::Proxy, false, false),
        ("no health check, NAT", Mode::Nat, false, true),
    ] {
        let measure = move || {
            let (site, route) = start(mode, has_check, answers_pings);
            let times = (0..runs).map(|run| {
                site.lab.move_to(site.addresses[IPV4], 1);
                shift_phase(run);
                let began = Instant::now();
                site.lab.drop_frames("second1", "ingress");
                let connect = || Connection::open_within(route.target(IPV4), site.lab.v4(OUTSIDE), ATTEMPT);
                while connect().is_err() {
                    assert!(began.elapsed() < wait::DEADLINE, "traffic does not resume");
                    wait::pause();
                }
                let time = began.elapsed();
                site.lab.pass_frames();
                site.wait_for_members();
                time
            });
            print(&format!("the link to the endpoints is cut: {event}"), times.collect());
        };
        // A lab moves its thread into a namespace.
        std::thread::spawn(measure).join().expect("the lab works");
    }
}

fn start(mode: Mode, has_check: bool, answers_pings: bool) -> (Site, Route) {
    let mut layout = Site::layout();
    layout.profile = Profile::of([Feature::TwoNics]);
    let site = Site::start_with(Topology::Layer2, &Setup::Plain, &layout);
    if !answers_pings {
        site.filter_pings(&ENDPOINTS);
    }
    let mut route = Route::new(&site, "TCP", mode);
    if has_check {
        route.policy = json!({"healthCheck": {"active": {"type": "TCP"}}});
    }
    route.serve(&site);
    (site, route)
}
