//! The replicated address sets of endpoint DNS names.
//!
//! ```text
//!   a node finds it              every node with an answer has missed it              ten minutes later
//!  ───────────────▶ in the set ──────────────────────────────────────────▶ departed ─────────────────▶ forgotten
//!                        ▲                                                     │
//!                        └───────────────── a node finds it again ─────────────┘
//! ```
//!
//! Nodes report only differences from the replicated set. A node whose resolver fails does not vote, and if all fail
//! the set is unchanged. A name's last address is never removed. A restarted node begins without removal votes.

mod endpoints;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use guideway_plan::health::shorten;
use guideway_plan::member::NodeRecord;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::meta::{UnixMillis, after};
use guideway_resources::object::Object;
use guideway_resources::srv::{self, SrvGroup};
use guideway_status::edges::Edges;
use imbl::{OrdMap, OrdSet};

use super::events::EventRing;
use super::reconcile::Events;
use super::{Happening, Renaming, State};
use crate::naming::{Answer, Departed, DownVote, NameReport};

pub(super) use self::users::Users;

/// How long UDP flows stay with an address that has left DNS. TCP sessions always stay.
const DEPARTED_MS: u64 = 600_000;

/// The replicated DNS state.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Names {
    /// The agreed addresses of each name, sorted.
    resolved: OrdMap<String, Arc<[IpAddr]>>,
    /// The names with a non-empty record.
    records: OrdMap<String, NameRecord>,
    /// Names with departed addresses, by next expiry. Derived from the records.
    expiries: OrdSet<(UnixMillis, String)>,
}

/// The removal votes, errors and departed addresses of one name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NameRecord {
    pub(super) objections: OrdMap<NodeId, DownVote>,
    /// In order of removal; the last [`State::ADDRESSES_PER_NAME`] are kept.
    pub(super) departed: Vec<Departed>,
}

/// The other parts of the state that a change of [`Names`] reads or writes.
pub(super) struct Context<'a> {
    pub(super) now: UnixMillis,
    pub(super) nodes: &'a OrdMap<NodeId, NodeRecord>,
    pub(super) users: Users<'a>,
    pub(super) names_of_ip: &'a mut Edges<IpAddr, String>,
    pub(super) log: &'a mut EventRing,
}

impl NameRecord {
    /// Marks `left` as departed and drops its removal votes. `now` is the new address set.
    fn without(mut self, left: &[IpAddr], now: &BTreeSet<IpAddr>, until: UnixMillis) -> NameRecord {
        let objections = self.objections.into_iter();
        let objections = objections.filter_map(|(node, mut vote)| {
            vote.missed.retain(|address| now.contains(address));
            (vote.problem.is_some() || !vote.missed.is_empty()).then_some((node, vote))
        });
        self.objections = objections.collect();
        self.departed.retain(|departed| !now.contains(&departed.address));
        let left = left.iter().map(|address| Departed {
            address: *address,
            until,
        });
        self.departed.extend(left);
        let beyond = self.departed.len().saturating_sub(State::ADDRESSES_PER_NAME);
        self.departed.drain(..beyond);
        self
    }

    /// The next expiry of a departed address.
    fn next_expiry(&self) -> Option<UnixMillis> {
        self.departed.iter().map(|departed| departed.until).min()
    }
}

impl Names {
    pub(super) fn resolved(&self) -> &OrdMap<String, Arc<[IpAddr]>> {
        &self.resolved
    }

    pub(super) fn records(&self) -> &OrdMap<String, NameRecord> {
        &self.records
    }

    /// O(1), with possible false negatives.
    pub(super) fn is_same(&self, other: &Names) -> bool {
        self.resolved.ptr_eq(&other.resolved) && self.records.ptr_eq(&other.records)
    }

    /// Each node that cannot resolve `name`, with its error.
    pub(super) fn problems(&self, name: &str) -> impl Iterator<Item = (NodeId, &str)> {
        let objections = self.records.get(name).into_iter();
        let objections = objections.flat_map(|record| record.objections.iter());
        objections.filter_map(|(node, objection)| Some((*node, objection.problem.as_deref()?)))
    }

    /// The names that recently resolved to `address`.
    pub(super) fn departed_from(&self, address: IpAddr) -> impl Iterator<Item = &String> {
        let left = move |record: &NameRecord| record.departed.iter().any(|departed| departed.address == address);
        let names = self.records.iter().filter(move |(_, record)| left(record));
        names.map(|(name, _)| name)
    }

    /// How a node's DNS answer differs from the replicated addresses and from its recorded vote; `None` if it does not.
    pub(super) fn pending_report(&self, node: NodeId, name: &str, answer: &Answer) -> Option<NameReport> {
        let known = self.resolved.get(name).map_or(&[][..], |known| known);
        let room = State::ADDRESSES_PER_NAME.saturating_sub(known.len());
        let found = answer.found.iter().filter(|address| !known.contains(address));
        let missed = answer.missed.iter().filter(|address| known.contains(address));
        let report = NameReport {
            found: found.take(room).copied().collect(),
            missed: missed.copied().collect(),
            problem: answer.problem.clone(),
        };
        let vote = self.records.get(name).and_then(|record| record.objections.get(&node));
        if !self.accepts(name, &report) {
            return None;
        }
        let (missed, failing) = vote.map_or((&[][..], false), |vote| (&vote.missed, vote.problem.is_some()));
        let same = report.found.is_empty() && report.missed == missed && report.problem.is_some() == failing;
        (!same).then_some(report)
    }

