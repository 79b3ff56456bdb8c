//! A bounded ring of cluster events, which `apply` records.
//!
//! Snapshots omit it. A node has the events of the commands applied since its startup or last snapshot install. The
//! same commands produce the same events. Nothing that is stored or returned depends on the ring, so which events it
//! keeps is no part of a cluster level.

use std::net::IpAddr;
use std::sync::Arc;

use guideway_plan::diagnosis::Finding;
use guideway_plan::node::NodeId;
use guideway_resources::meta::{Uid, UnixMillis};
use guideway_resources::object::ObjectKey;
use guideway_resources::probe::CheckTarget;
use guideway_resources::resource::{Backend, FloatingAddress, Rebalance};
use imbl::{OrdMap, Vector};

use super::quotas::charged_namespace;
use super::{RebalanceEvent, State, Verdict};
use crate::outcome::Refusal;

/// Recent events, oldest first. The oldest is dropped when the ring is full.
#[derive(Clone, Debug, Default)]
pub(super) struct EventRing {
    /// Each with the namespace whose share it uses.
    kept: Vector<(String, Event)>,
    counts: OrdMap<String, usize>,
}

/// A cluster event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The time of the event.
    pub time: UnixMillis,
    /// The type and details of the event.
    pub what: Happening,
}

/// The type and details of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Happening {
    /// A generation no longer waits for a node, whose sessions may lack their pins.
    PassedOver {
        /// The node.
        node: NodeId,
        /// Its name.
        name: String,
        /// The generation.
        generation: u64,
    },
    /// A node has started or is reachable again.
    NodeLive {
        /// The node.
        node: NodeId,
        /// Its name.
        name: String,
        /// Whether this is a new incarnation.
        started: bool,
    },
    /// A node has become unreachable.
    NodeLost {
        /// The node.
        node: NodeId,
        /// Its name.
        name: String,
    },
    /// A node was elected leader.
    Elected {
        /// The node.
        node: NodeId,
        /// Its name.
        name: String,
        /// The Raft term.
        term: u64,
    },
    /// A generation that changes tables became active on all nodes.
    Activated {
        /// The generation.
        generation: u64,
        /// The routes whose tables it changes.
        routes: Vec<ObjectKey>,
    },
    /// A node has diagnosed a problem in a listener's traffic.
    Found(Sighting),
    /// A diagnosed problem has cleared.
    Over(Sighting),
    /// The nodes have agreed that an endpoint is down, or up again.
    Health {
        /// The health-check target.
        watched: CheckTarget,
        /// Whether it is down.
        down: bool,
        /// Why it is down.
        reason: String,
    },
    /// The addresses of an endpoint's DNS name have changed.
    Renamed(Renaming),
    /// A floating address has a new owner; its `status.lastMove` has the details.
    AddressMoved(Arc<FloatingAddress>),
    /// A Rebalance has started or ended.
    Rebalance(RebalanceEvent, Arc<Rebalance>),
    /// A Backend has a new writer, or has lost its writer; its `status.writer` has the details.
    Writer(Arc<Backend>),
}

impl Happening {
    /// The event for a health transition.
    pub(super) fn health(watched: &CheckTarget, verdict: &Verdict) -> Happening {
        Happening::Health {
            watched: watched.clone(),
            down: verdict.down,
            reason: verdict.reason.clone(),
        }
    }
}

/// A change in the addresses of a DNS name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renaming {
    /// The name, in lower case.
    pub name: String,
    /// The Backends that use the name, up to `State::EVENT_ROUTES`.
    pub backends: Vec<ObjectKey>,
    /// Added addresses.
    pub joined: Vec<IpAddr>,
    /// Removed addresses.
    pub left: Vec<IpAddr>,
}

/// A diagnosed problem, with the reporting node and the affected object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// The node.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// The affected Gateway, ListenerSet or route.
    pub about: ObjectKey,
    /// Its uid.
    pub uid: Uid,
    /// The listener.
    pub listener: String,
    /// The cause, and its counts at the time.
    pub finding: Finding,
}

impl State {
    /// How many events are kept.
    pub const EVENTS_KEPT: usize = 1024;

