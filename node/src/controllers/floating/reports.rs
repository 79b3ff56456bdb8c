//! Records the announcer's view in the replicated state, and logs what changes. Failover never waits for this.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_consensus::Consensus;
use guideway_plan::floating::{AddressProblem, AddressReport};
use guideway_plan::{Incarnation, NodeId};
use guideway_state::{Command, State};
use guideway_vip::View;
use tokio::sync::watch;

use super::bgp_sessions::BgpStates;
use crate::telemetry::reporter::Reporter;

/// Proposes the difference between the view and what is recorded, until there is none.
pub(super) async fn report(
    consensus: Consensus,
    incarnation: Incarnation,
    mut reporter: Reporter,
    mut views: watch::Receiver<View>,
    mut bgp_states: watch::Receiver<BgpStates>,
) {
    let (node, mut states) = (consensus.node_id(), consensus.watch());
    // Apart from the reports, which may wait for a leader for as long as there is none.
    let logging = log(node, views.clone());
    let reporting = async {
        loop {
            let state = states.borrow_and_update().state.clone();
            let mut view = views.borrow_and_update().clone();
            for (address, bgp) in bgp_states.borrow_and_update().iter() {
                if let Some(report) = view.reports.get_mut(address) {
                    report.bgp = Some(bgp.clone());
                }
            }
            let reports = difference(&state, (node, incarnation), &view);
            if !reports.is_empty() {
                reporter
                    .report(Command::ReportAddresses {
                        node,
                        incarnation,
                        reports,
                    })
                    .await;
                continue;
            }
            reporter.settled();
            tokio::select! {
                changed = states.changed() => if changed.is_err() { return },
                changed = views.changed() => if changed.is_err() { return },
                Ok(()) = bgp_states.changed() => {}
            }
        }
    };
    tokio::select! {
        () = logging => {}
        () = reporting => {}
    }
}

fn difference(
    state: &State,
    (node, incarnation): (NodeId, Incarnation),
    view: &View,
) -> Vec<(IpAddr, Option<AddressReport>)> {
    let Some(record) = state
        .node(node)
        .filter(|record| record.incarnation == Some(incarnation))
    else {
        return Vec::new();
    };
    let changed = view.reports.iter();
    let changed = changed
        .filter(|(address, report)| record.addresses.get(*address) != Some(report) && state.is_announced(**address));
    let gone = record
        .addresses
        .keys()
        .filter(|address| !view.reports.contains_key(address));
    let changed = changed.map(|(address, report)| (*address, Some(report.clone())));
    changed.chain(gone.map(|address| (*address, None))).collect()
}

async fn log(node: NodeId, mut views: watch::Receiver<View>) {
    // After an in-place upgrade the node has addresses already.
    let mut before = views.borrow().clone();
    before.reports.values_mut().for_each(|report| report.problem = None);
    while views.changed().await.is_ok() {
        let view = views.borrow_and_update().clone();
        let addresses: BTreeSet<&IpAddr> = view.reports.keys().chain(before.reports.keys()).collect();
        for address in addresses {
            let [old, new] = [&before, &view].map(|view| view.reports.get(address).cloned().unwrap_or_default());
            match [&old, &new].map(|report| report.owner.filter(|owner| owner.node == node)) {
                [None, Some(own)] => {
                    tracing::info!(%address, epoch = own.epoch, reason = %own.reason, "acquired floating address")
                }
                [Some(_), None] => tracing::info!(%address, "released floating address"),
                _ => {}
            }
            if let Some(AddressProblem { kind, message }) = new.problem.filter(|new| old.problem.as_ref() != Some(new))
            {
                tracing::warn!(%address, reason = kind.reason(), "floating address: {message}");
            }
        }
        before = view;
    }
}
