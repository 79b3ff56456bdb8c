//! Looks for the faults of links and of the BPF program that keep a node from carrying the traffic of its floating addresses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use guideway_duties::eligibility::{Fault, Findings, passes_writer_check};
use guideway_forwarding::{HostProblem, support};
use guideway_plan::Plan;
use guideway_plan::floating::ProblemKind;
use guideway_plan::plan::{EndpointPhase, Pool};
use guideway_resources::resource::ForwardingMode;
use guideway_vip::{Announcer, Reachability, View};
use tokio::sync::watch;
use tokio::time::Instant;

use super::probes::{Probes, Target};
use crate::controllers::floating::withdrawal;
use crate::data_path::DataPath;

/// The time between rounds, and the timeout of a ping.
const ROUND: Duration = Duration::from_millis(400);
/// Endpoints of one route that are probed.
const MAX_ENDPOINTS: usize = 8;

/// The results of a round.
#[derive(Default)]
pub(super) struct Round {
    pub(super) findings: BTreeMap<IpAddr, Findings>,
    /// The addresses of routes with a single writer.
    pub(super) leased: BTreeSet<IpAddr>,
    /// The other routes of each address.
    pub(super) plain_routes: BTreeMap<IpAddr, Arc<BTreeSet<String>>>,
    /// The addresses that `withdrawWhenDown` withdraws.
    pub(super) withdrawn: BTreeSet<IpAddr>,
}

/// The routes on the node's floating addresses, which are listed again only for another plan or other addresses.
#[derive(Default)]
struct Routes {
    plan: Option<Arc<Plan>>,
    /// The addresses that have an interface.
    addresses: BTreeSet<IpAddr>,
    targets: Vec<Target>,
    plain: BTreeMap<IpAddr, Arc<BTreeSet<String>>>,
    nat_listeners: BTreeSet<IpAddr>,
}

impl Routes {
    /// Returns whether they have changed.
    fn update(&mut self, plan: Option<Arc<Plan>>, view: &View) -> bool {
        let with_interface = (view.reports.iter()).filter(|(_, report)| {
            (report.problem.as_ref()).is_none_or(|problem| problem.kind != ProblemKind::NoInterface)
        });
        let addresses = BTreeSet::from_iter(with_interface.map(|(address, _)| *address));
        if self.plan.as_ref().map(Arc::as_ptr) == plan.as_ref().map(Arc::as_ptr) && self.addresses == addresses {
            return false;
        }
        self.targets = plan.as_ref().map(|plan| targets(plan, &addresses)).unwrap_or_default();
        self.nat_listeners = plan.as_deref().map(nat_listeners).unwrap_or_default();
        self.plain.clear();
        for target in self.targets.iter().filter(|target| !target.has_single_writer) {
            Arc::make_mut(self.plain.entry(target.address).or_default()).insert(target.route.clone());
        }
        (self.plan, self.addresses) = (plan, addresses);
        true
    }
}

/// Publishes a round after the other while there are floating addresses.
pub(super) async fn follow(
    data_path: &DataPath,
    announcer: &Announcer,
    mut views: watch::Receiver<View>,
    rounds: &watch::Sender<Round>,
) {
    let (mut probes, mut routes) = (Probes::default(), Routes::default());
    while views.wait_for(|view| !view.reports.is_empty()).await.is_ok() {
        let view = views.borrow().clone();
        let state = data_path.state();
        if routes.update(data_path.plan(), &view) {
            probes.set_targets(&routes.targets);
        }
        let mut leased = BTreeSet::new();
        for target in routes.targets.iter_mut().filter(|target| target.has_single_writer) {
            let route = state.pool_route(target.pool);
            target.passes_writer_check = route.and_then(|(key, _)| passes_writer_check(&state, data_path.node(), &key));
            leased.insert(target.address);
        }
        probes.round(data_path, &routes.targets).await;
        let end = Instant::now() + ROUND;
        rounds.send_replace(Round {
            findings: find_faults(data_path, &view, &routes, &probes),
            leased,
            plain_routes: routes.plain.clone(),
            withdrawn: withdrawal::addresses(&state, routes.plan.as_deref()),
        });
        if let Some(addresses) = data_path
            .block_on_forwarder(|forwarder| forwarder.peer_addresses())
            .await
        {
            announcer.set_peer_addresses(addresses);
        }
        tokio::time::sleep_until(end).await;
    }
}

fn targets(plan: &Plan, addresses: &BTreeSet<IpAddr>) -> Vec<Target> {
    let mut targets = Vec::new();
    for listener in &plan.listeners {
        let Some(address) = listener
            .socket
            .address
            .resolve(None)
            .filter(|address| addresses.contains(address))
        else {
            continue;
        };
        targets.extend(listener.service.routes().into_iter().map(|route| {
            let endpoints = probed_endpoints(&route.pool);
            Target {
                address,
                route: format!("{}/{}", route.namespace, route.name),
                hosts: endpoints.iter().map(SocketAddr::ip).collect(),
                endpoints,
                is_nat: support::mode(route) == ForwardingMode::Nat && !support::preserves_client_address(route),
                pool: route.pool.number,
                has_single_writer: route.pool.has_single_writer,
                passes_writer_check: None,
            }
        }));
    }
    targets
}