    /// How many routes an event names; the others are left out.
    pub(crate) const EVENT_ROUTES: usize = 16;

    /// Events that are kept, oldest first.
    pub fn events(&self) -> impl DoubleEndedIterator<Item = &Event> {
        self.events.kept.iter().map(|(_, event)| event)
    }

    /// Records a leader election, ignoring duplicate and stale announcements.
    pub(super) fn lead(&mut self, node: NodeId, term: u64) -> Result<(), Refusal> {
        let record = self.nodes.get(&node).ok_or(Refusal::UnknownNode(node))?;
        let name = record.facts.name.clone();
        let is_known = |event: &Event| matches!(event.what, Happening::Elected { term: known, .. } if known >= term);
        if !self.events().any(is_known) {
            self.note(Happening::Elected { node, name, term });
        }
        Ok(())
    }

    pub(super) fn note(&mut self, what: Happening) {
        self.events.push(self.time, what);
    }
}

impl EventRing {
    /// Appends an event for the namespace that it names.
    pub(super) fn push(&mut self, time: UnixMillis, what: Happening) {
        let namespace = match &what {
            Happening::Activated { routes: keys, .. } | Happening::Renamed(Renaming { backends: keys, .. }) => {
                charged_namespace(keys.iter().map(|key| key.namespace.as_str()))
            }
            Happening::Found(sighting) | Happening::Over(sighting) => &sighting.about.namespace,
            Happening::Rebalance(_, rebalance) => &rebalance.metadata.namespace,
            Happening::Writer(backend) => &backend.metadata.namespace,
            Happening::PassedOver { .. }
            | Happening::NodeLive { .. }
            | Happening::NodeLost { .. }
            | Happening::Elected { .. }
            | Happening::Health { .. }
            | Happening::AddressMoved(_) => "",
        };
        self.push_for(namespace.to_owned(), time, what);
    }

    /// Adds the report to the event of an address's last move.
    pub(super) fn complete_move(&mut self, address: &Arc<FloatingAddress>) {
        let is_of_address = |(_, event): &(String, Event)| matches!(&event.what, Happening::AddressMoved(moved) if moved.metadata.uid == address.metadata.uid);
        if let Some(index) = self.kept.iter().rposition(is_of_address)
            && let Some((
                _,
                Event {
                    what: Happening::AddressMoved(moved),
                    ..
                },
            )) = self.kept.get_mut(index)
        {
            Arc::make_mut(moved)
                .status
                .last_move
                .clone_from(&address.status.last_move);
        }
    }

