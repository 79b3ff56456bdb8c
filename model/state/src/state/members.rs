//! Node commands: membership, liveness and reports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use guideway_plan::member::NodeRecord;
use guideway_plan::node::{BindResult, Incarnation, NodeId, NodeInfo, SocketKey};
use guideway_plan::pin::Holder;
use guideway_resources::level;
use imbl::OrdMap;

use super::reconcile::Events;
use super::{Happening, State};
use crate::outcome::Refusal;

impl State {
    /// Maximum addresses per DNS name; the lowest are kept.
    pub(crate) const ADDRESSES_PER_NAME: usize = 64;

    /// The differences between `actual` and a node's replicated bind results, limited to sockets that a listener
    /// claims.
    pub fn bind_report(
        &self,
        node: NodeId,
        actual: &BTreeMap<SocketKey, BindResult>,
    ) -> Vec<(SocketKey, Option<BindResult>)> {
        let Some(record) = self.nodes.get(&node).filter(|record| record.binds.iter().ne(actual)) else {
            return Vec::new();
        };
        let new = actual
            .iter()
            .filter(|(socket, result)| record.binds.get(*socket) != Some(*result) && self.is_wanted(socket))
            .map(|(socket, result)| (*socket, Some(result.clone())));
        let gone = record
            .binds
            .keys()
            .filter(|socket| !actual.contains_key(socket))
            .map(|socket| (*socket, None));
        new.chain(gone).collect()
    }

    fn is_wanted(&self, socket: &SocketKey) -> bool {
        self.index.claims.first(socket).is_some()
    }

    /// Adds a member. If a node of the same name never started, this is treated as its retry.
    pub(super) fn join_node(&mut self, facts: NodeInfo) -> Result<NodeId, Refusal> {
        self.check_binary(&facts)?;
        if let Some(id) = self.node_named(&facts.name) {
            let time = self.time;
            let record = self.nodes.get_mut(&id).filter(|record| record.incarnation.is_none());
            let Some(record) = record else {
                return Err(Refusal::NodeNameTaken(facts.name));
            };
            record.facts = facts;
            record.joined = time;
            return Ok(id);
        }
        self.next_node = self.next_node.saturating_add(1);
        let id = NodeId(self.next_node);
        let record = NodeRecord {
            facts,
            incarnation: None,
            live: false,
            joined: self.time,
            since: self.time,
            keys: Vec::new(),
            binds: OrdMap::new(),
            findings: OrdMap::new(),
            nonlocal_addresses: Arc::default(),
            addresses: OrdMap::new(),
        };
        self.nodes.insert(id, record);
        Ok(id)
    }

    /// Marks a node live. A new incarnation has no sockets yet, so what an older one reported is dropped.
    pub(super) fn node_up(
        &mut self,
        id: NodeId,
        incarnation: Incarnation,
        facts: NodeInfo,
        events: &mut Events,
    ) -> Result<(), Refusal> {
        self.check_binary(&facts)?;
        if self.node_named(&facts.name).is_some_and(|other| other != id) {
            return Err(Refusal::NodeNameTaken(facts.name));
        }
        let time = self.time;
        let record = self.nodes.get_mut(&id).ok_or(Refusal::UnknownNode(id))?;
        // Conditions include the node's name, so a rename changes them too.
        if record.incarnation != Some(incarnation) || !record.live || record.facts.name != facts.name {
            events.mark_reports_of(record);
        }
        let before = record.clone();
        let is_renamed = before.facts.name != facts.name;
        let is_restart = before.incarnation != Some(incarnation);
        if record.incarnation != Some(incarnation) {
            record.incarnation = Some(incarnation);
            record.binds = OrdMap::new();
            record.findings = OrdMap::new();
            record.nonlocal_addresses = Arc::default();
            record.addresses = OrdMap::new();
        }
        if !record.live {
            record.live = true;
            record.since = time;
        }
        record.facts = facts;
        let name = record.facts.name.clone();
        events.members |= *record != before;
        if is_restart || !before.live {
            self.note(Happening::NodeLive {
                node: id,
                name,
                started: is_restart,
            });
        }
        if is_restart {
            // The previous incarnation ended without being marked down.
            if before.live {
                self.handle_node_loss(id, before.incarnation);
            }
            self.pins.forget_sequence(id);
            self.health.forget_votes(id, self.time);
            self.update_names(|names, cx| names.recount(cx, id, events));
        } else if !before.live {
            self.health.recount_votes(self.time);
            self.update_names(|names, cx| names.recount(cx, id, events));
        } else if is_renamed && self.level > level::OLDEST {
            // Conditions of Backends name the nodes that cannot resolve them.
            self.update_names(|names, cx| names.recount(cx, id, events));
        }
        self.pins.adopt(Holder { node: id, incarnation });
        Ok(())
    }

