//! Clients with ClientIP affinity, in a cluster that is as small as that takes: every node has the whole log at once, and nothing
//! happens but changes of the set, drains, visits of clients, and nodes that end and start. What is looked at is what a node does
//! with affinity entries, pins and tables.
//!
//! Invariant: a client's next session reaches the endpoint of its last one, through whichever node it comes, while that endpoint
//! takes new sessions. Source: docs/sessions.md. The honest limits are exceptions, which are counted:
//!
//! | exception | limit |
//! |---|---|
//! | `hurried` | the client came to its endpoint in the last moments before its node was lost |
//! | `silent` | it stayed away for almost as long as it is remembered, or as a grace lasts |
//! | `overlapping` | another node was lost before it came back |
//! | `divided` | it went elsewhere in the moments that a pin takes, and a node through which it came before did not know |

mod start;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use guideway_duties::leader::{Term, expiry};
use guideway_duties::pins::Answer;
use guideway_model::meta::UnixMillis;
use guideway_model::node::{BindAddress, NodeFacts, Protocol, SocketKey};
use guideway_model::pin::Holder;
use guideway_model::state::Applied;
use guideway_model::{Command, Incarnation, NodeId, Outcome, Proposal};
use serde::Serialize;
use serde_json::json;

use self::start::Start;
use crate::action::{AT_FIRST, Action, CLIENTS, ENDPOINTS, NODES};
use crate::manifests;
use crate::node::Moment;
use crate::oracle::Broken;
use crate::parts::Parts;

const PORT: u16 = 80;

/// The socket group of the listener.
const LISTENER: SocketKey = SocketKey {
    protocol: Protocol::Tcp,
    address: BindAddress::NodeDefault,
    port: PORT,
};

/// The cluster's first moment, in milliseconds since 1970.
const BEGINNING_MS: u64 = 1_700_000_000_000;

/// From one turn of everything to the next.
const TURN_MS: u64 = 40;

/// A node that is silent for so long is down.
const SILENCE_MS: u64 = 1_000;

/// A client that has been at its endpoint for so long has the pin that it needs.
const SETTLING_MS: u64 = 1_000;

/// A client is remembered for a minute after its last session, which is also how long a grace lasts: less a margin.
const KEPT_MS: u64 = 55_000;

/// No node knows anything more of a client that stays away from it for so long.
const FORGOTTEN_MS: u64 = 65_000;

/// What runs did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Visits {
    /// Sessions that reached an endpoint.
    pub served: u64,
    /// Those that met another endpoint than before although theirs takes sessions, by the limit that allows it.
    pub exceptions: BTreeMap<&'static str, u64>,
    /// Clients that were held by a pin at some time.
    pub pinned: u64,
}

struct Seat {
    facts: NodeFacts,
    id: NodeId,
    starts: u64,
    start: Option<Start>,
    /// Since when it has been dead.
    ended: u64,
}

/// Where a client was last.
#[derive(Clone, Copy, Debug)]
struct Stay {
    endpoint: SocketAddr,
    holder: Holder,
    /// Since when it has been there, and when it was last there.
    since: u64,
    last: u64,
    /// Until when another node may keep it to another endpoint.
    divided: u64,
}

/// A time in which an endpoint took no new sessions.
#[derive(Clone, Copy, Debug)]
struct Away {
    since: u64,
    last: u64,
    is_over: bool,
}

struct World<'a> {
    parts: &'a dyn Parts,
    now: Moment,
    applied: Applied,
    seats: Vec<Seat>,
    term: Term,
    weights: BTreeMap<usize, u32>,
    drained: BTreeSet<usize>,
    stays: BTreeMap<usize, Stay>,
    /// Those of each endpoint, the last one last.
    away: BTreeMap<SocketAddr, Vec<Away>>,
    /// Starts of nodes that have ended, with when.
    ends: Vec<(Holder, u64)>,
    visits: Visits,
}

/// Carries out those of the actions that there are here: what concerns clients, the set, drains, time, and nodes that end and start.
///
/// # Errors
/// A client met another endpoint, and no limit allows it.
pub fn run(actions: &[Action], parts: &dyn Parts) -> Result<Visits, Broken> {
    let mut world = World::new(parts);
    world.wait(SETTLING_MS);
    for action in actions {
        world.act(*action)?;
    }
    Ok(world.visits)
}