    /// Whether a report may be stored. A new SRV group needs an address, and room among the groups of its name.
    fn accepts(&self, name: &str, report: &NameReport) -> bool {
        let groups = || self.resolved.range(srv::groups_of(srv::lookup_key_of(name))).count();
        SrvGroup::of(name).is_none()
            || self.resolved.contains_key(name)
            || (!report.found.is_empty() && groups() < SrvGroup::PER_NAME)
    }

    pub(super) fn record_reports(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeId,
        incarnation: Incarnation,
        changes: Vec<(String, NameReport)>,
        events: &mut Events,
    ) {
        for (name, report) in changes {
            let name = name.to_ascii_lowercase();
            if !cx.users.has(&name) || !self.accepts(&name, &report) {
                continue;
            }
            let mut addresses = self.addresses_of_name(&name);
            for found in report.found {
                if addresses.len() < State::ADDRESSES_PER_NAME {
                    addresses.insert(found.to_canonical());
                }
            }
            let missed: BTreeSet<IpAddr> = report.missed.into_iter().collect();
            let mut problem = report.problem;
            if let Some(problem) = &mut problem {
                shorten(problem, NameReport::PROBLEM_BYTES);
            }
            let objection = DownVote {
                incarnation,
                missed: missed.intersection(&addresses).copied().collect(),
                problem,
            };
            let mut record = self.records.get(&name).cloned().unwrap_or_default();
            if objection.missed.is_empty() && objection.problem.is_none() {
                record.objections.remove(&node);
            } else {
                record.objections.insert(node, objection);
            }
            self.store_name(&name, record);
            self.apply_removal_votes(cx, &name, addresses, events);
            // Backend status lists the failing nodes.
            events.names.insert(name);
        }
    }

    /// Recounts removal votes after a node's liveness or incarnation has changed.
    pub(super) fn recount(&mut self, cx: &mut Context<'_>, node: NodeId, events: &mut Events) {
        let voting = self.records.iter();
        let voting = voting.filter(|(_, record)| !record.objections.is_empty());
        let voting: Vec<String> = voting.map(|(name, _)| name.clone()).collect();
        let current = cx.nodes.get(&node).and_then(|record| record.incarnation);
        for name in voting {
            if let Some(mut record) = self.records.get(&name).cloned()
                && record
                    .objections
                    .get(&node)
                    .is_some_and(|vote| Some(vote.incarnation) != current)
            {
                record.objections.remove(&node);
                self.store_name(&name, record);
            }
            let addresses = self.addresses_of_name(&name);
            self.apply_removal_votes(cx, &name, addresses, events);
            events.names.insert(name);
        }
    }

    /// Records what DNS names resolved to. Names that no Backend has are not recorded.
    pub(super) fn set_resolved(
        &mut self,
        cx: &mut Context<'_>,
        names: BTreeMap<String, Vec<IpAddr>>,
        events: &mut Events,
    ) {
        for (name, addresses) in names {
            let name = name.to_ascii_lowercase();
            let addresses: BTreeSet<IpAddr> = addresses.iter().map(IpAddr::to_canonical).collect();
            let addresses: BTreeSet<IpAddr> = addresses.into_iter().take(State::ADDRESSES_PER_NAME).collect();
            if cx.users.has(&name) {
                self.set_addresses(cx, &name, &addresses, events);
            }
        }
    }

    /// Drops the addresses of DNS names that `before` had and that nothing uses now.
    pub(super) fn forget_names(&mut self, cx: &mut Context<'_>, before: Option<&Object>) {
        let names: Vec<String> = match before {
            Some(Object::Backend(before)) => {
                let endpoints = before.spec.endpoints.iter();
                endpoints.filter_map(|endpoint| endpoint.lookup_key()).collect()
            }
            Some(Object::Service(before)) => before.external_hostname().into_iter().collect(),
            _ => return,
        };
        for name in names {
            if cx.users.has(&name) {
                continue;
            }
            let resolved = self.resolved.range(srv::groups_of(&name)).map(|(key, _)| key);
            let recorded = self.records.range(srv::groups_of(&name)).map(|(key, _)| key);
            let groups: Vec<String> = resolved.chain(recorded).cloned().collect();
            for key in groups.into_iter().chain([name]) {
                self.forget_name(&key);
                let addresses = self.resolved.remove(&key);
                for ip in addresses.iter().flat_map(|addresses| addresses.iter()) {
                    cx.names_of_ip.remove(*ip, key.clone());
                }
            }
        }
    }