    /// Marks a node dead, unless it has started again since.
    pub(super) fn node_down(
        &mut self,
        id: NodeId,
        incarnation: Incarnation,
        events: &mut Events,
    ) -> Result<(), Refusal> {
        let time = self.time;
        let record = self.current_incarnation(id, incarnation)?;
        if record.live {
            record.live = false;
            record.since = time;
            let name = record.facts.name.clone();
            events.members = true;
            events.mark_reports_of(record);
            self.note(Happening::NodeLost { node: id, name });
            self.handle_node_loss(id, Some(incarnation));
            self.update_names(|names, cx| names.recount(cx, id, events));
        }
        Ok(())
    }

    /// Removes a member. Its ID is never reused.
    pub(super) fn remove_node(&mut self, id: NodeId, events: &mut Events) -> Result<(), Refusal> {
        let record = self.nodes.remove(&id).ok_or(Refusal::UnknownNode(id))?;
        events.members = true;
        events.mark_reports_of(&record);
        if record.live {
            self.handle_node_loss(id, record.incarnation);
        }
        self.pins.forget_sequence(id);
        self.health.forget_votes(id, self.time);
        self.update_names(|names, cx| names.recount(cx, id, events));
        Ok(())
    }

    /// Records bind results. Unclaimed sockets are ignored, so the configuration bounds the state's size.
    pub(super) fn report_binds(
        &mut self,
        id: NodeId,
        incarnation: Incarnation,
        binds: Vec<(SocketKey, Option<BindResult>)>,
        events: &mut Events,
    ) -> Result<(), Refusal> {
        let wanted: Vec<_> = binds
            .into_iter()
            .filter(|(socket, result)| result.is_none() || self.is_wanted(socket))
            .collect();
        let record = self.current_incarnation(id, incarnation)?;
        for (socket, result) in wanted {
            if record.binds.get(&socket) == result.as_ref() {
                continue;
            }
            events.sockets.insert(socket);
            let is_failure = |result: &BindResult| matches!(result, BindResult::Failed(_));
            if record.binds.get(&socket).is_some_and(is_failure) || result.as_ref().is_some_and(is_failure) {
                events.failing.insert(socket);
            }
            match result {
                Some(result) => record.binds.insert(socket, result),
                None => record.binds.remove(&socket),
            };
        }
        Ok(())
    }

    /// Drops the bind results of sockets that are no longer claimed.
    pub(super) fn forget_binds(&mut self, freed: &BTreeSet<SocketKey>) {
        for socket in freed {
            let holders: Vec<NodeId> = self
                .nodes
                .iter()
                .filter(|(_, node)| node.binds.contains_key(socket))
                .map(|(id, _)| *id)
                .collect();
            for id in holders {
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.binds.remove(socket);
                }
            }
        }
    }

    /// Checks that this is a node's current incarnation.
    pub(super) fn check_incarnation(&self, id: NodeId, incarnation: Incarnation) -> Result<(), Refusal> {
        let record = self.nodes.get(&id).ok_or(Refusal::UnknownNode(id))?;
        if record.incarnation == Some(incarnation) {
            Ok(())
        } else {
            Err(Refusal::StaleIncarnation(id))
        }
    }

    pub(super) fn current_incarnation(
        &mut self,
        id: NodeId,
        incarnation: Incarnation,
    ) -> Result<&mut NodeRecord, Refusal> {
        self.check_incarnation(id, incarnation)?;
        self.nodes.get_mut(&id).ok_or(Refusal::UnknownNode(id))
    }

    pub(crate) fn node_named(&self, name: &str) -> Option<NodeId> {
        self.nodes
            .iter()
            .find(|(_, record)| record.facts.name == name)
            .map(|(id, _)| *id)
    }
}