impl<'a> World<'a> {
    fn new(parts: &'a dyn Parts) -> World<'a> {
        let mut world = World {
            parts,
            now: Moment {
                millis: 0,
                origin: Instant::now(),
            },
            applied: Applied::default(),
            seats: (0..NODES).map(Seat::new).collect(),
            term: Term::new(1),
            weights: (0..AT_FIRST).map(|endpoint| (endpoint, 1)).collect(),
            drained: BTreeSet::new(),
            stays: BTreeMap::new(),
            away: BTreeMap::new(),
            ends: Vec::new(),
            visits: Visits::default(),
        };
        world.found();
        world
    }

    fn found(&mut self) {
        for command in manifests::founding(configuration().map(manifests::create), &self.weights) {
            let outcome = self.commit(command);
            assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
        }
        self.seats.iter_mut().for_each(Seat::begin);
    }

    fn act(&mut self, action: Action) -> Result<(), Broken> {
        match action {
            Action::Send { client, node } => self.visit(client, node)?,
            Action::SendAll => {
                for client in 0..CLIENTS {
                    self.visit(client, client)?;
                }
            }
            Action::Reroute { shift } => {
                for client in 0..CLIENTS {
                    self.visit(client, client + shift)?;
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
                let seat = &mut self.seats[node];
                if let Some(start) = seat.start.take() {
                    seat.ended = self.now.millis;
                    self.ends.push((start.holder, self.now.millis));
                }
            }
            Action::Start { node, .. } => self.seats[node].begin(),
            Action::Wait { millis } => self.wait(millis),
            // All nodes reach one another and every endpoint, and none stands still.
            Action::Answer { .. }
            | Action::Reach { .. }
            | Action::Connect { .. }
            | Action::Stall { .. }
            | Action::Lead { .. } => {}
        }
        // One that leaves and comes back at once has been away all the same.
        self.note_away();
        Ok(())
    }

    fn wait(&mut self, millis: u64) {
        let end = self.now.millis + millis;
        while self.now.millis < end {
            self.now.millis = (self.now.millis + TURN_MS).min(end);
            self.turn();
        }
    }

    fn turn(&mut self) {
        let now = self.now;
        for node in 0..NODES {
            let seat = &mut self.seats[node];
            let Some(start) = &mut seat.start else { continue };
            let Holder { node: id, incarnation } = start.holder;
            let said = start.turn(&self.applied, now, self.parts);
            let record = self.applied.state.node(id);
            let is_known = record.is_some_and(|record| record.live && record.incarnation == Some(incarnation));
            let arrival = (!is_known).then(|| Command::NodeUp {
                node: id,
                incarnation,
                facts: seat.facts.clone(),
            });
            arrival.into_iter().for_each(|command| drop(self.commit(command)));
            if let Some(command) = said {
                let answer = match self.commit(command) {
                    Outcome::Refused(_) => Answer::Refused,
                    _ => Answer::Committed {
                        index: self.applied.index,
                    },
                };
                if let Some(start) = &mut self.seats[node].start {
                    start.answer(answer, now);
                }
            }
        }
        self.lead();
        self.note_away();
        let needed = self.seats.iter().filter_map(|seat| seat.start.as_ref());
        let needed: usize = needed.map(|start| start.figures()[1]).sum();
        self.visits.pinned = self.visits.pinned.max(needed as u64);
    }

    fn note_away(&mut self) {
        let now = self.now.millis;
        let begun = Away {
            since: now,
            last: now,
            is_over: false,
        };
        for endpoint in 0..ENDPOINTS {
            let takes = self.takes(endpoint);
            let times = self.away.entry(manifests::endpoint(endpoint)).or_default();
            match times.last_mut().filter(|away| !away.is_over) {
                Some(away) if takes => away.is_over = true,
                Some(away) => away.last = now,
                None if takes => {}
                None => times.push(begun),
            }
        }
    }

    fn lead(&mut self) {
        let (now, state) = (self.now, Arc::clone(&self.applied.state));
        let silent = self.seats.iter().filter(|seat| seat.start.is_none());
        let silent = silent.filter(|seat| seat.ended + SILENCE_MS <= now.millis);
        let mut commands: Vec<Command> = silent
            .filter_map(|seat| {
                let record = state.node(seat.id).filter(|record| record.live)?;
                Some(Command::NodeDown {
                    node: seat.id,
                    incarnation: record.incarnation?,
                })
            })
            .collect();
        commands.extend(self.term.lost(&state, now.instant()));
        commands.extend(self.parts.expiry(expiry(&state, UnixMillis(BEGINNING_MS + now.millis))));
        commands.into_iter().for_each(|command| drop(self.commit(command)));
    }

    fn takes(&self, endpoint: usize) -> bool {
        self.weights.contains_key(&endpoint) && !self.drained.contains(&endpoint)
    }

    fn configure(&mut self) {
        self.commit(manifests::replace(manifests::backend(&self.weights)));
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

    /// A client comes to a node, or to the next one that runs.
    fn visit(&mut self, client: usize, node: usize) -> Result<(), Broken> {
        let now = self.now;
        let next = (node..node + NODES).map(|node| node % NODES);
        let mut next = next.filter(|node| self.seats[*node].start.is_some());
        let Some(start) = next.next().and_then(|node| self.seats[node].start.as_mut()) else {
            return Ok(());
        };
        let holder = start.holder;
        let Some(endpoint) = start.visit(client, now.micros()) else {
            return Ok(());
        };
        self.visits.served += 1;
        let before = self.stays.get(&client).copied();
        // Where the endpoint has been away since, or the client for too long, nothing that was settled there counts.
        let before = before.filter(|before| {
            let mut away = self.times_away(before.endpoint);
            away.all(|away| away.last < before.last)
        });
        let stayed = before.filter(|before| before.endpoint == endpoint && before.holder == holder);
        let stayed = stayed.filter(|before| now.millis < before.last + KEPT_MS);
        let since = stayed.map_or(now.millis, |before| before.since);
        let last = now.millis;
        self.stays.insert(
            client,
            Stay {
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
        if let Some(excuse) = self.excuse(&before, endpoint) {
            *self.visits.exceptions.entry(excuse).or_default() += 1;
            if let Some(stay) = self.stays.get_mut(&client) {
                stay.divided = last + FORGOTTEN_MS;
            }
            return Ok(());
        }
        Err(Broken {
            oracle: "affinity",
            found: format!("client {client} came to {endpoint} through {holder:?}; it was {before:?}"),
            millis: now.millis,
        })
    }

    /// The limit that allows a client to come to `next`.
    fn excuse(&self, before: &Stay, next: SocketAddr) -> Option<&'static str> {
        let ended = self.ends.iter().find(|(holder, _)| *holder == before.holder);
        let lost = ended.map(|(_, lost)| *lost);
        let is_later = |end: &(Holder, u64)| end.0 != before.holder && lost.is_some_and(|lost| end.1 >= lost);
        if self.now.millis >= before.last + KEPT_MS {
            Some("silent")
        } else if lost.unwrap_or(self.now.millis) < before.since + SETTLING_MS {
            Some("hurried")
        } else if self.ends.iter().any(is_later) {
            Some("overlapping")
        } else if self.now.millis < before.divided || self.was_missed(before, next) {
            Some("divided")
        } else {
            None
        }
    }

    /// Whether a client left an endpoint that was away for moments only, so that a node may not have looked at its entries.
    fn was_missed(&self, before: &Stay, endpoint: SocketAddr) -> bool {
        self.times_away(endpoint).any(|away| {
            let moments = away.since..away.last + SETTLING_MS;
            away.last < away.since + SETTLING_MS && moments.contains(&before.since)
        })
    }

    fn times_away(&self, endpoint: SocketAddr) -> impl Iterator<Item = &Away> {
        self.away.get(&endpoint).into_iter().flatten()
    }

    fn commit(&mut self, command: Command) -> Outcome {
        let time = UnixMillis(BEGINNING_MS + self.now.millis);
        self.applied.index += 1;
        Arc::make_mut(&mut self.applied.state).apply(Proposal { time, command })
    }
}

impl Seat {
    fn new(number: usize) -> Seat {
        Seat {
            facts: manifests::facts(number),
            id: NodeId(number as u64 + 1),
            starts: 0,
            start: None,
            ended: 0,
        }
    }

    /// Starts the node if it is dead.
    fn begin(&mut self) {
        if self.start.is_none() {
            self.starts += 1;
            self.start = Some(Start::new(Holder {
                node: self.id,
                incarnation: Incarnation(self.starts),
            }));
        }
    }
}

/// A listener, its route, and the policy that keeps clients to their endpoint.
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
