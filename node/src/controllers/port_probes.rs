//! Probes the listeners of one peer as a client would, to find a firewall that blocks them.
//!
//! Each node probes the next live one: its listeners on its own address, and on the floating addresses that it has. A firewall
//! may admit the clients and not the nodes, so a listener is reported only while the peer has no clients on it either.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_consensus::Consensus;
use guideway_dataplane::{DatagramProbe, PortProbe, PortState};
use guideway_plan::member::NodeRecord;
use guideway_plan::node::{BindAddress, BindResult, Protocol};
use guideway_plan::plan::{Listener, ListenerName};
use guideway_plan::traffic::{Key, Stats, StatsQuery};
use guideway_plan::{NodeId, Plan};
use guideway_state::State;
use guideway_state::serving::{is_forwarded_from_start, may_be_forwarded};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::data_path::DataPath;
use crate::rpc::{RpcClient, RpcRequest, RpcResponse};

/// The time between two rounds, which is also how long a probe waits. The kernel retransmits its SYN in that time.
const ROUND: Duration = Duration::from_secs(2);
/// Rounds between two probes of an open port.
const OPEN_ROUNDS: u64 = 3;
/// Probes in a round; with more listeners, each is probed less often.
const AT_ONCE: usize = 32;
/// Probes in a row that must fail.
const MISSES: u8 = 2;

/// The blocked listeners, each with the node, the address and the rule to add.
pub(crate) type BlockedPorts = BTreeMap<ListenerName, String>;

/// A peer's listener socket.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Port {
    peer: NodeId,
    address: SocketAddr,
    protocol: Protocol,
    /// The address is on this node too, so the forwarder sends the probe.
    is_shared: bool,
}

struct Target {
    listeners: Vec<ListenerName>,
    due: u64,
    misses: u8,
    was_open: bool,
}

/// Runs until it is dropped.
pub(crate) async fn run(consensus: Consensus, data_path: DataPath, blocked: watch::Sender<BlockedPorts>) {
    let (client, mut targets) = (RpcClient::new(consensus.clone()), BTreeMap::<Port, Target>::new());
    for round in 0..=u64::MAX {
        let (state, plan) = (data_path.state(), data_path.plan());
        let peer = next_live_node(&state, consensus.node_id());
        let wanted = peer
            .zip(plan.as_ref())
            .map(|(peer, plan)| listeners_of(&state, plan, peer))
            .unwrap_or_default();
        targets = (wanted.into_iter())
            .map(|(key, listeners)| match targets.remove(&key) {
                Some(target) => (key, Target { listeners, ..target }),
                // The peer may not have this plan or the address yet.
                None => (
                    key,
                    Target {
                        listeners,
                        due: round + 1,
                        misses: 0,
                        was_open: false,
                    },
                ),
            })
            .collect();
        let mut due = Vec::from_iter(targets.iter_mut().filter(|(_, target)| target.due <= round));
        due.sort_by_key(|(_, target)| target.due);
        due.truncate(AT_ONCE);
        let ports = Vec::from_iter(due.iter().map(|(port, _)| **port));
        let states = probe(&data_path, &ports, plan.as_deref()).await;
        for ((_, target), state) in due.into_iter().zip(states) {
            let has_missed = state.is_some_and(|state| state != PortState::Open);
            target.misses = if has_missed { target.misses.saturating_add(1) } else { 0 };
            target.was_open |= state == Some(PortState::Open);
            target.due = round + if has_missed { 1 } else { OPEN_ROUNDS };
        }
        blocked.send_replace(match peer {
            Some(peer) => without_clients(&client, peer, &targets).await,
            None => BlockedPorts::new(),
        });
    }
}

/// Takes a round. A result is `None` after an error of this host, which says nothing about the peer.
async fn probe(data_path: &DataPath, ports: &[Port], plan: Option<&Plan>) -> Vec<Option<PortState>> {
    let shared = ports.iter().filter(|port| port.is_shared);
    let shared = Vec::from_iter(shared.map(|port| (port.peer, port.address, port.protocol)));
    let has_shared = !shared.is_empty();
    if has_shared {
        let datagram = plan
            .map(|plan| guideway_plan::port_probe::datagram(plan.seed))
            .unwrap_or_default();
        (data_path.block_on_forwarder(move |forwarder| forwarder.probe_listeners(&shared, &datagram))).await;
    }
    let sockets = Vec::from_iter(ports.iter().map(|port| match port.protocol {
        _ if port.is_shared => (None, None),
        Protocol::Tcp => (PortProbe::send(port.address).ok(), None),
        Protocol::Udp => (None, plan.and_then(|plan| DatagramProbe::send(port.address, plan).ok())),
    }));
    sleep(ROUND).await;
    let answers = match has_shared {
        true => (data_path.block_on_forwarder(|forwarder| forwarder.probe_listeners(&[], &[]))).await,
        false => None,
    };
    let state = |(port, (tcp, udp)): (&Port, (Option<PortProbe>, Option<DatagramProbe>))| match port.protocol {
        _ if port.is_shared => match answers.as_ref()?.get(&(port.address, port.protocol))? {
            true => Some(PortState::Open),
            false => Some(PortState::Silent),
        },
        Protocol::Tcp => tcp?.finish().ok(),
        Protocol::Udp => udp.map(DatagramProbe::finish),
    };
    ports.iter().zip(sockets).map(state).collect()
}

