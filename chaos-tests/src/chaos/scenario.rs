//! The state of a run, and the execution of one step.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use serde_json::json;

use super::detour;
use super::faults::{self, Injection};
use super::losses::Losses;
use super::oracle::agreement::AffinityRoutes;
use super::oracle::arrivals::Arrivals;
use super::oracle::bounds::{self, Bounds};
use super::oracle::flows::Flows;
use super::oracle::forwarded::{self, Forwarded};
use super::oracle::reasons::Reasons;
use super::oracle::sessions::HeldSessions;
use super::oracle::{owners, state};
use super::run::note;
use super::schedule::{Detour, Drain, ENDPOINTS, Fault, Order, Schedule, Step, Victim};
use super::service::Service;
use super::short_connections::ShortConnections;
use super::trace::Observation;
use super::writers::Workload;
use super::{Control, Length, RunConfig};
use crate::cluster::FaultyPart;
use crate::mesh::{Mesh, wait_pinned, wait_settled};
use crate::workload::traffic::Origin;
use crate::{Cluster, manifest, wait};

/// The client number of long-lived TCP sessions; UDP flows use the lowest numbers.
const CLIENT: u8 = 20;

/// Up to this time after a node loss, another round of probes fits into the grace period of a minute.
const WELL_WITHIN_GRACE: Duration = Duration::from_secs(40);

/// Up to this many flows, each node has enough file descriptors for all of them.
const FLOWS_OF_ONE_NODE: usize = 8000;

/// The timeout in negative controls, whose bugs do not go away by waiting.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the control without replication waits for forwarded connections: several TCP retransmissions after a
/// failover.
const UNREPLICATED_TIMEOUT: Duration = Duration::from_secs(10);

/// The clients and oracles of a run.
pub(super) struct Scenario<'a> {
    config: &'a RunConfig,
    pub(super) schedule: Schedule,
    mesh: Mesh,
    service: &'a Service,
    short_connections: &'a ShortConnections,
    /// Each node's TCP listener.
    listeners: Vec<SocketAddr>,
    relayed: Vec<HeldSessions>,
    forwarded: Forwarded,
    /// `None` in the negative controls of other oracles.
    affinity: Option<AffinityRoutes>,
    bounds: Bounds,
    losses: Losses,
    /// The time of the last flow probe.
    probed_at: Instant,
    /// The last step had unscheduled node losses.
    was_disturbed: bool,
    pub(super) results: Results,
}

/// The oracles' results and the run's coverage.
#[derive(Default)]
pub(super) struct Results {
    /// Selects the observations for `trace`.
    pub(super) control: Option<Control>,
    pub(super) trace: String,
    pub(super) arrivals: Arrivals,
    pub(super) flows: Flows,
    pub(super) reasons: Reasons,
    /// TCP sessions that ended although their node lived.
    pub(super) cut: u64,
    /// Forwarded connections that were reset or stopped answering.
    pub(super) forwarded_lost: u64,
    /// Descriptions of other violations.
    pub(super) violations: Vec<String>,
    pub(super) changes: u64,
    pub(super) faults: BTreeMap<&'static str, u64>,
    /// Kinds of fault after which flows were compared and no move was excused.
    pub(super) tested_faults: BTreeSet<&'static str>,
    /// The total time in which no node was available.
    pub(super) downtime: Duration,
}

