//! Wires kernel forwarding into the node.
//!
//! Four tasks live here. One tells the forwarder of members, addresses, pins and this node's health checks. One pulls the replication
//! stream from every peer (`replication.rs`), one delays readiness until it has the flows (`transfers.rs`), and one waits for the old
//! processes of an upgrade. They run until the servers stop, because a node that is shutting down still takes part in second chances.

pub(crate) mod replication;
pub(crate) mod transfers;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_config::Config;
use guideway_consensus::{Consensus, LeaderContact};
use guideway_forwarding::{Cluster, FloatingAddress, Member};
use guideway_plan::NodeId;
use guideway_plan::diagnosis::Cause;
use guideway_plan::plan::ListenerName;
use guideway_state::State;
use guideway_vip::View;
use tokio::sync::watch;

use crate::data_path::DataPath;
use crate::data_path::forwarding::Forwarding;
use crate::system::old_processes;
use crate::system::timers::aligned_interval;

/// The shortest time between two reads of the state, which may change thousands of times a second.
const STATE_INTERVAL: Duration = Duration::from_millis(100);
/// While forwarding is in use: how often the proxy's ports and flows, and the results of probes, are read.
const REFRESH: Duration = Duration::from_secs(1);
/// How long the address of a member's host name is kept, and how long a lookup may take.
const NAME_LIFETIME: Duration = Duration::from_secs(30);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
const OLD_PROCESS_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) fn forwarder_config(config: &Config, node: NodeId, replicates: bool) -> guideway_forwarding::Config {
    guideway_forwarding::Config {
        node,
        port: config.failover.port,
        max_flows: config.forwarding_max_flows,
        max_tries: config.data.max_tries,
        idle_timeout: config.data.idle_timeout,
        udp_idle_timeout: config.data.udp_idle_timeout,
        udp_max_flows: config.data.udp_max_flows,
        udp_max_flows_per_client: config.data.udp_max_flows_per_client,
        replicates,
    }
}

/// `resolved` has the peer addresses that are host names.
pub(crate) fn cluster(state: &State, node: NodeId, view: &View, resolved: &BTreeMap<String, IpAddr>) -> Cluster {
    let homes = state.source_addresses();
    let announced = state.address_assignments().into_iter();
    let mut addresses: BTreeMap<IpAddr, FloatingAddress> = (announced)
        .map(|assignment| {
            (
                assignment.address,
                FloatingAddress {
                    interface: assignment.interface,
                    home: None,
                },
            )
        })
        .collect();
    for (address, home) in &homes {
        addresses.entry(*address).or_default().home = Some(*home);
    }
    let owned = view.reports.iter().filter(|(_, report)| report.is_held_by(node));
    let unrouted = (view.reports.iter())
        .filter(|(_, report)| report.retained || report.hook.as_ref().is_some_and(|hook| !hook.routed));
    // Something else routes an unannounced source address to its home.
    let routed = homes.keys().filter(|address| !state.is_announced(**address));
    let ip = |peer: &String| {
        (peer.parse::<SocketAddr>().ok())
            .map(|socket| socket.ip())
            .or(resolved.get(peer).copied())
    };
    let peers = state.serving_nodes().filter(|(other, _)| *other != node);
    let peers = peers.map(|(other, record)| {
        (
            other,
            Member {
                address: ip(&record.facts.peer_address),
                is_live: record.live,
            },
        )
    });
    Cluster {
        own_address: state.node(node).and_then(|record| ip(&record.facts.peer_address)),
        peers: peers.collect(),
        addresses,
        held: owned.map(|(address, _)| address).chain(routed).copied().collect(),
        unrouted: unrouted.map(|(address, _)| *address).collect(),
        is_liveness_confirmed: false,
        has_leader: false,
    }
}

/// Each BGP address with each other node that is expected to announce it.
fn announcers(state: &State, node: NodeId) -> BTreeSet<(NodeId, IpAddr)> {
    let excluded: BTreeSet<NodeId> = (state.draining_nodes().map(|(drained, _)| drained))
        .chain([node])
        .collect();
    let mut announcers = BTreeSet::new();
    for assignment in state.address_assignments() {
        if !assignment.announce.has_owner() {
            let peers = assignment.order.iter().filter(|peer| !excluded.contains(peer));
            announcers.extend(peers.map(|peer| (*peer, assignment.address)));
        }
    }
    announcers
}

