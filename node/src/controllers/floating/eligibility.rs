//! Gives up the floating addresses whose traffic another node can carry and this one cannot.
//!
//! Each round the node looks for faults. While it has one, it asks its peers for theirs. If none responds, the fault may have cut off the
//! peer transport too; the heartbeats then decide, because an impaired owner hands a Layer 2 address only to a standby.

mod decision;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use guideway_consensus::Consensus;
use guideway_forwarding::{HostProblem, support};
use guideway_model::floating::ProblemKind;
use guideway_model::node::BindAddress;
use guideway_model::resource::{Announce, ForwardingMode};
use guideway_model::{Plan, State};
use guideway_vip::{Announcer, Pinger, Reachability, View};
use tokio::sync::watch;
use tokio::time::Instant;

use self::decision::{Decision, Findings};
use crate::data_path::{AddressFaults, DataPath, Fault};
use crate::rpc;

/// The time between rounds, and the timeout of a ping and of a request to a peer.
const ROUND: Duration = Duration::from_millis(400);
/// Hosts of one route, and distinct sets of them, that are pinged. Further routes count as reachable.
const MAX_HOSTS: usize = 8;
const MAX_GROUPS: usize = 128;

/// A route on a floating address.
struct Target {
    address: IpAddr,
    route: String,
    hosts: Vec<IpAddr>,
    is_nat: bool,
}

pub(super) async fn follow(
    consensus: Consensus,
    data_path: DataPath,
    announcer: Arc<Announcer>,
    mut views: watch::Receiver<View>,
) {
    let (mut pinger, mut decisions) = (None, BTreeMap::<IpAddr, Decision>::new());
    while views.wait_for(|view| !view.reports.is_empty()).await.is_ok() {
        let (view, state) = (views.borrow().clone(), data_path.state());
        let targets = data_path.plan().map(|plan| targets(&plan, &view)).unwrap_or_default();
        pinger = pinger.or_else(|| Pinger::open().ok());
        if let Some(pinger) = &mut pinger {
            let groups: BTreeSet<&Vec<IpAddr>> = targets.iter().map(|target| &target.hosts).collect();
            pinger.round(groups.into_iter().take(MAX_GROUPS).cloned().collect());
        }
        let end = Instant::now() + ROUND;
        let found = find_faults(&data_path, &view, &targets, pinger.as_ref());
        let able = found
            .iter()
            .filter(|(address, _)| view.reports[*address].problem.is_none());
        data_path.set_address_faults(
            able.map(|(address, findings)| (*address, findings.possible.clone()))
                .collect(),
        );
        decisions.retain(|address, _| found.contains_key(address));
        for (address, findings) in found {
            decisions.entry(address).or_default().observe(findings);
        }
        compare_with_peers(&consensus, &state, &mut decisions).await;
        let impaired = decisions.iter().filter_map(|(address, decision)| {
            Some((
                *address,
                format!("the node leaves the address to others, because {}", decision.cause()?),
            ))
        });
        announcer.set_impaired(impaired.collect());
        if let Some(addresses) = data_path
            .block_on_forwarder(|forwarder| forwarder.peer_addresses())
            .await
        {
            announcer.set_peer_addresses(addresses);
        }
        tokio::time::sleep_until(end).await;
    }
}

fn targets(plan: &Plan, view: &View) -> Vec<Target> {
    let mut targets = Vec::new();
    for listener in &plan.listeners {
        let BindAddress::Exactly(address) = listener.socket.address else {
            continue;
        };
        let problem = view
            .reports
            .get(&address)
            .map(|report| report.problem.as_ref().map(|problem| problem.kind));
        if matches!(problem, None | Some(Some(ProblemKind::NoInterface))) {
            continue;
        }
        targets.extend(listener.service.routes().into_iter().map(|route| {
            let ready = route.pool.ready().filter_map(|entry| route.pool.address(entry));
            Target {
                address,
                route: format!("{}/{}", route.namespace, route.name),
                hosts: ready.take(MAX_HOSTS).map(|endpoint| endpoint.ip()).collect(),
                is_nat: support::mode(route) == ForwardingMode::Nat,
            }
        }));
    }
    targets
}

fn find_faults(
    data_path: &DataPath,
    view: &View,
    targets: &[Target],
    pinger: Option<&Pinger>,
) -> BTreeMap<IpAddr, Findings> {
    let is_bypassed = data_path
        .forwarding()
        .forwarder
        .host_problems()
        .contains_key(&HostProblem::ProgramBypassed);
    // A source address serves every NAT listener, and a listener needs its node's source address, so they all move together.
    let listeners = targets
        .iter()
        .filter(|target| target.is_nat)
        .map(|target| target.address);
    let nat: BTreeSet<IpAddr> = listeners
        .chain(data_path.state().source_addresses().into_keys())
        .collect();
    let problem = |address| Some(view.reports.get(address)?.problem.as_ref()?.kind);
    let no_carrier = nat
        .iter()
        .find(|address| problem(*address) == Some(ProblemKind::NoCarrier));
    let mut found = BTreeMap::new();
    for address in view.reports.keys() {
        let link = no_carrier
            .filter(|_| nat.contains(address))
            .map(|other| Fault::NoCarrier(*other));
        let faults: BTreeSet<Fault> = link.into_iter().chain(is_bypassed.then_some(Fault::Bypassed)).collect();
        found.insert(
            *address,
            Findings {
                possible: faults.clone(),
                faults,
            },
        );
    }
    for target in targets {
        let (findings, fault) = (found.entry(target.address).or_default(), || {
            Fault::Unreachable(target.route.clone())
        });
        match pinger
            .map(|pinger| pinger.reachability(&target.hosts))
            .unwrap_or_default()
        {
            Reachability::Reached(_) => continue,
            Reachability::Lost => findings.faults.extend([fault()]),
            Reachability::Unknown => {}
        }
        findings.possible.insert(fault());
    }
    found
}

async fn compare_with_peers(consensus: &Consensus, state: &State, decisions: &mut BTreeMap<IpAddr, Decision>) {
    if !decisions.values().any(Decision::has_fault) {
        return decisions.values_mut().for_each(|decision| decision.conclude(false));
    }
    let is_drained = |node| state.draining_nodes().any(|(drained, _)| drained == node);
    let peers = state
        .nodes()
        .filter(|(node, record)| *node != consensus.node_id() && record.live && !is_drained(*node));
    let requests: Vec<_> = peers
        .map(|(node, _)| rpc::address_faults(consensus, node, ROUND))
        .collect();
    let responses: Vec<Option<AddressFaults>> = futures_util::future::join_all(requests).await;
    let is_cut_off = !responses.is_empty() && responses.iter().all(Option::is_none);
    for assignment in state.address_assignments() {
        let Some(decision) = decisions.get_mut(&assignment.address) else {
            continue;
        };
        let mut peers = responses
            .iter()
            .flatten()
            .filter_map(|faults| faults.get(&assignment.address));
        let has_better_peer = peers.any(|peer| decision.is_better(peer));
        decision.conclude(has_better_peer || (is_cut_off && assignment.announce == Announce::Layer2));
    }
}
