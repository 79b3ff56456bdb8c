//! Everything that is under way in a run, and one step of it.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use serde_json::json;

use super::detour;
use super::faults::{self, Blow};
use super::losses::Losses;
use super::newcomers::Newcomers;
use super::oracle::bounds::{self, Bounds};
use super::oracle::flows::Flows;
use super::oracle::forwarded::{self, Forwarded};
use super::oracle::reasons::Reasons;
use super::oracle::sessions::Relayed;
use super::oracle::{owners, state};
use super::run::note;
use super::schedule::{Detour, Drain, ENDPOINTS, Fault, Order, Schedule, Step, Victim};
use super::service::Service;
use super::writers::Desk;
use super::{Control, Wanted};
use crate::cluster::FaultyPart;
use crate::mesh::{Mesh, wait_pinned, wait_settled};
use crate::traffic::Origin;
use crate::{Cluster, manifest, wait};

/// The address that the clients of held TCP sessions have; those of flows have the first ones.
const CLIENT: u8 = 20;

/// So long after a loss its grace of a minute goes on for another round of questions.
const WELL_WITHIN_GRACE: Duration = Duration::from_secs(40);

/// Up to so many flows, each node has the file descriptors to keep an entry for every one of them.
const FLOWS_OF_ONE_NODE: usize = 8000;

/// What is wrong on purpose stays wrong.
const SOON: Duration = Duration::from_secs(5);

/// How long the control without replication waits for forwarded connections: several TCP retransmissions after a failover.
const UNREPLICATED_PATIENCE: Duration = Duration::from_secs(10);

/// Everything that is under way.
pub(super) struct Stage<'a> {
    wanted: &'a Wanted,
    pub(super) schedule: Schedule,
    mesh: Mesh,
    service: &'a Service,
    newcomers: &'a Newcomers,
    /// Where each node takes TCP sessions.
    listeners: Vec<SocketAddr>,
    relayed: Vec<Relayed>,
    forwarded: Forwarded,
    bounds: Bounds,
    losses: Losses,
    /// When every flow was last asked.
    asked: Instant,
    /// Nodes were lost in the last step that the schedule had not broken.
    was_disturbed: bool,
    pub(super) found: Found,
}

/// What the oracles have found so far, and what was tried.
#[derive(Default)]
pub(super) struct Found {
    pub(super) flows: Flows,
    pub(super) reasons: Reasons,
    /// TCP sessions that ended although their node lived.
    pub(super) cut: u64,
    /// Forwarded connections that were reset or stopped answering.
    pub(super) forwarded_lost: u64,
    /// What else was broken, for people.
    pub(super) broken: Vec<String>,
    pub(super) changes: u64,
    pub(super) faults: BTreeMap<&'static str, u64>,
    /// Faults after which flows were compared, and no loss beside the schedule had to excuse anything, by kind.
    pub(super) clear_faults: BTreeSet<&'static str>,
    /// For how long no node took new connections.
    pub(super) shut: Duration,
}

impl<'a> Stage<'a> {
    /// Opens all flows and sessions.
    pub(super) fn set_up(
        cluster: &Cluster,
        (wanted, schedule): (&'a Wanted, Schedule),
        (service, newcomers): (&'a Service, &'a Newcomers),
    ) -> Stage<'a> {
        let mut mesh = Mesh::start(cluster, ENDPOINTS, schedule.set());
        owners::set_up(cluster);
        let mut forwarded = match wanted.control {
            None | Some(Control::Part(FaultyPart::ReplicationOff)) => {
                Forwarded::set_up(cluster, wanted.control.is_none())
            }
            // Some of these leave no usable floating address.
            Some(_) => Forwarded::default(),
        };
        if wanted.spared.is_some() {
            bounds::fill_history(cluster);
        }
        let nodes: Vec<usize> = all(cluster).collect();
        wait_settled(cluster, &nodes);
        // Announcing opens sockets, which belong to the first count. What is broken shows in the first step.
        owners::judge(cluster, SOON).ok();
        let bounds = Bounds::begin(cluster);
        forwarded.open(cluster);
        mesh.open(cluster, wanted.load.clients, None);
        let asked = Instant::now();
        let from = Origin::new(held_client(cluster));
        let listeners = service.listeners(cluster);
        let mut relayed: Vec<Relayed> = listeners
            .iter()
            .map(|listener| Relayed::new(*listener, &from, wanted.load.sessions))
            .collect();
        let problems = fill(&mut relayed);
        assert!(problems.is_empty(), "{problems:?}");
        let mut losses = Losses::default();
        // Those of the beginning are known, and nobody's fault.
        losses.unplanned(cluster, 0, &[]);
        let mut found = Found::default();
        found.reasons.causes.removed = outside(&mesh);
        found.reasons.causes.forwarded_client = Some(forwarded::client(cluster));
        let mut stage = Stage {
            wanted,
            schedule,
            mesh,
            service,
            newcomers,
            listeners,
            relayed,
            forwarded,
            bounds,
            losses,
            asked,
            was_disturbed: false,
            found,
        };
        // Opening thousands of sessions may have taken longer than a grace.
        stage.ask_flows(cluster, (None, 0), "at first");
        stage
    }

