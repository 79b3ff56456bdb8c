//! Tells the announcer which addresses there are, and whether this node is fit to serve each.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_config::{BgpDaemon, Hooks};
use guideway_consensus::Consensus;
use guideway_plan::floating::{Assignment, MoveReason};
use guideway_plan::node::{BindAddress, BindResult, Protocol};
use guideway_plan::plan::Listener;
use guideway_state::State;
use guideway_state::state::Applied;
use guideway_vip::core::{HookTiming, Membership};
use guideway_vip::{Announcer, HookSettings, Listening, Settings};
use tokio::sync::watch;

use super::hooks;
use crate::controllers::reserved::Binds;
use crate::data_path::DataPath;
use crate::parts::Parts;
use crate::telemetry::readiness::Readiness;

/// The polling interval for inputs without notifications: voters, readiness and bind results.
const REFRESH: Duration = Duration::from_millis(500);

/// The polling interval while a new address waits for its listeners.
const PENDING: Duration = Duration::from_millis(20);

/// A node that has not caught up waits while log entries arrive. After this long without one it has no leader, and serves its last plan.
const NO_LEADER: Duration = Duration::from_secs(2);

/// The inputs of the settings.
pub(crate) struct Sources {
    pub(crate) consensus: Consensus,
    pub(crate) binds: Binds,
    pub(crate) data_path: DataPath,
    pub(crate) parts: Arc<dyn Parts>,
    pub(crate) readiness: Readiness,
    pub(crate) bgp_daemon: Option<BgpDaemon>,
    pub(crate) hooks: Arc<Hooks>,
    pub(crate) failover_port: u16,
    /// The node's name.
    pub(crate) name: String,
    /// The floating addresses on which the API is served.
    pub(crate) api: watch::Receiver<BTreeSet<IpAddr>>,
}

/// The startup state of an address's listeners.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Listeners {
    /// They are in the plans from this log index on.
    Awaited(u64),
    /// They have been bound once. A listener that is added later does not make the node give the address up.
    Started,
}

/// Runs until the announcer or consensus has ended.
pub(super) async fn follow(sources: Sources, announcer: Arc<Announcer>, mut stopping: watch::Receiver<bool>) {
    let mut states = sources.consensus.watch();
    let mut listeners: BTreeMap<IpAddr, Listeners> = BTreeMap::new();
    let (mut addresses, mut hooks) = (Arc::default(), Arc::default());
    let (mut revision, mut refresh) = (None, Instant::now());
    let (mut index, mut advanced) = (None, Instant::now());
    while !announcer.has_failed() {
        let applied = states.borrow_and_update().clone();
        if index.replace(applied.index) != Some(applied.index) {
            advanced = Instant::now();
        }
        // Most log entries are pins, which change no object.
        if revision.replace(applied.state.revision()) != Some(applied.state.revision()) || Instant::now() >= refresh {
            let is_current = sources.readiness.is_caught_up() || advanced.elapsed() >= NO_LEADER;
            let forwarder = sources
                .data_path
                .block_on_forwarder(|forwarder| (forwarder.is_ready(), forwarder.has_table()));
            let has_addresses = applied.state.address_pools().next().is_some();
            let (has_flows, has_table) = if has_addresses {
                forwarder.await.unwrap_or_default()
            } else {
                (true, false)
            };
            let mut current = sources.addresses(&applied, (is_current && has_flows, has_table), &mut listeners);
            sources.defer_planned_moves(&mut current).await;
            let current_hooks = sources.hook_settings(&applied);
            if current_hooks != *hooks {
                hooks = Arc::new(current_hooks);
            }
            if current != *addresses {
                addresses = Arc::new(current);
            }
            let is_pending = listeners.values().any(|state| *state != Listeners::Started);
            refresh = Instant::now() + if is_pending { PENDING } else { REFRESH };
        }
        let is_stopping = *stopping.borrow_and_update();
        announcer.configure(Settings {
            membership: sources.membership(&applied, is_stopping),
            addresses: Arc::clone(&addresses),
            hooks: Arc::clone(&hooks),
        });
        tokio::select! {
            changed = states.changed() => if changed.is_err() { return },
            Ok(()) = stopping.changed() => {}
            () = tokio::time::sleep_until(refresh.into()), if !addresses.is_empty() => {}
        }
    }
}

impl Sources {
    fn membership(&self, applied: &Applied, is_stopping: bool) -> Membership {
        let node = self.consensus.node_id();
        // A witness stands aside as a drained node does.
        let is_drained =
            self.consensus.is_witness() || applied.state.draining_nodes().any(|(drained, _)| drained == node);
        Membership {
            members: applied.state.nodes().map(|(member, _)| member).collect(),
            voters: self.consensus.status().voters.into_iter().collect(),
            applied: applied.index,
            caught_up: self.readiness.is_caught_up(),
            leaving: (is_stopping.then_some(MoveReason::Shutdown)).or(is_drained.then_some(MoveReason::Drained)),
        }
    }

