//! Chaos runs on shared hosts: three nodes with a [`Profile`] carry TCP and UDP in every forwarding mode and both address families,
//! through operators' changes and faults of processes, cables and hosts.
//!
//! | oracle | invariant |
//! |---|---|
//! | `sessions` | a session keeps its endpoint; only a proxied connection may end, and only with its node |
//! | `agreement` | a client with affinity reaches one endpoint through every node |
//! | `outages` | new sessions succeed again while a fault lasts, and a change alone resets none |
//! | `outages` | no silent failure: when clients fail for five seconds, a condition or an alert names a cause |
//! | `truth` | the API reports what the clients saw |

mod actions;
mod agreement;
mod causes;
mod outages;
mod schedule;
mod sessions;

use std::collections::BTreeMap;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant, SystemTime};

use serde_json::json;

use self::outages::Outages;
pub use self::schedule::{Cable, Change, Fault, Installed, Schedule, Step};
use self::sessions::Sessions;
use super::run::note;
use super::{Length, Report, Verdict};
use crate::lab::profile::{Feature, Profile};
use crate::lab::route::{Mode, Route};
use crate::lab::site::{Site, Topology};
use crate::lab::{NODES, Setup};
use crate::scenario::Fixture;
use crate::wait;
use crate::workload::preamble::Preamble;

/// How the listeners' addresses attract traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Network {
    /// By ARP and NDP.
    Layer2,
    /// By BGP and ECMP. With one NIC, so do the NAT source addresses.
    Bgp,
}

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Config {
    /// Goes into the report. With an odd seed the TCP routes have health checks.
    pub seed: u64,
    /// When the run ends, unless it runs out of steps.
    pub length: Length,
    /// How addresses are announced.
    pub network: Network,
    /// The hosts and their cabling.
    pub profile: Profile,
}

struct Run {
    sessions: Sessions,
    outages: Outages,
    routes: Vec<Route>,
    site: Site,
    network: Network,
    changes: u64,
    faults: BTreeMap<&'static str, u64>,
    /// For each kind of fault, the longest time in which new sessions failed.
    longest_outages: BTreeMap<&'static str, Duration>,
    violations: Vec<String>,
}

/// Runs `steps`, and writes progress and violations to `journal`. Needs root, and moves the calling thread into a network namespace.
///
/// # Panics
/// When the cluster and its clients cannot be set up.
pub fn run(config: &Config, steps: impl IntoIterator<Item = Step>, journal: &mut dyn Write) -> Report {
    note(journal, &format!("{:?}, profile {}", config.network, config.profile));
    let since = SystemTime::now();
    let (mut run, began, mut is_complete) = (Run::start(config), Instant::now(), true);
    for (number, step) in steps.into_iter().enumerate() {
        let goes_on = match config.length {
            Length::Steps(count) => number < count,
            Length::Time(time) => began.elapsed() < time,
        };
        if !goes_on || !is_complete {
            break;
        }
        let step = match config.profile.has(Feature::Witness) {
            true => step.for_a_pair(),
            false => step,
        };
        let (seconds, known) = (began.elapsed().as_secs(), run.violations.len());
        note(journal, &format!("{seconds} s, step {number}: {step:?}"));
        is_complete = catch_unwind(AssertUnwindSafe(|| run.step(&step))).is_ok();
        for violation in &run.violations[known..] {
            note(journal, &format!("broken: in step {number}, {violation}"));
        }
        if !is_complete || known < run.violations.len() {
            note(journal, &run.site.diagnostics());
        }
    }
    if is_complete && catch_unwind(AssertUnwindSafe(|| run.site.check(since))).is_err() {
        note(journal, "broken: the API's reports differ from what clients saw");
        run.violations.push("truth".to_owned());
    }
    for (fault, outage) in &run.longest_outages {
        let seconds = outage.as_secs_f32();
        note(journal, &format!("figure: {fault}: failures for up to {seconds:.1} s"));
    }
    note(journal, &format!("figure: {}", run.sessions));
    Report {
        seed: config.seed,
        operations: run.changes,
        faults: run.faults.clone(),
        sessions: run.sessions.opened + run.outages.served(),
        moved: run.sessions.lost,
        lost_writes: 0,
        unknown: 0,
        verdict: match (run.violations.is_empty(), is_complete && run.sessions.verified > 0) {
            (false, _) => Verdict::Violated,
            (true, true) => Verdict::Ok,
            (true, false) => Verdict::Unknown,
        },
    }
}