    /// One step: change and fault in their order, a round of questions, healing, another round, and the same state everywhere.
    /// Returns the nodes that were lost beside the schedule; what flows do then is excused.
    pub(super) fn act(&mut self, cluster: &mut Cluster, desk: &Desk, (number, step): (usize, Step)) -> Vec<String> {
        if let Some(drain) = step.drain {
            self.drain(cluster, drain);
        }
        let before = self.found.flows.clone();
        let blow = step.fault.map(|fault| self.aim(cluster, number, fault));
        let ask = blow.map_or(0, |blow| blow.ask);
        if step.order == Order::ChangeFirst {
            self.change(cluster, &step, ask);
        }
        let struck = Instant::now();
        if let Some(blow) = blow {
            self.strike(cluster, blow);
        }
        if step.order == Order::FaultFirst {
            self.change(cluster, &step, ask);
        }
        if self.wanted.control == Some(Control::ClosedByHand) {
            for client in [self.mesh.client(ask), held_client(cluster)] {
                close_sessions(cluster, client, ask);
            }
        }
        let silent = blow.filter(|blow| blow.fault.silences()).map(|blow| blow.victim);
        let when = format!("in step {number}, {step:?}");
        // Before thousands of sessions are opened anew, which may take longer than a grace.
        self.ask_flows(cluster, (silent, ask), &when);
        let was_compared = self.found.flows.kept > before.kept;
        if self.lodge(blow) {
            // And after it, so that none is silent for as long as a grace.
            self.ask_flows(cluster, (silent, ask), &when);
        }
        self.ask_sessions(cluster, silent, &when);
        self.check_owners(cluster, &when);
        self.probe_forwarded(&when);
        if let Some(blow) = blow {
            self.end_sessions(blow.heal(cluster));
        }
        if let Some(victim) = silent.filter(|_| !self.keeps_stale_entries()) {
            self.see_off(cluster, victim, ask);
        }
        let nodes: Vec<usize> = all(cluster).collect();
        wait_settled(cluster, &nodes);
        self.newcomers.doors.open_all();
        if blow.is_some_and(|blow| blow.fault == Fault::Rolling) {
            self.found.shut += struck.elapsed();
        }
        wait_pinned(cluster, &nodes);
        if let Some(victim) = silent
            && struck.elapsed() > WELL_WITHIN_GRACE
        {
            // Only sessions that were seen off have held them beyond the grace.
            self.mesh.forget_all(victim);
        }
        let when = format!("after step {number}, {step:?}");
        self.ask(cluster, (None, ask), &when);
        let problems = fill(&mut self.relayed);
        self.ask_flows(cluster, (None, ask), &when);
        self.detour(cluster, step.detour, &when);
        self.check_owners(cluster, &when);
        self.probe_forwarded(&when);
        let judged = desk.at_rest(|| [state::same_everywhere(cluster), desk.judge_objects(&cluster.api(ask))]);
        let broken = judged.into_iter().filter_map(Result::err).chain(problems);
        self.found
            .broken
            .extend(broken.map(|problem| format!("after step {number}: {problem}")));
        self.found.reasons.read(cluster);
        self.excuse(cluster, (blow, was_compared), &before)
    }

    fn check_owners(&mut self, cluster: &Cluster, when: &str) {
        let is_control = matches!(
            self.wanted.control,
            Some(Control::Part(FaultyPart::EveryNodeOwns | FaultyPart::NoNodeOwns))
        );
        let judged = owners::judge(cluster, if is_control { SOON } else { wait::DEADLINE });
        self.found
            .broken
            .extend(judged.err().map(|problem| format!("{when}: {problem}")));
    }

    fn probe_forwarded(&mut self, when: &str) {
        let patience = self.wanted.control.map_or(wait::DEADLINE, |_| UNREPLICATED_PATIENCE);
        let lost = self.forwarded.probe(patience);
        if let Some(first) = lost.first() {
            let count = u64::try_from(lost.len()).expect("fits");
            self.found.forwarded_lost += count;
            let problem = format!("{count} forwarded connections were lost {when}; the first one {first}");
            self.found.broken.push(problem);
        }
    }

