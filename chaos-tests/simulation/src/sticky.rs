//! A simpler simulation for ClientIP affinity, which tests affinity entries, pins and tables. Every node applies the
//! log instantly, and the only actions are endpoint changes, drains, client sessions, kills and restarts.
//!
//! Invariant: through any node, a client's next session reaches its previous endpoint, as long as that accepts new
//! sessions. Source: docs/concepts/sessions.md. The documented limits are exceptions, which are counted:
//!
//! | exception | limit |
//! |---|---|
//! | `hurried` | the client got its endpoint just before its node was lost |
//! | `silent` | it was idle for almost the affinity timeout or the grace period |
//! | `overlapping` | another node was lost before it came back |
//! | `divided` | it moved before a pin was committed, and a node that it had used earlier missed the move |

pub mod agreement;
mod process;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use guideway_duties::leader::{Term, expiry};
use guideway_duties::pins::Answer;
use guideway_plan::node::{BindAddress, NodeInfo, Protocol, SocketKey};
use guideway_plan::pin::Holder;
use guideway_plan::{Incarnation, NodeId};
use guideway_resources::meta::UnixMillis;
use guideway_state::state::Applied;
use guideway_state::{Command, Outcome, Proposal};
use serde::Serialize;
use serde_json::json;

use self::process::Process;
use crate::action::{Action, CLIENTS, ENDPOINTS, INITIAL_ENDPOINTS, NODES};
use crate::hooks::Hooks;
use crate::manifests;
use crate::node::SimTime;
use crate::oracle::Violation;

const PORT: u16 = 80;

/// The socket group of the listener.
const LISTENER: SocketKey = SocketKey {
    protocol: Protocol::Tcp,
    address: BindAddress::NodeDefault,
    port: PORT,
};

/// The simulation's start time, in Unix milliseconds.
const START_TIME_MS: u64 = 1_700_000_000_000;

/// The tick length.
const TICK_MS: u64 = 40;

/// A dead node is marked down after this long.
const FAILURE_TIMEOUT_MS: u64 = 1_000;

/// A client has its pin after this long on an endpoint.
const SETTLING_MS: u64 = 1_000;

/// The affinity timeout and the grace period, both one minute, minus a margin.
const RETAINED_MS: u64 = 55_000;

/// After this idle time, a client's affinity entry is certainly gone.
const EXPIRED_MS: u64 = 65_000;

/// Statistics of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AffinityStats {
    /// Sessions that reached an endpoint.
    pub served: u64,
    /// Sessions that moved off an available endpoint, by the documented exception that allows it.
    pub exceptions: BTreeMap<&'static str, u64>,
    /// The peak number of desired pins.
    pub pinned: u64,
}

struct Member {
    facts: NodeInfo,
    id: NodeId,
    starts: u64,
    process: Option<Process>,
    /// Since when it has been dead.
    ended: u64,
    /// The state that it had when it was cut off from its peers, and when that was.
    cut_off: Option<(Applied, u64)>,
}

/// A client's last endpoint and node.
#[derive(Clone, Copy, Debug)]
struct Placement {
    endpoint: SocketAddr,
    holder: Holder,
    /// The time of its first session there.
    since: u64,
    last: u64,
    /// Until when another node may have a conflicting affinity entry.
    divided: u64,
}

/// A time in which an endpoint took no new sessions.
#[derive(Clone, Copy, Debug)]
struct Outage {
    since: u64,
    last: u64,
    is_over: bool,
}

struct World<'a> {
    hooks: &'a dyn Hooks,
    now: SimTime,
    applied: Applied,
    members: Vec<Member>,
    term: Term,
    weights: BTreeMap<usize, u32>,
    drained: BTreeSet<usize>,
    /// Whether the Backend has a health check.
    is_checked: bool,
    placements: BTreeMap<usize, Placement>,
    /// Each endpoint's outages, oldest first.
    outages: BTreeMap<SocketAddr, Vec<Outage>>,
    /// Killed incarnations, with the time of the kill.
    kills: Vec<(Holder, u64)>,
    visits: AffinityStats,
}

