//! Delegates to [`Names`].

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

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
    pub const NAMES_AT_ONCE: usize = 128;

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

    /// The name and error of each node that cannot resolve `name`.
    pub fn name_problems(&self, name: &str) -> impl Iterator<Item = (&str, &str)> {
        self.names.problems(name).filter_map(|(node, problem)| {
            let node = self.node(node).filter(|record| record.live)?;
            Some((node.facts.name.as_str(), problem))
        })
    }

    /// The DNS changes that an incarnation must report, for at most [`State::NAMES_AT_ONCE`] names. Empty if there are
    /// none, or if it cannot report yet.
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
        let differing = answers.iter().filter_map(|(name, answer)| {
            self.name_users().has(name).then_some(())?;
            Some((name.clone(), self.names.pending_report(node, name, answer)?))
        });
        differing.take(State::NAMES_AT_ONCE).collect()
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
    #[doc(hidden)]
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