    /// Ends every flow and session, and judges what is left of them.
    pub(super) fn end(&mut self, cluster: &Cluster, journal: &mut dyn Write) {
        self.relayed.iter_mut().for_each(Relayed::end);
        note(journal, &format!("figure: {}", self.forwarded.end()));
        self.found.reasons.causes.is_over = true;
        self.mesh.end(&cluster.api(0));
        let rest = self
            .bounds
            .judge(cluster, self.wanted.control.map_or(wait::DEADLINE, |_| SOON));
        for figures in &rest.figures {
            note(journal, &format!("figure: {figures}"));
        }
        self.found.broken.extend(rest.broken);
        self.found.reasons.read(cluster);
        if let Some(node) = self.wanted.spared {
            let begun = self.newcomers.arrivals().begun.get(&node).copied().unwrap_or_default();
            let opened = self
                .relayed
                .iter()
                .map(|relayed| relayed.opened_through(self.listeners[node]));
            let counted = self
                .found
                .reasons
                .count_streams(cluster, node, begun + opened.sum::<usize>());
            self.found.broken.extend(counted.err());
        }
    }

    /// UDP flows, and TCP sessions that are held.
    pub(super) fn sessions(&self) -> usize {
        self.mesh.flows() + self.relayed.len() * self.wanted.load.sessions + self.forwarded.opened
    }

    fn aim(&self, cluster: &Cluster, number: usize, (fault, victim): (Fault, Victim)) -> Blow {
        let mut victim = find(cluster, victim);
        if fault.silences() && self.wanted.spared == Some(victim) {
            victim = (victim + 1) % cluster.size();
        }
        let hit = faults::group(fault, victim, cluster.size());
        let ask = all(cluster).find(|node| !hit.contains(node));
        Blow {
            fault,
            victim,
            ask: ask.expect("a majority is never broken"),
            draw: self.wanted.seed ^ number as u64,
        }
    }

    fn strike(&mut self, cluster: &mut Cluster, blow: Blow) {
        if blow.fault == Fault::Rolling {
            all(cluster).for_each(|node| self.newcomers.doors.close(node));
            self.found.reasons.causes.stopped.extend(all(cluster));
        }
        if blow.fault.silences() {
            self.newcomers.doors.close(blow.victim);
        }
        self.end_sessions(blow.strike(cluster));
        *self.found.faults.entry(blow.fault.name()).or_default() += 1;
    }

    /// The processes of these nodes have ended, and the TCP sessions with them.
    fn end_sessions(&mut self, nodes: Vec<usize>) {
        nodes.into_iter().for_each(|node| self.relayed[node].end());
    }

    /// Lets the clients of a node whose process is dead open as many sessions through the others; `false` if none is dead.
    fn lodge(&mut self, blow: Option<Blow>) -> bool {
        let Some(blow) = blow.filter(|blow| blow.fault.kills()) else {
            return false;
        };
        let others = self.listeners.iter().enumerate();
        let others = others
            .filter(|(node, _)| *node != blow.victim)
            .map(|(_, listener)| *listener);
        let opened = self.relayed[blow.victim].go_away(&others.collect::<Vec<SocketAddr>>());
        self.found.broken.extend(opened.err());
        true
    }