impl<'a> Scenario<'a> {
    /// Opens all flows and sessions.
    pub(super) fn set_up(
        cluster: &Cluster,
        (config, schedule): (&'a RunConfig, Schedule),
        (service, short_connections): (&'a Service, &'a ShortConnections),
    ) -> Scenario<'a> {
        let mut mesh = Mesh::start(cluster, ENDPOINTS, schedule.set());
        owners::set_up(cluster);
        let mut forwarded = match config.control {
            None | Some(Control::Part(FaultyPart::ReplicationOff)) => {
                Forwarded::set_up(cluster, config.control.is_none())
            }
            // Some controls leave no usable floating address.
            Some(_) => Forwarded::default(),
        };
        let affinity = matches!(config.control, None | Some(Control::Part(FaultyPart::PinsOff)))
            .then(|| AffinityRoutes::set_up(cluster, config.control.is_none()));
        // In a run of a few steps, the growth of the watch history fits into the memory allowance.
        if config.spared.is_some() && matches!(config.length, Length::Time(_)) {
            bounds::fill_history(cluster);
        }
        let nodes: Vec<usize> = all(cluster).collect();
        wait_settled(cluster, &nodes);
        // Announcing opens sockets, which belong to the baseline. The first step reports any violation.
        owners::sample(cluster, CONTROL_TIMEOUT);
        let bounds = Bounds::begin(cluster);
        forwarded.open(cluster);
        mesh.open(cluster, config.load.clients, None);
        let probed_at = Instant::now();
        let from = Origin::new(held_client(cluster));
        let listeners = service.listeners(cluster);
        let mut relayed: Vec<HeldSessions> = listeners
            .iter()
            .map(|listener| HeldSessions::new(*listener, &from, config.load.sessions))
            .collect();
        let problems = fill(&mut relayed);
        assert!(problems.is_empty(), "{problems:?}");
        let mut losses = Losses::default();
        // Ignores node losses during startup.
        losses.unplanned(cluster, 0, &[]);
        let mut results = Results {
            control: config.control,
            ..Results::default()
        };
        results.reasons.causes.removed = outside(&mesh);
        results.reasons.causes.forwarded_client = Some(forwarded::client(cluster));
        (results.reasons.causes.uncounted).extend(affinity.iter().flat_map(|routes| &routes.clients));
        let mut scenario = Scenario {
            config,
            schedule,
            mesh,
            service,
            short_connections,
            listeners,
            relayed,
            forwarded,
            affinity,
            bounds,
            losses,
            probed_at,
            was_disturbed: false,
            results,
        };
        // Opening thousands of sessions may have taken longer than a grace period.
        scenario.probe_flows(cluster, (None, 0), "at first");
        scenario
    }

    /// Runs one step: change and fault, probes, healing, probes, and a state comparison. Returns the unscheduled node
    /// losses, which excuse moved flows.
    pub(super) fn run_step(
        &mut self,
        cluster: &mut Cluster,
        workload: &Workload,
        (number, step): (usize, Step),
    ) -> Vec<String> {
        self.results.trace.clear();
        if let Some(drain) = step.drain {
            self.drain(cluster, drain);
        }
        let before = self.results.flows.clone();
        let injection = step.fault.map(|fault| self.select_target(cluster, number, fault));
        let ask = injection.map_or(0, |injection| injection.ask);
        if step.order == Order::ChangeFirst {
            self.change(cluster, &step, ask);
        }
        let injected_at = Instant::now();
        if let Some(injection) = injection {
            self.inject(cluster, injection);
        }
        if step.order == Order::FaultFirst {
            self.change(cluster, &step, ask);
        }
        if self.config.control == Some(Control::DeletedSessions) {
            for client in [self.mesh.client(ask), held_client(cluster)] {
                close_sessions(cluster, client, ask);
            }
        }
        let silent = injection
            .filter(|injection| injection.fault.silences())
            .map(|injection| injection.victim);
        let when = format!("in step {number}, {step:?}");
        // Probes before reopening thousands of sessions, which may take longer than a grace period.
        self.probe_flows(cluster, (silent, ask), &when);
        let was_compared = self.results.flows.kept > before.kept;
        if self.fail_over(injection) {
            // Probes again, so that no flow is idle for a whole grace period.
            self.probe_flows(cluster, (silent, ask), &when);
        }
        self.probe_sessions(cluster, silent, &when);
        self.check_owners(cluster, &when);
        self.probe_forwarded(&when);
        self.affinity.iter().for_each(|routes| routes.visit(silent));
        if let Some(injection) = injection {
            self.end_sessions(injection.heal(cluster));
        }
        if let Some(victim) = silent.filter(|_| !self.keeps_stale_entries()) {
            self.delete_failed_over(cluster, victim, ask);
        }
        let nodes: Vec<usize> = all(cluster).collect();
        wait_settled(cluster, &nodes);
        self.short_connections.availability.open_all();
        if injection.is_some_and(|injection| injection.fault == Fault::Rolling) {
            self.results.downtime += injected_at.elapsed();
        }
        wait_pinned(cluster, &nodes);
        if let Some(victim) = silent
            && injected_at.elapsed() > WELL_WITHIN_GRACE
        {
            // After the grace period, only the deleted failover entries kept these flows on their endpoints.
            self.mesh.forget_all(victim);
        }
        let when = format!("after step {number}, {step:?}");
        self.check_agreement(&when);
        self.ask(cluster, (None, ask), &when);
        let problems = fill(&mut self.relayed);
        self.probe_flows(cluster, (None, ask), &when);
        self.detour(cluster, step.detour, &when);
        self.check_owners(cluster, &when);
        self.probe_forwarded(&when);
        let (compared, segments) =
            workload.while_paused(|| (state::same_everywhere(cluster), workload.checkpoint(&cluster.api(ask))));
        self.results.observe(Observation::Objects(segments), &when);
        self.check_arrivals();
        let violations = compared.err().into_iter().chain(problems);
        let violations = violations.map(|problem| format!("after step {number}: {problem}"));
        self.results.violations.extend(violations);
        self.results.reasons.read(cluster);
        self.excuse(cluster, (injection, was_compared), &before)
    }