/// Runs the actions, ignoring network faults, endpoint failures, stalls and leader changes.
///
/// # Errors
/// If a client changed its endpoint without a documented exception.
pub fn run(actions: &[Action], hooks: &dyn Hooks) -> Result<AffinityStats, Violation> {
    let mut world = World::new(hooks);
    world.wait(SETTLING_MS);
    for action in actions {
        world.act(*action)?;
    }
    Ok(world.visits)
}

impl<'a> World<'a> {
    fn new(hooks: &'a dyn Hooks) -> World<'a> {
        let mut world = World {
            hooks,
            now: SimTime {
                millis: 0,
                origin: Instant::now(),
            },
            applied: Applied::default(),
            members: (0..NODES).map(Member::new).collect(),
            term: Term::new(1),
            weights: (0..INITIAL_ENDPOINTS).map(|endpoint| (endpoint, 1)).collect(),
            drained: BTreeSet::new(),
            is_checked: true,
            placements: BTreeMap::new(),
            outages: BTreeMap::new(),
            kills: Vec::new(),
            visits: AffinityStats::default(),
        };
        world.bootstrap();
        world
    }

    fn bootstrap(&mut self) {
        for command in manifests::bootstrap_commands(configuration().map(manifests::create), &self.weights) {
            let outcome = self.commit(command);
            assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        }
        self.members.iter_mut().for_each(Member::begin);
    }

    fn act(&mut self, action: Action) -> Result<(), Violation> {
        match action {
            Action::Send { client, node } => self.open_session(client, node)?,
            Action::SendAll => {
                for client in 0..CLIENTS {
                    self.open_session(client, client)?;
                }
            }
            Action::Reroute { shift } => {
                for client in 0..CLIENTS {
                    self.open_session(client, client + shift)?;
                }
            }
            Action::DrainAndClose { endpoint } => self.drain(endpoint, true),
            Action::Add { endpoint, weight } => {
                self.weights.insert(endpoint, weight);
                self.configure();
            }
            Action::Remove { endpoint } => {
                if self.weights.len() > 1 && self.weights.remove(&endpoint).is_some() {
                    self.configure();
                }
            }
            Action::Drain { endpoint, begins } => self.drain(endpoint, begins),
            Action::Kill { node } => {
                let member = &mut self.members[node];
                if let Some(process) = member.process.take() {
                    member.ended = self.now.millis;
                    self.kills.push((process.holder, self.now.millis));
                }
            }
            Action::Start { node, .. } => self.members[node].begin(),
            Action::Wait { millis } => self.wait(millis),
            // This simulation has no network faults or stalls.
            Action::Answer { .. }
            | Action::Reach { .. }
            | Action::Connect { .. }
            | Action::Stall { .. }
            | Action::Lead { .. } => {}
        }
        // Record outages that last less than a tick too.
        self.record_outages();
        Ok(())
    }

    fn wait(&mut self, millis: u64) {
        let end = self.now.millis + millis;
        while self.now.millis < end {
            self.now.millis = (self.now.millis + TICK_MS).min(end);
            self.tick();
        }
    }

    fn tick(&mut self) {
        let now = self.now;
        for node in 0..NODES {
            let member = &mut self.members[node];
            let Some(process) = &mut member.process else { continue };
            let Holder { node: id, incarnation } = process.holder;
            if let Some((applied, _)) = &member.cut_off {
                if process.tick(applied, now, self.hooks).is_some() {
                    process.answer(Answer::Failed, now);
                }
                continue;
            }
            let pin_command = process.tick(&self.applied, now, self.hooks);
            let record = self.applied.state.node(id);
            let is_known = record.is_some_and(|record| record.live && record.incarnation == Some(incarnation));
            let arrival = (!is_known).then(|| Command::NodeUp {
                node: id,
                incarnation,
                facts: member.facts.clone(),
            });
            arrival.into_iter().for_each(|command| drop(self.commit(command)));
            if let Some(command) = pin_command {
                let answer = match self.commit(command) {
                    Outcome::Refused(_) => Answer::Refused,
                    _ => Answer::Committed {
                        index: self.applied.index,
                    },
                };
                if let Some(process) = &mut self.members[node].process {
                    process.answer(answer, now);
                }
            }
        }
        self.lead();
        self.record_outages();
        let needed = self.members.iter().filter_map(|member| member.process.as_ref());
        let needed: usize = needed.map(|process| process.counts()[1]).sum();
        self.visits.pinned = self.visits.pinned.max(needed as u64);
    }

    fn record_outages(&mut self) {
        let now = self.now.millis;
        let begun = Outage {
            since: now,
            last: now,
            is_over: false,
        };
        for endpoint in 0..ENDPOINTS {
            let accepts_sessions = self.accepts_sessions(endpoint);
            let times = self.outages.entry(manifests::endpoint(endpoint)).or_default();
            match times.last_mut().filter(|outage| !outage.is_over) {
                Some(outage) if accepts_sessions => outage.is_over = true,
                Some(outage) => outage.last = now,
                None if accepts_sessions => {}
                None => times.push(begun),
            }
        }
    }

    fn lead(&mut self) {
        let (now, state) = (self.now, Arc::clone(&self.applied.state));
        let silent = self.members.iter().filter(|member| {
            let since = member.cut_off.as_ref().map(|(_, since)| *since);
            let since = since.or(member.process.is_none().then_some(member.ended));
            since.is_some_and(|since| since + FAILURE_TIMEOUT_MS <= now.millis)
        });
        let mut commands: Vec<Command> = silent
            .filter_map(|member| {
                let record = state.node(member.id).filter(|record| record.live)?;
                Some(Command::NodeDown {
                    node: member.id,
                    incarnation: record.incarnation?,
                })
            })
            .collect();
        commands.extend(self.term.lost(&state, now.instant()));
        commands.extend(
            self.hooks
                .expiry(expiry(&state, UnixMillis(START_TIME_MS + now.millis))),
        );
        commands.into_iter().for_each(|command| drop(self.commit(command)));
    }

    fn accepts_sessions(&self, endpoint: usize) -> bool {
        self.weights.contains_key(&endpoint) && !self.drained.contains(&endpoint)
    }

    fn configure(&mut self) {
        let mut backend = manifests::backend(&self.weights);
        if !self.is_checked {
            backend["spec"] = json!({"endpoints": backend["spec"]["endpoints"]});
        }
        self.commit(manifests::replace(backend));
    }

    fn drain(&mut self, endpoint: usize, begins: bool) {
        if self.drained.contains(&endpoint) == begins {
            return;
        }
        let command = if begins {
            manifests::drain(endpoint)
        } else {
            manifests::end_drain(endpoint)
        };
        if matches!(self.commit(command), Outcome::Refused(_)) {
            return;
        }
        if begins {
            self.drained.insert(endpoint);
        } else {
            self.drained.remove(&endpoint);
        }
    }

    /// Opens a client session on a node, or on the next running one.
    fn open_session(&mut self, client: usize, node: usize) -> Result<(), Violation> {
        let now = self.now;
        let next = (node..node + NODES).map(|node| node % NODES);
        let mut next = next.filter(|node| self.members[*node].process.is_some());
        let Some(process) = next.next().and_then(|node| self.members[node].process.as_mut()) else {
            return Ok(());
        };
        let holder = process.holder;
        let Some(endpoint) = process.open_session(client, now.micros(), &BTreeSet::new()) else {
            return Ok(());
        };
        self.visits.served += 1;
        let before = self.placements.get(&client).copied();
        // An endpoint outage or a long idle time voids the previous placement.
        let before = before.filter(|before| {
            let mut outage = self.outages_of(before.endpoint);
            outage.all(|outage| outage.last < before.last)
        });
        let stayed = before.filter(|before| before.endpoint == endpoint && before.holder == holder);
        let stayed = stayed.filter(|before| now.millis < before.last + RETAINED_MS);
        let since = stayed.map_or(now.millis, |before| before.since);
        let last = now.millis;
        self.placements.insert(
            client,
            Placement {
                endpoint,
                holder,
                since,
                last,
                divided: before.map_or(0, |before| before.divided),
            },
        );
        let Some(before) = before.filter(|before| before.endpoint != endpoint) else {
            return Ok(());
        };
        if let Some(exception) = self.exception(&before, endpoint) {
            *self.visits.exceptions.entry(exception).or_default() += 1;
            if let Some(placement) = self.placements.get_mut(&client) {
                placement.divided = last + EXPIRED_MS;
            }
            return Ok(());
        }
        Err(Violation {
            oracle: "affinity",
            found: format!("client {client} moved to {endpoint} through {holder:?}; it was {before:?}"),
            millis: now.millis,
        })
    }

    /// The exception that allows a client to move to `next`.
    fn exception(&self, before: &Placement, next: SocketAddr) -> Option<&'static str> {
        let ended = self.kills.iter().find(|(holder, _)| *holder == before.holder);
        let lost = ended.map(|(_, lost)| *lost);
        let is_later = |end: &(Holder, u64)| end.0 != before.holder && lost.is_some_and(|lost| end.1 >= lost);
        if self.now.millis >= before.last + RETAINED_MS {
            Some("silent")
        } else if lost.unwrap_or(self.now.millis) < before.since + SETTLING_MS {
            Some("hurried")
        } else if self.kills.iter().any(is_later) {
            Some("overlapping")
        } else if self.now.millis < before.divided || self.was_missed(before, next) {
            Some("divided")
        } else {
            None
        }
    }

