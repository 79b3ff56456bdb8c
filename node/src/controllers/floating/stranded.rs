//! Resets TCP connections whose address has left the node. No packet of their clients arrives any more, so they would stay until
//! their idle timeout, and keep a Drain waiting.
//!
//! UDP flows are left to expire: their pins keep them on the same endpoint at the new owner, however long they are silent.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use guideway_dataplane::{CloseReason, DataPlane};
use guideway_model::NodeId;
use guideway_model::floating::ProblemKind;
use guideway_model::node::Protocol;
use guideway_vip::View;
use tokio::sync::watch;

use crate::shared::data_plane::DataPlaneSlot;

/// When to look again for connections that were accepted while the address was leaving.
const SECOND_LOOK: Duration = Duration::from_millis(500);

pub(super) async fn reset(node: NodeId, slot: DataPlaneSlot, mut views: watch::Receiver<View>) {
    let (mut known, mut again) = (BTreeSet::new(), false);
    loop {
        let state = slot.state().unwrap_or_default();
        let is_drained = state.draining_nodes().any(|(drained, _)| drained == node);
        let stranded = addresses(node, &views.borrow_and_update(), is_drained);
        let has_grown = !stranded.is_subset(&known);
        if has_grown || again {
            close_connections(&slot, stranded.clone()).await;
        }
        (known, again) = (stranded, has_grown);
        let has_addresses = !views.borrow().reports.is_empty();
        tokio::select! {
            changed = views.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(SECOND_LOOK), if has_addresses => continue,
        }
        // The second look is still to come.
        if again {
            known.clear();
        }
    }
}

/// The addresses that another node owns. One without an owner may come back with its connections alive, unless this node is leaving.
pub(super) fn addresses(node: NodeId, view: &View, is_leaving: bool) -> BTreeSet<IpAddr> {
    let reports = view.reports.iter();
    let stranded = reports.filter(|(_, report)| match report.owner {
        Some(owner) => owner.node != node,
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

pub(super) async fn close_connections(slot: &DataPlaneSlot, addresses: BTreeSet<IpAddr>) {
    let close = move |data_plane: &DataPlane| {
        let sessions = data_plane.sessions_at(addresses).found.into_iter().map(|row| row.id);
        let connections: Vec<_> = sessions.filter(|id| id.protocol == Protocol::Tcp).collect();
        data_plane.close_sessions(&connections, CloseReason::Drained).found
    };
    if let Some(connections @ 1..) = slot.block_on_sessions(close).await {
        tracing::info!(
            connections,
            "reset connections whose floating address has left this node"
        );
    }
}