fn next_live_node(state: &State, own: NodeId) -> Option<(NodeId, &NodeRecord)> {
    let peers = state
        .serving_nodes()
        .filter(|(node, record)| record.live && *node != own);
    peers.min_by_key(|(node, _)| (*node < own, *node))
}

/// The addresses at which a peer's firewall sees the first packets of clients, each with its listeners.
fn listeners_of(
    state: &State,
    plan: &Plan,
    (peer, record): (NodeId, &NodeRecord),
) -> BTreeMap<Port, Vec<ListenerName>> {
    let own_address = (record.facts.data_address.filter(|address| !address.is_unspecified()))
        .or_else(|| Some(record.facts.peer_address.parse::<SocketAddr>().ok()?.ip()));
    let held = state.addresses_held_by(peer);
    let target = |listener: &Arc<Listener>| {
        let (address, is_shared) = match listener.socket.address {
            BindAddress::NodeDefault => (own_address?, false),
            BindAddress::Exactly(address) if own_address == Some(address) => (address, false),
            BindAddress::Exactly(address) => match &state.floating_address(address)?.status.owner {
                Some(owner) => (*owner == record.facts.name).then_some((address, false))?,
                None => held.contains(&address).then_some((address, true))?,
            },
        };
        let protocol = listener.socket.protocol;
        // The kernel would forward the probe to an endpoint.
        if protocol == Protocol::Udp && may_be_forwarded(listener) {
            return None;
        }
        let is_bound = record.binds.get(&listener.socket) == Some(&BindResult::Bound);
        if !is_bound || address.is_loopback() || is_forwarded_from_start(state, listener) {
            return None;
        }
        let names = listener.service.names().cloned().collect();
        let address = SocketAddr::new(address, listener.socket.port);
        Some((
            Port {
                peer,
                address,
                protocol,
                is_shared,
            },
            names,
        ))
    };
    plan.listeners.iter().filter_map(target).collect()
}

/// The listeners whose probes fail, unless the peer has clients on them or does not respond.
async fn without_clients(
    client: &RpcClient,
    (peer, record): (NodeId, &NodeRecord),
    targets: &BTreeMap<Port, Target>,
) -> BlockedPorts {
    let mut blocked = BlockedPorts::new();
    let failing = targets.iter().filter(|(_, target)| target.misses >= MISSES);
    let failing = failing.flat_map(|(port, target)| target.listeners.iter().map(move |name| (name, port, target)));
    let failing = Vec::from_iter(failing.take(State::FINDINGS_AT_ONCE));
    if failing.is_empty() {
        return blocked;
    }
    let keys = failing
        .iter()
        .map(|(name, ..)| Key::Listener((*name).clone()))
        .collect();
    let request = RpcRequest::TrafficStats(StatsQuery { keys, history: None });
    let stats = client.call_peer(peer, &request, |response| match response {
        RpcResponse::TrafficStats(stats) => Some(stats),
        _ => None,
    });
    for ((name, Port { address, protocol, .. }, target), stats) in
        failing.into_iter().zip(stats.await.unwrap_or_default())
    {
        // Earlier clients say nothing about a firewall that has changed since.
        let has_clients = |stats: Stats| {
            if target.was_open {
                stats.rates.sessions > 0.0
            } else {
                stats.sessions > 0
            }
        };
        if !stats.is_some_and(has_clients) {
            let (node, rule) = (&record.facts.name, firewall_rule(*protocol, address.port()));
            (blocked.entry(name.clone()))
                .or_insert_with(|| format!("{address} on node {node:?} does not answer; {rule}"));
        }
    }
    blocked
}

/// Says how to open a port.
pub(crate) fn firewall_rule(protocol: Protocol, port: u16) -> String {
    let protocol = if protocol == Protocol::Udp { "udp" } else { "tcp" };
    format!(
        "the rule is `{protocol} dport {port} accept` in nftables' input chain, `ufw allow {port}/{protocol}` or `firewall-cmd \
         --permanent --add-port={port}/{protocol}`"
    )
}
