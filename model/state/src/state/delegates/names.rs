//! Delegates to [`Names`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use guideway_plan::fair;
use guideway_plan::node::{Incarnation, NodeId};
use guideway_resources::object::ObjectKey;
use guideway_resources::resource::Backend;
use guideway_resources::srv;

use crate::naming::{Answer, NameReport};
use crate::outcome::Refusal;
use crate::state::State;
use crate::state::names::{Context, Names, Users};
use crate::state::reconcile::Events;

impl State {
    /// Maximum names per report; a larger report is refused.
    pub(crate) const NAMES_AT_ONCE: usize = 128;

    /// Whether both states have the same DNS names, addresses and removal votes. O(1), with possible false negatives.
    pub fn has_names_of(&self, other: &State) -> bool {
        self.index
            .backends_of_hostname
            .is_same(&other.index.backends_of_hostname)
            && self
                .index
                .services_of_hostname
                .is_same(&other.index.services_of_hostname)
            && self.level == other.level
            && self.names.is_same(&other.names)
            && self.nodes.ptr_eq(&other.nodes)
    }

    /// [`State::hostnames`], each with the namespace whose share of the lookups it uses.
    pub fn namespaced_hostnames(&self) -> impl Iterator<Item = (&str, &str)> {
        self.hostnames()
            .map(|name| (name, self.name_users().namespace_of(name)))
    }

    /// The name and error of each node that cannot resolve `name`.
    pub fn name_problems(&self, name: &str) -> impl Iterator<Item = (&str, &str)> {
        self.names.problems(name).filter_map(|(node, problem)| {
            let node = self.node(node).filter(|record| record.live)?;
            Some((node.facts.name.as_str(), problem))
        })
    }

    /// The DNS changes that an incarnation must report, for at most `State::NAMES_AT_ONCE` names. Empty if there are
    /// none, or if it cannot report yet. A namespace's names get no more addresses than its plan size may be.
    pub fn names_report(
        &self,
        node: NodeId,
        incarnation: Incarnation,
        answers: &BTreeMap<String, Answer>,
    ) -> Vec<(String, NameReport)> {
        let record = self.node(node).filter(|record| record.incarnation == Some(incarnation));
        if record.is_none() {
            return Vec::new();
        }
        let (users, mut used) = (self.name_users(), None);
        let differing = answers.iter().filter_map(|(name, answer)| {
            users.has(name).then_some(())?;
            Some((name, answer, self.names.pending_report(node, name, answer)?))
        });
        let differing = fair::interleave(differing, |(name, ..)| users.namespace_of(name));
        let reports = differing.into_iter().filter_map(|(name, answer, mut report)| {
            let (namespace, more) = (users.namespace_of(name), report.found.len() as u64);
            if let Some(limit) = (more > 0).then(|| self.plan_size_limit(namespace)).flatten() {
                let used = used.get_or_insert_with(|| self.addresses_by_namespace());
                let used = used.entry(namespace).or_default();
                match *used + more <= limit {
                    true => *used += more,
                    false => {
                        report = self
                            .names
                            .pending_report(node, name, &without_new_addresses(answer, limit))?
                    }
                }
            }
            Some((name.clone(), report))
        });
        reports.take(State::NAMES_AT_ONCE).collect()
    }

    fn addresses_by_namespace(&self) -> BTreeMap<&str, u64> {
        let mut counts = BTreeMap::new();
        for (key, addresses) in self.names.resolved() {
            *counts.entry(self.name_users().namespace_of(key)).or_default() += addresses.len() as u64;
        }
        counts
    }

    /// Applies a node's DNS report. Names that no Backend uses are ignored, so the configuration bounds the state's
    /// size.
    pub(in crate::state) fn report_names(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        changes: Vec<(String, NameReport)>,
        events: &mut Events,
    ) -> Result<(), Refusal> {
        self.check_incarnation(node, incarnation)?;
        if changes.len() > State::NAMES_AT_ONCE {
            return Err(Refusal::TooMany {
                what: "names in one report of addresses".to_owned(),
                limit: State::NAMES_AT_ONCE as u64,
            });
        }
        self.update_names(|names, cx| names.record_reports(cx, node, incarnation, changes, events));
        Ok(())
    }

    /// A Backend's endpoints that have left DNS but keep their sessions.
    pub(crate) fn departed_endpoints_of(&self, backend: &Backend) -> BTreeSet<SocketAddr> {
        self.names.departed_endpoints_of(backend)
    }

    /// The Backends and Services with a DNS name that recently resolved to `address`.
    pub(in crate::state) fn backends_departed_from(&self, address: IpAddr) -> impl Iterator<Item = ObjectKey> {
        let names = self.names.departed_from(address);
        names.flat_map(|name| self.users_of_name(name))
    }

    /// The Backends and Services whose endpoints come from a DNS name or SRV group.
    pub(in crate::state) fn users_of_name(&self, name: &str) -> Vec<ObjectKey> {
        self.name_users().of(name).collect()
    }

    /// The agreed addresses of each SRV group of a lookup key, by the group's key.
    pub fn srv_groups(&self, lookup_key: &str) -> impl Iterator<Item = (&String, &Arc<[IpAddr]>)> {
        self.names.resolved().range(srv::groups_of(lookup_key))
    }

    pub(in crate::state) fn name_users(&self) -> Users<'_> {
        Users::at(
            self.level,
            &self.index.backends_of_hostname,
            &self.index.services_of_hostname,
        )
    }

    pub(in crate::state) fn update_names(&mut self, update: impl FnOnce(&mut Names, &mut Context<'_>)) {
        let mut cx = Context {
            now: self.time,
            nodes: &self.nodes,
            users: Users::at(
                self.level,
                &self.index.backends_of_hostname,
                &self.index.services_of_hostname,
            ),
            names_of_ip: &mut self.index.names_of_ip,
            log: &mut self.events,
        };
        update(&mut self.names, &mut cx);
    }
}

/// A node with a problem does not vote, so the problem is reported only once the missing addresses have made room.
fn without_new_addresses(answer: &Answer, limit: u64) -> Answer {
    let problem = format!("the namespace's names may have {limit} addresses; raise the quota guideway.dev/plan-size");
    Answer {
        found: BTreeSet::new(),
        missed: answer.missed.clone(),
        problem: answer.missed.is_empty().then_some(problem),
    }
}