    pub(super) fn check_arrivals(&mut self) {
        for arrival in self.short_connections.take_arrivals() {
            self.results.observe(arrival, "in the run");
        }
    }

    fn check_owners(&mut self, cluster: &Cluster, when: &str) {
        let is_control = matches!(
            self.config.control,
            Some(Control::Part(FaultyPart::EveryNodeOwns | FaultyPart::NoNodeOwns))
        );
        for owners in owners::sample(cluster, if is_control { CONTROL_TIMEOUT } else { wait::DEADLINE }) {
            self.results.observe(Observation::Owners(owners), when);
        }
    }

    fn check_agreement(&mut self, when: &str) {
        let timeout = self.config.control.map_or(wait::DEADLINE, |_| CONTROL_TIMEOUT);
        for reached in self.affinity.iter_mut().flat_map(|routes| routes.sample(timeout)) {
            self.results.observe(Observation::Affinity(reached), when);
        }
    }

    fn probe_forwarded(&mut self, when: &str) {
        let timeout = self.config.control.map_or(wait::DEADLINE, |_| UNREPLICATED_TIMEOUT);
        let lost = self.forwarded.probe(timeout);
        if let Some(first) = lost.first() {
            let count = u64::try_from(lost.len()).expect("the number fits");
            self.results.forwarded_lost += count;
            let problem = format!("{count} forwarded connections were lost {when}; the first one {first}");
            self.results.violations.push(problem);
        }
    }

    /// Ends every flow and session, and checks for leaks.
    pub(super) fn end(&mut self, cluster: &Cluster, journal: &mut dyn Write) {
        self.relayed.iter_mut().for_each(HeldSessions::end);
        let forwarded = self.forwarded.clients();
        note(journal, &format!("figure: {}", self.forwarded.end()));
        if let Some(AffinityRoutes { longest_wait, .. }) = &self.affinity {
            note(
                journal,
                &format!("figure: the nodes agreed on every client within {longest_wait:.1?}"),
            );
        }
        self.results.reasons.causes.is_over = true;
        self.mesh.end(&cluster.api(0));
        let timeout = self.config.control.map_or(wait::DEADLINE, |_| CONTROL_TIMEOUT);
        for node in all(cluster) {
            let usage = self.bounds.finish(cluster, node, timeout);
            note(journal, &format!("figure: {usage}"));
            self.results.observe(Observation::Usage(usage), "at the end");
        }
        self.results.reasons.read(cluster);
        let counted = self.results.reasons.count_forwarded(cluster, &forwarded);
        self.results.violations.extend(counted.err());
        if let Some(node) = self.config.spared {
            let begun = self.results.arrivals.begun.get(&node).copied().unwrap_or_default();
            let opened = self
                .relayed
                .iter()
                .map(|relayed| relayed.opened_through(self.listeners[node]));
            let counted = self
                .results
                .reasons
                .count_streams(cluster, node, begun + opened.sum::<usize>());
            self.results.violations.extend(counted.err());
        }
    }

    /// The number of UDP flows and long-lived TCP sessions.
    pub(super) fn sessions(&self) -> usize {
        self.mesh.flows() + self.relayed.len() * self.config.load.sessions + self.forwarded.opened
    }

    fn select_target(&self, cluster: &Cluster, number: usize, (fault, victim): (Fault, Victim)) -> Injection {
        let mut victim = find(cluster, victim);
        if fault.silences() && self.config.spared == Some(victim) {
            victim = (victim + 1) % cluster.size();
        }
        let hit = faults::group(fault, victim, cluster.size());
        let ask = all(cluster).find(|node| !hit.contains(node));
        Injection {
            fault,
            victim,
            ask: ask.expect("a fault spares a majority"),
            draw: self.config.seed ^ number as u64,
        }
    }

    fn inject(&mut self, cluster: &mut Cluster, injection: Injection) {
        self.results.reasons.causes.has_failed |= injection.fault != Fault::Rolling;
        if injection.fault == Fault::Rolling {
            all(cluster).for_each(|node| self.short_connections.availability.close(node));
            self.results.reasons.causes.stopped.extend(all(cluster));
        }
        if injection.fault.silences() {
            self.short_connections.availability.close(injection.victim);
        }
        self.end_sessions(injection.inject(cluster));
        *self.results.faults.entry(injection.fault.name()).or_default() += 1;
    }