impl Run {
    fn start(config: &Config) -> Run {
        let mut layout = Site::layout();
        layout.profile = config.profile.clone();
        layout.settings.extend([
            ("access_log.to", "\"off\""),
            ("data.udp_idle_timeout", "\"2m\""),
            ("forwarding.max_flows", "32768"),
        ]);
        let topology = match (config.network, config.profile.has(Feature::TwoNics)) {
            (Network::Layer2, _) => Topology::Layer2,
            (Network::Bgp, true) => Topology::Ecmp,
            (Network::Bgp, false) => Topology::EcmpBothWays,
        };
        let site = Site::start_with(topology, &Setup::Plain, &layout);
        let mut routes = Vec::new();
        for protocol in ["TCP", "UDP"] {
            for mode in [Mode::Proxy, Mode::Nat, Mode::DirectReturn] {
                let mut route = Route::new(&site, protocol, mode);
                if protocol == "TCP" && config.seed % 2 == 1 {
                    route.policy = json!({"healthCheck": {"active": {"type": "TCP"}}});
                }
                route.start(&site);
                routes.push(route);
            }
        }
        let plain = routes.len();
        let preamble = Preamble::HANDED_OVER[usize::from(config.seed % 4 >= 2)];
        routes.push(Route::with_preamble(&site, preamble).with_servers(&site));
        routes.extend(agreement::routes(&site));
        routes[plain..].iter().for_each(|route| route.apply(&site));
        site.wait_for_members();
        routes.iter().for_each(|route| route.serve(&site));
        Run {
            sessions: Sessions::default(),
            outages: Outages::start(&site, &routes[..plain]),
            routes,
            site,
            network: config.network,
            changes: 0,
            faults: BTreeMap::new(),
            longest_outages: BTreeMap::new(),
            violations: Vec::new(),
        }
    }

    fn step(&mut self, step: &Step) {
        let failed = self.sessions.renew(&self.site, &self.routes);
        self.violations.extend(failed);
        let change_first = step.change.filter(|_| !step.is_fault_first);
        change_first
            .into_iter()
            .for_each(|change| self.make(change, step.victim));
        if let Some(fault) = step.fault {
            if fault.ends_proxied_connections() {
                self.sessions.abandon(step.victim);
                if let Some(Change::DrainEndpoint(endpoint)) = step.change {
                    self.sessions.abandon_flows(step.victim, endpoint);
                }
            }
            self.inject(fault, step.victim);
            *self.faults.entry(fault.name()).or_default() += 1;
        }
        let change_last = step.change.filter(|_| step.is_fault_first);
        change_last
            .into_iter()
            .for_each(|change| self.make(change, step.victim));
        let end = Instant::now() + step.duration;
        while Instant::now() < end {
            wait::pause();
        }
        if step.fault != Some(Fault::Blackhole) {
            self.verify("while it lasted");
            agreement::visit(&self.site, &self.routes);
        }
        step.fault.into_iter().for_each(|fault| self.heal(fault, step.victim));
        step.change
            .into_iter()
            .for_each(|change| self.undo(change, step.victim));
        self.wait_for_cluster();
        self.verify("afterwards");
        self.violations.extend(agreement::check(&self.site, &self.routes));
        let (longest, violations) = self.outages.evaluate(step.fault.is_none());
        let name = step.fault.map_or("no fault", Fault::name);
        let known = self.longest_outages.entry(name).or_default();
        *known = longest.max(*known);
        self.violations.extend(violations);
    }

    fn verify(&mut self, when: &str) {
        let problems = self
            .outages
            .wait_for_service()
            .into_iter()
            .chain(self.sessions.verify());
        self.violations
            .extend(problems.map(|problem| format!("{when}: {problem}")));
    }

    fn wait_for_cluster(&self) {
        for node in NODES {
            wait::until("every node votes", || self.site.lab.api(node).voters(NODES.len()));
        }
        self.site.wait_for_members();
        let members = self.site.lab.members();
        for &node in members {
            let metric = "guideway_forwarding_peers_synchronized";
            self.site.wait_sample(&[node], metric, &[], (members.len() - 1) as f64);
            let stale = wait::until("only diagnoses of routes are left", || {
                match causes::read(&self.site.lab.api(node)) {
                    Ok(causes) if causes.iter().all(|cause| cause.starts_with(causes::DIAGNOSIS)) => Ok(causes),
                    causes => Err(format!("{causes:?}")),
                }
            });
            self.outages.set_stale_causes(stale);
        }
    }
}
