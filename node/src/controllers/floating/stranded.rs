//! Proxied TCP connections whose address has left the node.
//!
//! The new owner passes their packets on (the second chance), until the last of them has ended. Without a second chance no packet of
//! their clients arrives any more, and they are reset: they would stay until their idle timeout, and keep a Drain waiting.
//!
//! After a failover the node cannot know whether it got the packets all along, as when a firewall's reload drops only its heartbeats, or
//! whether the new owner has reset some clients. TCP keepalive finds that out for each connection.
//!
//! UDP flows are left to expire: their pins keep them on the same endpoint at the new owner, however long they are silent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use guideway_dataplane::{CloseReason, DataPlane};
use guideway_plan::NodeId;
use guideway_plan::floating::{MoveReason, ProblemKind};
use guideway_plan::session::LocalSessionId;
use guideway_vip::View;
use tokio::sync::watch;

use crate::data_path::DataPath;

/// When to check again for connections that were accepted while the address was leaving.
const RECHECK: Duration = Duration::from_millis(500);

/// How often to check whether an address still has connections. It is released after this many checks without one, by when the kernel has
/// sent what the last had buffered.
const RETAINED_INTERVAL: Duration = Duration::from_secs(5);
const EMPTY_CHECKS: u8 = 3;

pub(super) async fn reset(node: NodeId, data_path: DataPath, mut views: watch::Receiver<View>) {
    let (mut known, mut lost, mut close_until) = (BTreeSet::new(), BTreeSet::new(), None);
    let (mut probed, mut empty_checks, mut next_retained_check) = (BTreeSet::new(), BTreeMap::new(), Instant::now());
    let mut probe_until = None;
    loop {
        let state = data_path.state();
        let is_drained = state.draining_nodes().any(|(drained, _)| drained == node);
        let view = views.borrow_and_update().clone();
        let stranded = addresses(node, &view, is_drained);
        let newly_lost = without_second_chance(&data_path, &view, &stranded - &known).await;
        let failed_over = &failed_over(&view, &stranded) - &lost;
        if !failed_over.is_subset(&probed) {
            probe_until = Some(Instant::now() + RECHECK);
        }
        if let Some(until) = probe_until {
            probe_until = (Instant::now() < until).then_some(until);
            probe_clients(&data_path, &failed_over - &newly_lost).await;
        }
        probed = failed_over;
        if !newly_lost.is_empty() {
            close_until = Some(Instant::now() + RECHECK);
        }
        lost = &(&lost & &stranded) | &newly_lost;
        known = stranded;
        if let Some(until) = close_until {
            close_until = (Instant::now() < until).then_some(until);
            close_connections(&data_path, lost.clone()).await;
        }
        if Instant::now() >= next_retained_check {
            empty_checks = release_unused(&data_path, empty_checks).await;
            next_retained_check = Instant::now() + RETAINED_INTERVAL;
        }
        tokio::select! {
            changed = views.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(RECHECK), if !view.reports.is_empty() => {}
        }
    }
}

/// The addresses that another node owns. One without an owner may come back with its connections alive, unless this node is leaving.
pub(super) fn addresses(node: NodeId, view: &View, is_leaving: bool) -> BTreeSet<IpAddr> {
    let reports = view.reports.iter();
    let stranded = reports.filter(|(_, report)| match report.owner {
        Some(_) => !report.is_held_by(node),
        // With `AddressInUse` something else may have put the address on this machine, and its connections work.
        None => {
            is_leaving
                && report
                    .problem
                    .as_ref()
                    .is_none_or(|problem| problem.kind != ProblemKind::AddressInUse)
        }
    });
    stranded.map(|(address, _)| *address).collect()
}

/// Selects, from the addresses that have just left, those whose connections get no second chance.
pub(super) async fn without_second_chance(
    data_path: &DataPath,
    view: &View,
    left: BTreeSet<IpAddr>,
) -> BTreeSet<IpAddr> {
    if left.is_empty() {
        return left;
    }
    let state = data_path.block_on_forwarder(|forwarder| (forwarder.has_second_chance(), forwarder.is_loaded()));
    match state.await.unwrap_or_default() {
        (true, _) => BTreeSet::new(),
        // The fault that caused a failover may have interrupted the second chance only briefly.
        (false, true) => &left - &failed_over(view, &left),
        (false, false) => left,
    }
}

/// Selects the addresses whose owner has taken over from a lost one.
fn failed_over(view: &View, addresses: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
    let owner = |address: &IpAddr| view.reports.get(address).and_then(|report| report.owner);
    let is_failover = |address: &&IpAddr| owner(address).is_some_and(|owner| owner.reason == MoveReason::OwnerLost);
    addresses.iter().filter(is_failover).copied().collect()
}

async fn probe_clients(data_path: &DataPath, addresses: BTreeSet<IpAddr>) {
    if addresses.is_empty() {
        return;
    }
    let probe = move |data_plane: &DataPlane| {
        let (connections, _) = connections_at(data_plane, addresses);
        data_plane.enable_keepalive(&connections).found
    };
    if let Some(connections @ 1..) = data_path.block_on_sessions(probe).await {
        tracing::info!(
            connections,
            "enabled TCP keepalive on connections whose floating address has failed over"
        );
    }
}

fn connections_at(data_plane: &DataPlane, addresses: BTreeSet<IpAddr>) -> (Vec<LocalSessionId>, bool) {
    let answer = data_plane.sessions_at(addresses);
    let ids = answer.found.into_iter().map(|row| row.id);
    (
        ids.filter(LocalSessionId::is_proxied_connection).collect(),
        answer.silent == 0,
    )
}

pub(super) async fn close_connections(data_path: &DataPath, addresses: BTreeSet<IpAddr>) {
    let close = move |data_plane: &DataPlane| {
        let (connections, _) = connections_at(data_plane, addresses);
        data_plane.close_sessions(&connections, CloseReason::Drained).found
    };
    if let Some(connections @ 1..) = data_path.block_on_sessions(close).await {
        tracing::info!(
            connections,
            "reset connections whose floating address has left this node"
        );
    }
}

/// Ends the second chances of addresses without connections. Takes and returns how many checks in a row have found none on each.
async fn release_unused(data_path: &DataPath, before: BTreeMap<IpAddr, u8>) -> BTreeMap<IpAddr, u8> {
    let forwarding = data_path.forwarding().clone();
    let check = move |data_plane: &DataPlane| {
        let mut empty_checks = BTreeMap::new();
        for address in forwarding.forwarder.retained_addresses() {
            let (connections, is_complete) = connections_at(data_plane, [address].into());
            if connections.is_empty() && is_complete {
                let checks = before.get(&address).map_or(1, |checks| checks + 1);
                match checks < EMPTY_CHECKS {
                    true => empty_checks.extend([(address, checks)]),
                    false => forwarding.forwarder.release_address(address),
                }
            }
        }
        empty_checks
    };
    data_path.block_on_sessions(check).await.unwrap_or_default()
}
