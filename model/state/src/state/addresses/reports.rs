//! Node reports about floating addresses, and the owners, successors and assignments derived from them.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use guideway_plan::floating::{AddressReport, Assignment, Ownership};
use guideway_plan::member::NodeRecord;
use guideway_plan::node::{BindAddress, BindResult, Incarnation, NodeId, Protocol, SocketKey};
use guideway_resources::object::Object;
use guideway_resources::resource::{AddressMove, Announce, MoveReport, PlacementStatus};

use crate::outcome::Refusal;
use crate::state::State;
use crate::state::batch::Batch;
use crate::state::reconcile::Events;

impl State {
    /// The addresses that the nodes must announce, ascending.
    pub fn address_assignments(&self) -> Vec<Assignment> {
        let (all, homes) = (self.index.allocations.all.iter(), self.source_addresses());
        all.filter_map(|address| self.assignment_with(*address, homes.get(address).copied()))
            .collect()
    }

    /// The announced addresses that a node has on an interface, as far as the cluster knows.
    pub fn addresses_held_by(&self, node: NodeId) -> BTreeSet<IpAddr> {
        let reports = self.node(node).into_iter().flat_map(|record| record.addresses.iter());
        let held = reports.filter(|(_, report)| report.is_held_by(node));
        held.map(|(address, _)| *address).collect()
    }

    /// The announced addresses that a node does not have. No client reaches its sessions on them.
    pub fn addresses_not_held_by(&self, node: NodeId) -> BTreeSet<IpAddr> {
        let held = self.addresses_held_by(node);
        let all = self.index.allocations.all.iter().copied();
        all.filter(|address| self.is_announced(*address) && !held.contains(address))
            .collect()
    }

    /// The addresses that a node has in this state and gives up in `later`, because it is drained or they are moved.
    pub fn addresses_leaving(&self, later: &State, node: NodeId) -> BTreeSet<IpAddr> {
        let is_drained = |state: &State| state.draining_nodes().any(|(drained, _)| drained == node);
        let is_moved = |address| (later.assignment(address)).is_none_or(|now| now.move_to.is_some_and(|to| to != node));
        let mut leaving = self.addresses_held_by(node);
        if is_drained(self) || !is_drained(later) {
            leaving.retain(|address| is_moved(*address));
        }
        leaving
    }

    pub(crate) fn assignment(&self, address: IpAddr) -> Option<Assignment> {
        self.assignment_with(address, self.home_of(address))
    }

    fn assignment_with(&self, address: IpAddr, home: Option<NodeId>) -> Option<Assignment> {
        let (floating, pool) = (self.floating_address(address)?, self.address_pool_of(address)?);
        if pool.spec.announce == Announce::None {
            return None;
        }
        let mut order: Vec<NodeId> = self.serving_nodes().map(|(node, _)| node).collect();
        order.sort_by_cached_key(|node| guideway_maglev::hash(self.seed(), format!("{address} {node}").as_bytes()));
        order.sort_by_key(|node| Some(*node) != home);
        let impaired = self.nodes().filter(|(_, record)| has_failed_bind(record, address));
        let last_owner = floating.status.last_move.as_ref().map(|last| &last.to);
        let (placement, requested) = match floating.status.placement.as_ref() {
            Some(placement) => (placement.nodes.as_slice(), placement.move_to.as_ref()),
            None => (&[][..], floating.spec.move_to.as_ref()),
        };
        Some(Assignment {
            address,
            announce: pool.spec.announce,
            interface: pool.spec.interface.clone(),
            order,
            impaired: impaired.map(|(node, _)| node).collect(),
            owner: last_owner.and_then(|name| self.node_named(name)),
            epoch: floating.status.epoch,
            move_to: home.or_else(|| self.node_named(requested?)),
            placement: placement.iter().filter_map(|name| self.node_named(name)).collect(),
            hook: pool.spec.hook.clone(),
        })
    }

    /// The live nodes' reports on an address.
    pub(crate) fn address_reports(&self, address: IpAddr) -> impl Iterator<Item = (NodeId, &AddressReport)> {
        let live = self.serving_nodes().filter(|(_, record)| record.live);
        live.filter_map(move |(node, record)| Some((node, record.addresses.get(&address)?)))
    }