    /// Begins a drain or cancels it, and waits until its flows would go on after a loss: until then they are their node's alone.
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
        self.wanted.spared.is_none() && self.mesh.flows() <= FLOWS_OF_ONE_NODE
    }

    fn detour(&mut self, cluster: &Cluster, wanted: Option<Detour>, when: &str) {
        let Some(Detour { shift, endpoint }) = wanted.filter(|_| self.keeps_stale_entries()) else {
            return;
        };
        let ways: Vec<usize> = all(cluster).map(|node| (node + shift) % cluster.size()).collect();
        self.found.reasons.causes.drained.insert(self.mesh.address(endpoint));
        let (drain, mut round) = detour::close_some(cluster, &mut self.mesh, &ways, endpoint);
        round.add(detour::cancel(cluster, &mut self.mesh, &ways, &drain));
        let mut set = self.labels();
        set.remove(self.mesh.endpoints[endpoint].label());
        self.found.flows.judge(&round, &set, &format!("on the detour {when}"));
        self.ask_flows(cluster, (None, 0), &format!("back from the detour {when}"));
    }

    /// Of the endpoints in the set.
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
            self.found.reasons.causes.removed.extend(outside(&self.mesh));
            self.found.changes += 1;
        }
    }

    /// Asks every flow and every session, those of a node that serves nobody through another or not at all.
    fn ask(&mut self, cluster: &Cluster, (silent, instead): (Option<usize>, usize), when: &str) {
        self.ask_flows(cluster, (silent, instead), when);
        self.ask_sessions(cluster, silent, when);
    }

    fn ask_flows(&mut self, cluster: &Cluster, (silent, instead): (Option<usize>, usize), when: &str) {
        if self.asked.elapsed() > WELL_WITHIN_GRACE {
            // What was silent for so long may be forgotten, by its node and by the others.
            all(cluster).for_each(|node| self.mesh.forget_all(node));
        }
        self.asked = Instant::now();
        let ways = all(cluster).map(|node| if Some(node) == silent { instead } else { node });
        let ways: Vec<usize> = ways.collect();
        let round = match self.mesh.try_through(cluster, &ways, None) {
            Ok(round) => round,
            Err(problem) => return self.found.broken.push(format!("{problem}, {when}")),
        };
        self.found.flows.judge(&round, &self.labels(), when);
    }

    fn ask_sessions(&mut self, cluster: &Cluster, silent: Option<usize>, when: &str) {
        for (node, relayed) in self.relayed.iter_mut().enumerate() {
            if Some(node) != silent || relayed.is_away() {
                let lost = relayed.ask("still");
                self.found.cut += u64::try_from(lost.len()).expect("fits");
                self.found
                    .broken
                    .extend(lost.into_iter().map(|lost| format!("{lost}, {when}")));
            }
        }
        self.bounds.look(cluster, silent);
    }

    /// Closes what the clients of one node had opened through another, to free its file descriptors. A flow that has met its endpoint
    /// there alone was held by what is closed, and is chosen anew.
    fn see_off(&mut self, cluster: &Cluster, guest: usize, host: usize) {
        let client = self.mesh.client(guest);
        self.found.reasons.causes.closed.insert((host, client));
        close_sessions(cluster, client, host);
        self.mesh.forget_met_there(guest);
    }

    /// Excuses what flows have done since it was as `before`, if nodes were lost that the schedule has not broken; returns those. A blow
    /// after which no flow was compared with what it had met until then has proved nothing.
    fn excuse(&mut self, cluster: &Cluster, (blow, was_compared): (Option<Blow>, bool), before: &Flows) -> Vec<String> {
        let planned = match blow {
            Some(blow) if blow.fault == Fault::Rolling => all(cluster).collect(),
            Some(blow) => faults::group(blow.fault, blow.victim, cluster.size()),
            None => Vec::new(),
        };
        let ask = blow.map_or(0, |blow| blow.ask);
        let unplanned = self.losses.unplanned(cluster, ask, &planned);
        // The grace of a loss goes on into the next step. A run that must break something is excused nothing.
        let was_disturbed = std::mem::replace(&mut self.was_disturbed, !unplanned.is_empty()) || self.was_disturbed;
        let has_moved = self.found.flows.moved > before.moved;
        let is_unclear = was_disturbed && has_moved && self.wanted.control.is_none();
        if is_unclear {
            self.found.flows.excuse_since(before);
        }
        let clear = blow.filter(|_| was_compared && !is_unclear);
        self.found.clear_faults.extend(clear.map(|blow| blow.fault.name()));
        unplanned
    }
}

/// Closes what a client has through a node, by hand.
fn close_sessions(cluster: &Cluster, client: IpAddr, host: usize) {
    let node = &cluster.node(host).name;
    let selector = format!("spec.node%3D{node},spec.client%3D{client}");
    let path = format!("/apis/guideway.dev/v1alpha1/namespaces/default/sessions?fieldSelector={selector}");
    wait::until("sessions are closed by hand", || {
        let answer = cluster.api(host).send("DELETE", &path, &json!({}));
        let answer = answer.map_err(|error| error.to_string())?;
        if answer.is_success() {
            Ok(())
        } else {
            Err(answer.text())
        }
    });
}

fn held_client(cluster: &Cluster) -> IpAddr {
    IpAddr::V4(cluster.addresses().client(CLIENT))
}

/// Opens the sessions that are missing, of all nodes at a time; says what was in the way.
fn fill(relayed: &mut [Relayed]) -> Vec<String> {
    std::thread::scope(|scope| {
        let filling = relayed.iter_mut().map(|relayed| scope.spawn(|| relayed.fill()));
        let filling: Vec<_> = filling.collect();
        let filled = filling
            .into_iter()
            .map(|filled| filled.join().expect("no client panics"));
        filled.filter_map(Result::err).collect()
    })
}

/// The endpoints of flows that are not in the set.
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
            .expect("two follow"),
    }
}