    /// Appends an event. A full ring drops the oldest one of the namespace that has the most.
    pub(super) fn push_for(&mut self, namespace: String, time: UnixMillis, what: Happening) {
        *self.counts.entry(namespace.clone()).or_default() += 1;
        self.kept.push_back((namespace, Event { time, what }));
        if self.kept.len() <= State::EVENTS_KEPT {
            return;
        }
        let most = self.counts.values().max().copied();
        let mut namespaces = self.kept.iter().map(|(namespace, _)| namespace);
        let index = namespaces.position(|namespace| self.counts.get(namespace).copied() == most);
        let (namespace, _) = self.kept.remove(index.unwrap_or_default());
        match most {
            Some(count @ 2..) => self.counts.insert(namespace, count - 1),
            _ => self.counts.remove(&namespace),
        };
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::command::Command;
    use crate::fixture::{World, backend, gateway, route, tcp};
    use crate::outcome::Outcome;

    #[test]
    fn skipped_node_events_are_recorded_and_bounded() {
        let mut world = World::new();
        world.add_node("b");
        world.manual_prepare = true;
        let endpoints = |last: u64| json!([{"ip": format!("10.0.0.{last}"), "port": 80}]);
        world.create(gateway("g", json!([tcp("pg", 5432)])));
        world.create(backend("b", endpoints(1)));
        let refs = json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]);
        world.create(route("r", "g", refs));
        let passed = |world: &World| {
            let events = world.state.events();
            let passed = events.filter(|event| matches!(event.what, Happening::PassedOver { .. }));
            passed.cloned().collect::<Vec<Event>>()
        };
        assert_eq!(passed(&world), []);
        let kept = u64::try_from(State::EVENTS_KEPT).expect("fits");
        for round in 1..=kept + 1 {
            world.replace(backend("b", endpoints(round % 2 + 2)));
            assert_eq!(world.prepared(1, 1), Outcome::Done);
            assert_eq!(world.pass_over(2), Outcome::Done);
            // A duplicate creates no event.
            assert_eq!(world.pass_over(2), Outcome::Done);
        }
        assert_eq!(world.state.events().count(), State::EVENTS_KEPT);
        let passed_over = |generation| Happening::PassedOver {
            node: NodeId(2),
            name: "b".to_owned(),
            generation,
        };
        // Each generation produces one `PassedOver` and one `Activated` event.
        let events = passed(&world);
        assert_eq!(events.len(), State::EVENTS_KEPT / 2);
        let (first, last) = (&events[0], &events[events.len() - 1]);
        assert_eq!(last.what, passed_over(kept + 1));
        assert!(first.time < last.time && last.time <= world.state.time());
    }

    #[test]
    fn one_namespace_displaces_only_its_own_events() {
        let mut ring = EventRing::default();
        for (number, namespace) in (0..).zip(["shop", ""].into_iter().chain(["greedy"; 2000])) {
            let (node, name) = (NodeId(1), String::new());
            ring.push_for(
                namespace.to_owned(),
                UnixMillis(number),
                Happening::NodeLost { node, name },
            );
        }
        let times = Vec::from_iter(ring.kept.iter().map(|(_, event)| event.time.0));
        assert_eq!(times, Vec::from_iter([0, 1].into_iter().chain(980..2002)));
    }

    #[test]
    fn liveness_and_activation_create_events() {
        let mut world = World::new();
        world.create(gateway("g", json!([tcp("pg", 5432)])));
        world.create(backend("b", json!([{"ip": "10.0.0.1", "port": 80}])));
        let refs = json!([{"group": "guideway.dev", "kind": "Backend", "name": "b"}]);
        world.create(route("r", "g", refs));
        let before = world.state.events().count();
        world.replace(backend("b", json!([{"ip": "10.0.0.2", "port": 80}])));
        world.add_node("b");
        let found: Vec<Happening> = world
            .state
            .events()
            .skip(before)
            .map(|event| event.what.clone())
            .collect();
        let names: Vec<&str> = found
            .iter()
            .map(|what| match what {
                Happening::Activated { routes, .. } => routes[0].name.as_str(),
                Happening::NodeLive { name, .. } => name.as_str(),
                Happening::NodeLost { .. }
                | Happening::PassedOver { .. }
                | Happening::Elected { .. }
                | Happening::Found(_)
                | Happening::Over(_)
                | Happening::Health { .. }
                | Happening::AddressMoved(_)
                | Happening::Rebalance(..)
                | Happening::Writer(_)
                | Happening::Renamed(_) => "",
            })
            .collect();
        assert_eq!(names, ["r", "b"], "{found:?}");
    }

    #[test]
    fn election_is_recorded_once_per_term() {
        let mut world = World::new();
        world.add_node("b");
        let mut lead = |node, term| {
            let outcome = world.apply(Command::Lead {
                node: NodeId(node),
                term,
            });
            let events = world.state.events();
            let terms = events.filter_map(|event| match &event.what {
                Happening::Elected { name, term, .. } => Some((name.clone(), *term)),
                _ => None,
            });
            (outcome, terms.collect::<Vec<_>>())
        };
        let (outcome, first) = lead(2, 3);
        assert_eq!(
            (outcome, first.as_slice()),
            (Outcome::Done, [("b".to_owned(), 3)].as_slice())
        );
        for (node, term) in [(2, 3), (1, 2)] {
            assert_eq!(lead(node, term), (Outcome::Done, first.clone()));
        }
        let (_, both) = lead(1, 4);
        assert_eq!((both.len(), both[1].1), (2, 4));
        let (outcome, after) = lead(9, 5);
        assert_eq!(
            (outcome, after.len()),
            (Outcome::Refused(Refusal::UnknownNode(NodeId(9))), 2)
        );
    }
}