    /// Whether a client moved during an outage so short that a node may not have scanned its entries.
    fn was_missed(&self, before: &Placement, endpoint: SocketAddr) -> bool {
        self.outages_of(endpoint).any(|outage| {
            let moments = outage.since..outage.last + SETTLING_MS;
            outage.last < outage.since + SETTLING_MS && moments.contains(&before.since)
        })
    }

    fn outages_of(&self, endpoint: SocketAddr) -> impl Iterator<Item = &Outage> {
        self.outages.get(&endpoint).into_iter().flatten()
    }

    fn commit(&mut self, command: Command) -> Outcome {
        let time = UnixMillis(START_TIME_MS + self.now.millis);
        self.applied.index += 1;
        Arc::make_mut(&mut self.applied.state).apply(Proposal { time, command })
    }
}

impl Member {
    fn new(number: usize) -> Member {
        Member {
            facts: manifests::facts(number),
            id: NodeId(number as u64 + 1),
            starts: 0,
            process: None,
            ended: 0,
            cut_off: None,
        }
    }

    /// Starts the node if it is dead.
    fn begin(&mut self) {
        if self.process.is_none() {
            self.starts += 1;
            self.process = Some(Process::new(Holder {
                node: self.id,
                incarnation: Incarnation(self.starts),
            }));
        }
    }
}

/// A listener, its route, and a policy with ClientIP affinity.
fn configuration() -> [serde_json::Value; 3] {
    let gateway = json!({
        "kind": "Gateway",
        "metadata": {"name": "g", "namespace": "default"},
        "spec": {
            "gatewayClassName": "guideway",
            "listeners": [{"name": "web", "port": PORT, "protocol": "TCP"}],
        },
    });
    let backend = json!({"group": "guideway.dev", "kind": "Backend", "name": "b"});
    let route = json!({
        "kind": "TCPRoute",
        "metadata": {"name": "r", "namespace": "default"},
        "spec": {"parentRefs": [{"name": "g"}], "rules": [{"backendRefs": [backend]}]},
    });
    let policy = json!({
        "kind": "BackendTrafficPolicy",
        "metadata": {"name": "sticky", "namespace": "default"},
        "spec": {
            "targetRefs": [{"group": "gateway.networking.k8s.io", "kind": "TCPRoute", "name": "r"}],
            "affinity": {"type": "ClientIP", "clientIP": {"timeout": "60s"}},
        },
    });
    [gateway, route, policy]
}