    /// Stores `addresses` for a name, except those that every voting node wants removed.
    fn apply_removal_votes(
        &mut self,
        cx: &mut Context<'_>,
        name: &str,
        mut addresses: BTreeSet<IpAddr>,
        events: &mut Events,
    ) {
        let record = self.records.get(name).cloned().unwrap_or_default();
        let live = cx.nodes.iter().filter(|(_, node)| node.live && !node.facts.witness);
        let vote = live.map(|(id, _)| record.objections.get(id));
        // A node with a resolver error does not vote. A node without a record sees every address.
        let answering = vote.filter(|vote| vote.is_none_or(|vote| vote.problem.is_none()));
        let missed: Option<BTreeSet<IpAddr>> = answering
            .map(|vote| vote.map_or_else(BTreeSet::new, |vote| vote.missed.iter().copied().collect()))
            .reduce(|missed, other| missed.intersection(&other).copied().collect());
        let gone = missed.unwrap_or_default();
        // An SRV group may become empty, because a node votes for that only while the name has other records.
        let is_group = SrvGroup::of(name).is_some();
        if is_group || !gone.is_superset(&addresses) {
            addresses.retain(|address| !gone.contains(address));
        }
        let before = self.addresses_of_name(name);
        if (addresses.is_empty() && !is_group) || addresses == before {
            return;
        }
        let left: Vec<IpAddr> = before.difference(&addresses).copied().collect();
        let until = after(cx.now, DEPARTED_MS);
        let mut record = record.without(&left, &addresses, until);
        if addresses.is_empty() {
            record.objections.clear();
            // Bounds the records of a name whose ports keep changing.
            if self.records.range(srv::groups_of(srv::lookup_key_of(name))).count() > 2 * SrvGroup::PER_NAME {
                record.departed.clear();
            }
        }
        self.store_name(name, record);
        let name = name.to_owned();
        let users = cx.users.of(&name).take(State::EVENT_ROUTES);
        cx.log.push(
            cx.now,
            Happening::Renamed(Renaming {
                name: srv::shown(&name),
                backends: users.collect(),
                joined: addresses.difference(&before).copied().collect(),
                left,
            }),
        );
        self.set_addresses(cx, &name, &addresses, events);
    }

    /// Stores a name's record, or removes it if it is empty.
    fn store_name(&mut self, name: &str, record: NameRecord) {
        if let Some(before) = self.records.get(name).and_then(NameRecord::next_expiry) {
            self.expiries.remove(&(before, name.to_owned()));
        }
        if let Some(next) = record.next_expiry() {
            self.expiries.insert((next, name.to_owned()));
        }
        if record == NameRecord::default() {
            self.records.remove(name);
        } else {
            self.records.insert(name.to_owned(), record);
        }
    }

    /// Removes a name that no Backend uses any more.
    fn forget_name(&mut self, name: &str) {
        self.store_name(name, NameRecord::default());
    }

    /// The next expiry of a departed address.
    pub(super) fn next_departed(&self) -> Option<UnixMillis> {
        self.expiries.get_min().map(|(until, _)| *until)
    }

    /// Removes the departed addresses that expired by `before`.
    pub(super) fn expire(&mut self, before: UnixMillis, events: &mut Events) {
        let due = self.expiries.iter().take_while(|(until, _)| *until <= before);
        let due: Vec<String> = due.map(|(_, name)| name.clone()).collect();
        for name in due {
            if let Some(mut record) = self.records.get(&name).cloned() {
                record.departed.retain(|departed| departed.until > before);
                self.store_name(&name, record);
            }
            events.names.insert(name);
        }
    }

    fn addresses_of_name(&self, name: &str) -> BTreeSet<IpAddr> {
        self.resolved
            .get(name)
            .into_iter()
            .flat_map(|known| known.iter().copied())
            .collect()
    }

    /// Restores the addresses of some names from a snapshot.
    pub(super) fn restore_resolved(&mut self, names: Vec<(String, Vec<IpAddr>)>) {
        let names = names.into_iter().map(|(name, addresses)| (name, Arc::from(addresses)));
        self.resolved.extend(names);
    }

    /// Restores the DNS records from a snapshot.
    pub(super) fn restore(&mut self, records: BTreeMap<String, NameRecord>) {
        for (name, record) in records {
            self.store_name(&name, record);
        }
    }

    /// Stores the addresses of a name.
    fn set_addresses(&mut self, cx: &mut Context<'_>, name: &str, now: &BTreeSet<IpAddr>, events: &mut Events) {
        let addresses: Arc<[IpAddr]> = now.iter().copied().collect();
        if self.resolved.get(name) == Some(&addresses) {
            return;
        }
        let before = self.addresses_of_name(name);
        if now.is_empty() && SrvGroup::of(name).is_some() {
            self.resolved.remove(name);
        } else {
            self.resolved.insert(name.to_owned(), addresses);
        }
        for ip in before.difference(now) {
            cx.names_of_ip.remove(*ip, name.to_owned());
        }
        for ip in now {
            cx.names_of_ip.insert(*ip, name.to_owned());
        }
        events.addresses.extend(before.symmetric_difference(now));
        events.names.insert(name.to_owned());
    }
}