    /// Drops the TCP sessions of restarted nodes.
    fn end_sessions(&mut self, nodes: Vec<usize>) {
        nodes.into_iter().for_each(|node| self.relayed[node].end());
    }

    /// Reopens a dead node's sessions through the others. Returns `false` if no node is dead.
    fn fail_over(&mut self, injection: Option<Injection>) -> bool {
        let Some(injection) = injection.filter(|injection| injection.fault.kills()) else {
            return false;
        };
        let others = self.listeners.iter().enumerate();
        let others = others
            .filter(|(node, _)| *node != injection.victim)
            .map(|(_, listener)| *listener);
        let opened = self.relayed[injection.victim].fail_over(&others.collect::<Vec<SocketAddr>>());
        self.results.violations.extend(opened.err());
        true
    }

    /// Starts or cancels a drain, and waits until its flows are pinned; before that they would not survive a node loss.
    fn drain(&mut self, cluster: &Cluster, drain: Drain) {
        let (Drain::Begin(number) | Drain::Cancel(number)) = drain;
        let drained = [
            ("flows", self.mesh.address(number)),
            ("sessions", self.service.address(number)),
        ];
        for (name, endpoint) in drained {
            let object = manifest::drain(name, endpoint);
            match drain {
                Drain::Begin(_) => drop(cluster.api(0).apply(&object)),
                Drain::Cancel(_) => cluster.api(0).delete(&object),
            }
        }
        let nodes: Vec<usize> = all(cluster).collect();
        wait_settled(cluster, &nodes);
        self.ask(cluster, (None, 0), &format!("at {drain:?}"));
        wait_pinned(cluster, &nodes);
    }

    /// Whether flows leave their entries behind when they change nodes. A run under load has no room for them.
    fn keeps_stale_entries(&self) -> bool {
        self.config.spared.is_none() && self.mesh.flows() <= FLOWS_OF_ONE_NODE
    }

    fn detour(&mut self, cluster: &Cluster, config: Option<Detour>, when: &str) {
        let Some(Detour { shift, endpoint }) = config.filter(|_| self.keeps_stale_entries()) else {
            return;
        };
        let ways: Vec<usize> = all(cluster).map(|node| (node + shift) % cluster.size()).collect();
        self.results.reasons.causes.drained.insert(self.mesh.address(endpoint));
        let (drain, mut round) = detour::close_some(cluster, &mut self.mesh, &ways, endpoint);
        round.add(detour::cancel(cluster, &mut self.mesh, &ways, &drain));
        let mut set = self.labels();
        set.remove(self.mesh.endpoints[endpoint].label());
        self.results.observe(
            Observation::Flows { round, pool: set },
            &format!("on the detour {when}"),
        );
        self.probe_flows(cluster, (None, 0), &format!("back from the detour {when}"));
    }

    /// The labels of the pool's endpoints.
    fn labels(&self) -> BTreeSet<String> {
        let set = self.schedule.set().iter();
        set.map(|(number, _)| self.mesh.endpoints[*number].label().to_owned())
            .collect()
    }

    fn change(&mut self, cluster: &Cluster, step: &Step, ask: usize) {
        if step.change.is_some() {
            let api = cluster.api(ask);
            let set = self.schedule.set();
            self.mesh.put_with(&api, set, vec![self.service.backend(set)]);
            self.results.reasons.causes.removed.extend(outside(&self.mesh));
            self.results.changes += 1;
        }
    }

    /// Probes every flow and session. The flows of the node `silent` go through `instead`.
    fn ask(&mut self, cluster: &Cluster, (silent, instead): (Option<usize>, usize), when: &str) {
        self.probe_flows(cluster, (silent, instead), when);
        self.probe_sessions(cluster, silent, when);
    }

    fn probe_flows(&mut self, cluster: &Cluster, (silent, instead): (Option<usize>, usize), when: &str) {
        if self.probed_at.elapsed() > WELL_WITHIN_GRACE {
            // After this idle time, the cluster may have forgotten the flows.
            all(cluster).for_each(|node| self.mesh.forget_all(node));
        }
        self.probed_at = Instant::now();
        let ways = all(cluster).map(|node| if Some(node) == silent { instead } else { node });
        let ways: Vec<usize> = ways.collect();
        let round = match self.mesh.try_through(cluster, &ways, None) {
            Ok(round) => round,
            Err(problem) => return self.results.violations.push(format!("{problem}, {when}")),
        };
        let pool = self.labels();
        self.results.observe(Observation::Flows { round, pool }, when);
    }