/// Runs until consensus or the forwarder has ended.
pub(crate) async fn follow(
    consensus: Consensus,
    forwarding: Arc<Forwarding>,
    data_path: DataPath,
    mut views: watch::Receiver<View>,
) {
    let (node, mut states) = (consensus.node_id(), consensus.watch());
    let mut ticks = aligned_interval(REFRESH);
    let (mut resolved, mut next_lookup) = (BTreeMap::new(), Instant::now());
    let (mut known, mut is_due) = (None, true);
    let keyrings = consensus.credentials().watch_keyring();
    forwarding.expect_proxied_flows();
    while !forwarding.forwarder.has_failed() {
        let state = states.borrow_and_update().state.clone();
        let view = views.borrow_and_update().clone();
        let is_used = !view.reports.is_empty() || forwarding.has_routes();
        if is_used && Instant::now() >= next_lookup {
            (resolved, next_lookup, known) = (resolve(&state).await, Instant::now() + NAME_LIFETIME, None);
        }
        // Most log entries are pins, which change neither objects nor members.
        let members: Vec<(NodeId, bool)> = state.nodes().map(|(member, record)| (member, record.live)).collect();
        let is_liveness_confirmed = super::cluster_limits::is_liveness_confirmed(&consensus, &state);
        let has_leader = matches!(consensus.leader_contact(), LeaderContact::Current);
        let inputs = Some((
            (state.revision(), state.level()),
            members,
            view.clone(),
            is_liveness_confirmed,
            has_leader,
        ));
        let cluster = (known != inputs).then(|| Cluster {
            is_liveness_confirmed,
            has_leader,
            ..cluster(&state, node, &view, &resolved)
        });
        known = inputs;
        let own = Arc::clone(&forwarding);
        let cookie_secret = keyrings.borrow().active().syn_cookie_secret();
        let update = move || {
            if let Some(cluster) = cluster {
                own.forwarder.set_announcers(announcers(&state, node));
                own.forwarder.set_cluster(cluster);
                own.update_failures();
            }
            own.forwarder.set_peer_ports(peer_ports(&state));
            own.forwarder.set_pins(Arc::new(state.pins().clone()));
            own.forwarder.set_cookie_secret(cookie_secret);
            own.forwarder.set_flooded(flooded(&state));
            own.update_unhealthy();
        };
        if tokio::task::spawn_blocking(update).await.is_err() {
            return;
        }
        if is_due && forwarding.has_routes() {
            let own = Arc::clone(&forwarding);
            data_path
                .block_on_sessions(move |data_plane| {
                    own.update_unbound(data_plane);
                    own.update_proxied_flows(data_plane);
                    own.update_auto(data_plane);
                })
                .await;
        }
        is_due = tokio::select! {
            Ok(()) = views.changed() => false,
            Ok(()) = next_state(&mut states, tokio::time::Instant::now() + STATE_INTERVAL) => false,
            () = forwarding.changes.notified() => false,
            _ = ticks.tick(), if is_used => true,
        };
    }
}

/// Waits for another state, and until `earliest`.
async fn next_state<T>(
    states: &mut watch::Receiver<T>,
    earliest: tokio::time::Instant,
) -> Result<(), watch::error::RecvError> {
    states.changed().await?;
    tokio::time::sleep_until(earliest).await;
    Ok(())
}

fn peer_ports(state: &State) -> BTreeMap<NodeId, u16> {
    let port = |address: &str| address.rsplit_once(':')?.1.parse().ok();
    let nodes = state.serving_nodes();
    nodes
        .filter_map(|(node, record)| Some((node, port(&record.facts.peer_address)?)))
        .collect()
}

/// Keeps the connections that an upgrade has left in old processes listed until those have exited.
pub(crate) async fn outlast_old_processes(forwarding: Arc<Forwarding>, data_dir: PathBuf) {
    let is_done = move || {
        let has_old =
            forwarding.forwarder.has_inherited_connections() && !old_processes::processes(&data_dir).is_empty();
        if !has_old {
            forwarding.forwarder.forget_inherited_connections();
        }
        !has_old
    };
    // The old process registers once it has retired.
    loop {
        tokio::time::sleep(OLD_PROCESS_INTERVAL).await;
        if tokio::task::spawn_blocking(is_done.clone()).await.unwrap_or(true) {
            return std::future::pending().await;
        }
    }
}

/// The listeners for which a live node reports a flood.
fn flooded(state: &State) -> BTreeSet<ListenerName> {
    let live = state.nodes().filter(|(_, record)| record.live);
    live.flat_map(|(_, record)| &record.findings)
        .filter(|(_, findings)| findings.iter().any(|finding| finding.cause == Cause::Flooded))
        .map(|(subject, _)| subject.listener.clone())
        .collect()
}

async fn wait_for_use<T>(states: &mut watch::Receiver<T>, forwarding: &Forwarding) {
    // The plan follows the state by a moment.
    while !forwarding.has_routes() && tokio::time::timeout(REFRESH, states.changed()).await.is_err() {}
}

async fn resolve(state: &State) -> BTreeMap<String, IpAddr> {
    let peers = state.nodes().map(|(_, record)| record.facts.peer_address.clone());
    let lookups = peers
        .filter(|peer| peer.parse::<SocketAddr>().is_err())
        .map(|peer| async move {
            let found = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host(peer.clone())).await;
            Some((peer, found.ok()?.ok()?.next()?.ip()))
        });
    futures_util::future::join_all(lookups)
        .await
        .into_iter()
        .flatten()
        .collect()
}