    /// The owner of a Layer 2 or Hook address: the member with the highest epoch that a live node sees.
    pub(crate) fn address_owner(&self, address: IpAddr) -> Option<Ownership> {
        let seen = self
            .address_reports(address)
            .filter_map(|(by, report)| Some((by, report.owner?)));
        let seen = seen.filter(|(_, owner)| self.nodes.contains_key(&owner.node));
        let best = seen.max_by_key(|(by, owner)| (owner.epoch, *by == owner.node, Reverse(owner.node)));
        best.map(|(_, owner)| owner)
    }

    /// Why a member cannot take an address.
    pub(crate) fn ineligibility(&self, node: NodeId, address: IpAddr) -> Option<String> {
        let record = self.node(node)?;
        if record.facts.witness {
            return Some("it is a witness".to_owned());
        }
        if !record.live {
            return Some("it is not live".to_owned());
        }
        if self.index.drains_of_node.first(&record.facts.name).is_some() {
            return Some("it is drained".to_owned());
        }
        match record.addresses.get(&address) {
            None => Some("it is not ready yet".to_owned()),
            Some(report) => report.problem.as_ref().map(|problem| problem.message.clone()),
        }
    }

    /// Records reports. Those about addresses that are not announced are dropped, which bounds what is kept.
    pub(in crate::state) fn report_addresses(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        mut reports: Vec<(IpAddr, Option<AddressReport>)>,
        events: &mut Events,
    ) -> Result<(), Refusal> {
        reports.retain(|(address, report)| report.is_none() || self.is_announced(*address));
        let record = self.current_incarnation(node, incarnation)?;
        for (address, report) in reports {
            match report {
                Some(report) => record.addresses.insert(address, report),
                None => record.addresses.remove(&address),
            };
            events.floating.insert(address);
            events.locality.insert(address);
        }
        Ok(())
    }

    /// Adds the reports of a new owner to the last moves of its addresses, and to their events.
    pub(in crate::state) fn report_moves(
        &mut self,
        batch: &mut Batch,
        node: NodeId,
        reports: Vec<(IpAddr, u32, MoveReport)>,
    ) {
        for (address, epoch, mut report) in reports {
            let Some(mut floating) = self.floating_address(address).cloned() else {
                continue;
            };
            let status = &mut Arc::make_mut(&mut floating).status;
            let is_awaited = |last: &&mut AddressMove| last.report.is_none() && self.node_named(&last.to) == Some(node);
            if let Some(last) = status
                .last_move
                .as_mut()
                .filter(|_| status.epoch == epoch)
                .filter(is_awaited)
            {
                report
                    .stale_neighbors
                    .iter_mut()
                    .for_each(|all| all.truncate(MoveReport::MAX_NEIGHBORS));
                last.report = Some(report);
                self.events.complete_move(&floating);
                self.put(batch, Object::FloatingAddress(floating));
            }
        }
    }

    /// Stores the leader's placements.
    pub(in crate::state) fn place_addresses(
        &mut self,
        batch: &mut Batch,
        placements: Vec<(IpAddr, PlacementStatus)>,
        events: &mut Events,
    ) {
        for (address, placement) in placements {
            let is_placed = (self.address_pool_of(address)).is_some_and(|pool| pool.spec.placement.is_some());
            if let Some(mut floating) = self.floating_address(address).filter(|_| is_placed).cloned() {
                Arc::make_mut(&mut floating).status.placement = Some(placement);
                self.put(batch, Object::FloatingAddress(floating));
                events.floating.insert(address);
            }
        }
    }

    pub(super) fn forget_address_reports(&mut self, address: IpAddr) {
        for node in self.nodes.keys().copied().collect::<Vec<NodeId>>() {
            if let Some(record) = self.nodes.get_mut(&node) {
                record.addresses.remove(&address);
            }
        }
    }
}

fn port_range(protocol: Protocol, address: IpAddr) -> [SocketKey; 2] {
    [0, u16::MAX].map(|port| SocketKey {
        protocol,
        address: BindAddress::Exactly(address),
        port,
    })
}

fn has_failed_bind(record: &NodeRecord, address: IpAddr) -> bool {
    [Protocol::Tcp, Protocol::Udp].into_iter().any(|protocol| {
        let [first, last] = port_range(protocol, address);
        let mut binds = record.binds.range(first..=last);
        binds.any(|(_, result)| matches!(result, BindResult::Failed(_)))
    })
}