    fn probe_sessions(&mut self, cluster: &Cluster, silent: Option<usize>, when: &str) {
        for (node, relayed) in self.relayed.iter_mut().enumerate() {
            if Some(node) != silent || relayed.has_failed_over() {
                let lost = relayed.ask("still");
                self.results.cut += u64::try_from(lost.len()).expect("the number fits");
                self.results
                    .violations
                    .extend(lost.into_iter().map(|lost| format!("{lost}, {when}")));
            }
        }
        self.bounds.sample_peaks(cluster, silent);
    }

    /// Deletes the flows that failed over from `guest` to `host`, to free file descriptors. Flows that selected their
    /// endpoint on `host` may select another afterwards.
    fn delete_failed_over(&mut self, cluster: &Cluster, guest: usize, host: usize) {
        let client = self.mesh.client(guest);
        self.results.reasons.causes.closed.insert((host, client));
        close_sessions(cluster, client, host);
        self.mesh.forget_last_selections(guest);
    }

    /// Excuses the moves since `before` if there were unscheduled node losses, and returns those. A fault counts as
    /// tested only if flows were compared after it.
    fn excuse(
        &mut self,
        cluster: &Cluster,
        (injection, was_compared): (Option<Injection>, bool),
        before: &Flows,
    ) -> Vec<String> {
        let planned = match injection {
            Some(injection) if injection.fault == Fault::Rolling => all(cluster).collect(),
            Some(injection) => faults::group(injection.fault, injection.victim, cluster.size()),
            None => Vec::new(),
        };
        let ask = injection.map_or(0, |injection| injection.ask);
        let unplanned = self.losses.unplanned(cluster, ask, &planned);
        // A loss's grace period extends into the next step. Negative controls get no excuse.
        let was_disturbed = std::mem::replace(&mut self.was_disturbed, !unplanned.is_empty()) || self.was_disturbed;
        let has_moved = self.results.flows.moved > before.moved;
        let is_unclear = was_disturbed && has_moved && self.config.control.is_none();
        if is_unclear {
            self.results.flows.excuse_since(before);
        }
        let clear = injection.filter(|_| was_compared && !is_unclear);
        self.results
            .tested_faults
            .extend(clear.map(|injection| injection.fault.name()));
        unplanned
    }
}

/// Deletes a client's sessions on one node through the API.
fn close_sessions(cluster: &Cluster, client: IpAddr, host: usize) {
    let node = &cluster.node(host).name;
    let selector = format!("spec.node%3D{node},spec.client%3D{client}");
    let path = format!("/apis/guideway.dev/v1alpha1/namespaces/default/sessions?fieldSelector={selector}");
    wait::until("the sessions are deleted", || {
        let response = cluster.api(host).send("DELETE", &path, &json!({}));
        let response = response.map_err(|error| error.to_string())?;
        if response.is_success() {
            Ok(())
        } else {
            Err(response.text())
        }
    });
}

fn held_client(cluster: &Cluster) -> IpAddr {
    IpAddr::V4(cluster.addresses().client(CLIENT))
}

/// Opens the missing sessions of all nodes concurrently, and returns the errors.
fn fill(relayed: &mut [HeldSessions]) -> Vec<String> {
    std::thread::scope(|scope| {
        let filling = relayed.iter_mut().map(|relayed| scope.spawn(|| relayed.fill()));
        let filling: Vec<_> = filling.collect();
        let filled = filling
            .into_iter()
            .map(|filled| filled.join().expect("no client panics"));
        filled.filter_map(Result::err).collect()
    })
}

/// The UDP endpoints that are not in the pool.
fn outside(mesh: &Mesh) -> BTreeSet<SocketAddr> {
    let inside: BTreeSet<usize> = mesh.set().iter().map(|(number, _)| *number).collect();
    let outside = (0..mesh.endpoints.len()).filter(|number| !inside.contains(number));
    outside.map(|number| mesh.address(number)).collect()
}

fn all(cluster: &Cluster) -> std::ops::Range<usize> {
    0..cluster.size()
}

fn find(cluster: &Cluster, victim: Victim) -> usize {
    let leader = cluster.leader(&all(cluster).collect::<Vec<usize>>());
    match victim {
        Victim::Leader => leader,
        Victim::Follower(place) => all(cluster)
            .filter(|node| *node != leader)
            .nth(place)
            .expect("there are two followers"),
    }
}