    /// Hides each planned move to this node until it has the owner's flows. Until then it does not accept the handover.
    async fn defer_planned_moves(&self, addresses: &mut [(Assignment, Listening)]) {
        let node = self.consensus.node_id();
        for (assignment, _) in addresses {
            let is_target = assignment.move_to == Some(node) && !assignment.placement.is_empty();
            if let Some(owner) = assignment.owner.filter(|_| is_target) {
                let has_flows = (self.data_path).block_on_forwarder(move |forwarder| forwarder.has_flows_of(owner));
                if has_flows.await != Some(true) {
                    assignment.move_to = None;
                }
            }
        }
    }

    fn hook_settings(&self, applied: &Applied) -> HookSettings {
        let is_routed = !self.is_failover_port_served(&applied.state);
        let peers = (applied.state.nodes()).filter(|(node, _)| is_routed && *node != self.consensus.node_id());
        let peers = peers.filter_map(|(_, record)| record.facts.peer_address.parse::<SocketAddr>().ok());
        let names = applied.state.address_pools().filter_map(|pool| pool.spec.hook.as_ref());
        let unusable = names.filter_map(|name| Some((name.clone(), hooks::obstacle(&self.hooks, name)?)));
        HookSettings {
            peers: peers.map(|peer| peer.ip()).collect(),
            witnesses: applied.state.witnesses().collect(),
            unusable: unusable.collect(),
            timing: HookTiming {
                timeout: self.hooks.timeout,
                interval: self.hooks.interval,
            },
        }
    }

    /// Only a pool whose addresses have one owner reserves the port. With BGP alone, a listener keeps it.
    fn is_failover_port_served(&self, state: &State) -> bool {
        let (port, mut pools) = (self.failover_port, state.address_pools().peekable());
        let has_port = |listener: &Listener| {
            let in_range = listener.port_range().is_some_and(|range| range.ports().contains(&port));
            listener.socket.protocol == Protocol::Udp && (listener.socket.port == port || in_range)
        };
        pools.peek().is_some()
            && pools.all(|pool| !pool.spec.announce.has_owner())
            && (self.data_path.plan()).is_some_and(|plan| plan.listeners.iter().any(|listener| has_port(listener)))
    }

    /// Each announced address, with whether this node listens on it: it has tried every port and bound at least one. A NAT
    /// source address needs the flow table instead.
    fn addresses(
        &self,
        applied: &Applied,
        (is_current, has_flow_table): (bool, bool),
        listeners: &mut BTreeMap<IpAddr, Listeners>,
    ) -> Vec<(Assignment, Listening)> {
        let assignments = self.parts.assignments(applied.state.address_assignments());
        let before = std::mem::take(listeners);
        if assignments.is_empty() {
            return Vec::new();
        }
        let planned = self.data_path.planned();
        let (plan, binds) = (self.data_path.plan(), self.binds.all());
        let mut results: BTreeMap<IpAddr, Vec<Option<bool>>> = BTreeMap::new();
        for socket in plan
            .iter()
            .flat_map(|plan| &plan.listeners)
            .map(|listener| listener.socket)
        {
            if let BindAddress::Exactly(address) = socket.address {
                let result = binds.get(&socket).map(|result| *result == BindResult::Bound);
                results.entry(address).or_default().push(result);
            }
        }
        for address in applied.state.api_addresses() {
            results
                .entry(address)
                .or_default()
                .push(Some(self.api.borrow().contains(&address)));
        }
        for address in applied.state.source_addresses().into_keys() {
            results.entry(address).or_default().push(Some(has_flow_table));
        }
        let judge = |assignment: Assignment| {
            let results = results.remove(&assignment.address).unwrap_or_default();
            let state = match before
                .get(&assignment.address)
                .copied()
                .unwrap_or(Listeners::Awaited(applied.index))
            {
                Listeners::Awaited(index) if is_current && planned >= index && !results.contains(&None) => {
                    Listeners::Started
                }
                state => state,
            };
            listeners.insert(assignment.address, state);
            let has_failed = !results.is_empty() && results.iter().all(|result| *result == Some(false));
            match state {
                Listeners::Awaited(_) => (assignment, Listening::NotYet),
                Listeners::Started if has_failed => (assignment, Listening::Failed),
                Listeners::Started => (assignment, Listening::Yes),
            }
        };
        assignments.into_iter().map(judge).collect()
    }
}