/// The ready endpoints, or else those that are down. A node that is cut off follows its own health checks, which all fail.
fn probed_endpoints(pool: &Pool) -> Vec<SocketAddr> {
    let mut entries: Vec<u16> = pool.ready().take(MAX_ENDPOINTS).collect();
    if entries.is_empty() && !pool.has_single_writer {
        let all = (0..).take(pool.entries.len());
        let down = all.filter(|entry| pool.endpoint_phase(*entry) == Some(EndpointPhase::Down));
        entries.extend(down.take(MAX_ENDPOINTS));
    }
    entries.into_iter().filter_map(|entry| pool.address(entry)).collect()
}

/// Includes addresses without an interface: a network manager takes the subnet from a link that has no carrier.
fn nat_listeners(plan: &Plan) -> BTreeSet<IpAddr> {
    let is_nat = |route| matches!(support::mode(route), ForwardingMode::Nat | ForwardingMode::Auto);
    let listeners = (plan.listeners.iter()).filter(|listener| listener.service.routes().into_iter().any(is_nat));
    listeners
        .filter_map(|listener| listener.socket.address.resolve(None))
        .collect()
}

/// Whether other nodes hold all of this node's source addresses of a family, so that it can open no NAT flow.
fn has_lost_sources(data_path: &DataPath, view: &View, is_ipv4: bool) -> bool {
    let (node, sources) = (data_path.node(), data_path.state().source_addresses());
    let own = (sources.iter()).filter(|(address, home)| **home == node && address.is_ipv4() == is_ipv4);
    let mut owners = own.map(|(address, _)| view.reports.get(address)?.owner).peekable();
    owners.peek().is_some() && owners.all(|owner| owner.is_some_and(|owner| owner.node != node))
}

fn find_faults(data_path: &DataPath, view: &View, routes: &Routes, probes: &Probes) -> BTreeMap<IpAddr, Findings> {
    let targets = &routes.targets;
    let problems = data_path.forwarding().forwarder.host_problems();
    let of_program = [
        problems
            .contains_key(&HostProblem::ProgramBypassed)
            .then_some(Fault::Bypassed),
        problems
            .contains_key(&HostProblem::FlowTransferStalled)
            .then_some(Fault::NoFlows),
    ];
    // A source address serves every NAT listener, and a listener needs its node's source address, so they all move together.
    let mut nat = routes.nat_listeners.clone();
    nat.extend(data_path.state().source_addresses().into_keys());
    let problem = |address| Some(view.reports.get(address)?.problem.as_ref()?.kind);
    let no_carrier = nat
        .iter()
        .find(|address| problem(*address) == Some(ProblemKind::NoCarrier));
    let isolated = nat.intersection(&probes.results.isolated).next();
    let links = [
        no_carrier.copied().map(Fault::NoCarrier),
        isolated.copied().map(Fault::Isolated),
        // An address that BGP announces is on no link, so this is the only sign that the clients' link has failed.
        problems
            .contains_key(&HostProblem::BgpSessionsDown)
            .then_some(Fault::NoBgpSession),
    ];
    let mut found = BTreeMap::new();
    for address in view.reports.keys() {
        let links = links.iter().flatten().filter(|_| nat.contains(address)).cloned();
        let faults: BTreeSet<Fault> = links.chain(of_program.iter().flatten().cloned()).collect();
        found.insert(
            *address,
            Findings {
                possible: faults.clone(),
                faults,
                serves_nothing: targets.iter().any(|target| target.address == *address),
            },
        );
    }
    let without_source = [false, true].map(|is_ipv4| has_lost_sources(data_path, view, is_ipv4));
    for target in targets {
        let (findings, fault) = (found.entry(target.address).or_default(), || {
            Fault::Unreachable(target.route.clone())
        });
        let blocked = (probes.is_source_blocked(target)).then(|| Fault::SourceBlocked(target.route.clone()));
        let has_no_source = target.is_nat && without_source[usize::from(target.address.is_ipv4())];
        for fault in blocked.into_iter().chain(has_no_source.then_some(Fault::NoSource)) {
            findings.faults.insert(fault.clone());
            findings.possible.insert(fault);
        }
        let reachability = probes.reachability(target);
        findings.serves_nothing &= reachability == Reachability::Lost || target.endpoints.is_empty();
        match reachability {
            Reachability::Reached(()) => continue,
            Reachability::Lost => findings.faults.extend([fault()]),
            Reachability::Unknown => {}
        }
        findings.possible.insert(fault());
    }
    found
}
