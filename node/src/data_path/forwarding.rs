//! Kernel forwarding as the rest of the node uses it: beside the data plane, whose listings and counters include its
//! sessions.

mod host_ports;
mod reports;
mod transparent;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use guideway_dataplane::{CloseReason, DataPlane, ExternalReporter, ExternalSessions, IdleSession, Tracer};
use guideway_forwarding::{Forwarder, Reason, support};
use guideway_plan::Plan;
use guideway_plan::diagnosis::{Counts, Subject};
use guideway_plan::node::{BindAddress, BindFailure, Protocol, SocketKey};
use guideway_plan::plan::{
    EndpointPhase, Entry, Listener, ListenerName, ListenerService, PlanFilter, Pool, Route, TlsHandling,
};
use guideway_plan::session::{LocalSessionId, SessionDetail, SessionRow};
use guideway_resources::resource::{ForwardingMode, PortRange};
use tokio::sync::{Notify, watch};

use self::host_ports::HostPorts;
use self::reports::Reports;

pub(crate) struct Forwarding {
    pub(crate) forwarder: Forwarder,
    /// The listeners that this node cannot forward, as failed binds.
    pub(crate) failures: watch::Sender<BTreeMap<SocketKey, BindFailure>>,
    /// The packet traces of both data paths.
    pub(crate) tracer: Arc<Tracer>,
    /// Signals a new plan, or a change in this node's health checks.
    pub(crate) changes: Arc<Notify>,
    reporter: ExternalReporter,
    reports: Arc<Reports>,
    forwarded: Mutex<Forwarded>,
    filter: Mutex<PlanFilter>,
}

/// The forwarded routes of the current plan.
#[derive(Default)]
struct Forwarded {
    pools: Vec<Arc<Pool>>,
    ports: HostPorts,
    udp_listeners: BTreeSet<(IpAddr, ListenerName)>,
    /// The UDP listeners in mode Auto. Those that the kernel forwards are in `udp_listeners` too.
    auto_udp: BTreeMap<SocketKey, (IpAddr, ListenerName)>,
    /// Whether the proxy may have flows on those listeners.
    has_proxied_flows: bool,
}

/// The ports of a listener for which the proxy opens sockets. Of a range that only the kernel can serve, that is the
/// first.
pub(crate) fn proxied_ports(listener: &Listener) -> usize {
    Some(listener.ports().len())
        .filter(|ports| *ports <= PortRange::MAX_PROXIED)
        .unwrap_or(1)
}

/// Whether a listener asks for anything that the proxy alone does not do.
fn needs_kernel(listener: &Listener) -> bool {
    let asks =
        |route: &Route| support::mode(route) != ForwardingMode::Proxy || support::preserves_client_address(route);
    proxied_ports(listener) < listener.ports().len() || listener.service.routes().into_iter().any(asks)
}

impl Forwarding {
    pub(crate) fn start(config: guideway_forwarding::Config, data_plane: &DataPlane) -> io::Result<Arc<Forwarding>> {
        let reporter = data_plane.external_reporter();
        let reports = Arc::new(Reports::new(reporter.clone()));
        let forwarding = Arc::new(Forwarding {
            forwarder: Forwarder::start(config, Arc::new((reports.clone(), data_plane.accounting())))?,
            failures: watch::Sender::default(),
            tracer: Arc::clone(data_plane.accounting().tracer()),
            changes: Arc::default(),
            reporter,
            reports,
            forwarded: Mutex::default(),
            filter: Mutex::new(PlanFilter::new(needs_kernel)),
        });
        forwarding.forwarder.set_tracer(Arc::clone(&forwarding.tracer));
        data_plane.include_sessions(Arc::<Forwarding>::downgrade(&forwarding));
        let (reporter, changes) = (forwarding.reporter.clone(), Arc::clone(&forwarding.changes));
        data_plane.watch_health(move || changes.notify_one());
        data_plane.hand_over_to(
            (forwarding.forwarder).accept_handovers(move |labels, settings, pool, endpoint| {
                reporter.readmit(labels, settings, pool, endpoint)
            }),
        );
        Ok(forwarding)
    }

    /// Gives a plan to the kernel, and returns the plan for the proxy. That keeps the forwarded listeners, for the
    /// sessions that it has and for clients on the node itself. It refuses the sessions of routes that cannot be
    /// forwarded as they ask. Blocks.
    pub(crate) fn apply(
        &self,
        mut plan: Arc<Plan>,
        kernel_only: &BTreeSet<SocketKey>,
        data_plane: &DataPlane,
    ) -> Arc<Plan> {
        let (mut pools, mut udp_listeners, mut subjects) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
        let (mut listeners, mut auto_udp) = (Vec::new(), BTreeMap::new());
        let in_kernel = self.filter.lock().unwrap_or_else(PoisonError::into_inner).apply(&plan);
        for listener in &in_kernel.listeners {
            for (name, route) in forwarded_by_name(listener) {
                pools.push(Arc::clone(&route.pool));
                subjects.insert((
                    Arc::new(name.clone()),
                    format!("{}/{}", route.namespace, route.name).into(),
                ));
            }
            if let (ListenerService::Opaque(opaque), BindAddress::Exactly(address)) =
                (&listener.service, listener.socket.address)
                && let Some(route) = opaque
                    .route
                    .as_ref()
                    .filter(|route| support::mode(route) != ForwardingMode::Proxy)
            {
                listeners.extend((!kernel_only.contains(&listener.socket)).then_some(&**listener));
                pools.push(Arc::clone(&route.pool));
                // QUIC flows reach the proxy in any mode.
                let is_plain_udp = listener.socket.protocol == Protocol::Udp && route.pool.quic.is_none();
                let udp = is_plain_udp.then(|| (address, opaque.name.clone()));
                match support::mode(route) {
                    ForwardingMode::Auto => auto_udp.extend(udp.map(|udp| (listener.socket, udp))),
                    _ => udp_listeners.extend(udp),
                }
                subjects.insert((
                    Arc::new(opaque.name.clone()),
                    format!("{}/{}", route.namespace, route.name).into(),
                ));
            }
        }
        pools.extend(transparent::proxied_pools(&in_kernel));
        self.reports.retain(subjects);
        let mut forwarded = self.forwarded();
        udp_listeners.extend(
            auto_udp
                .values()
                .filter(|udp| forwarded.udp_listeners.contains(udp))
                .cloned(),
        );
        forwarded.auto_udp = auto_udp;
        forwarded.has_proxied_flows |= !udp_listeners.is_subset(&forwarded.udp_listeners);
        (forwarded.pools, forwarded.udp_listeners) = (pools, udp_listeners);
        forwarded.ports.set_listeners(&listeners);
        drop(forwarded);
        self.update_unbound(data_plane);
        self.update_proxied_flows(data_plane);
        self.forwarder.set_kernel_only(kernel_only.clone());
        let refused = self.forwarder.apply_shared(Arc::clone(&plan));
        self.update_auto(data_plane);
        self.update_failures();
        self.changes.notify_one();
        let is_cut = |listener: &Arc<Listener>| proxied_ports(listener) < listener.ports().len();
        if !refused.is_empty() || in_kernel.listeners.iter().any(is_cut) {
            Arc::make_mut(&mut plan)
                .listeners
                .iter_mut()
                .for_each(|listener| restrict(listener, &refused));
        }
        transparent::exclude_other_family(&mut plan, &in_kernel);
        plan
    }

    /// Stops forwarding the listeners whose ports are not the proxy's. Blocks.
    pub(crate) fn update_unbound(&self, data_plane: &DataPlane) {
        let mut forwarded = self.forwarded();
        if !forwarded.pools.is_empty() {
            self.forwarder.set_unbound(forwarded.ports.unbound(&data_plane.binds()));
        }
    }

    /// Switches the listeners in mode Auto between the proxy and NAT. Blocks.
    pub(crate) fn update_auto(&self, data_plane: &DataPlane) {
        let has_udp = !self.forwarded().auto_udp.is_empty();
        let nat = if has_udp {
            self.forwarder.auto_candidates()
        } else {
            BTreeSet::new()
        };
        let mut has_new = false;
        {
            let forwarded = &mut *self.forwarded();
            for (socket, udp) in &forwarded.auto_udp {
                if nat.contains(socket) {
                    has_new |= forwarded.udp_listeners.insert(udp.clone());
                } else {
                    forwarded.udp_listeners.remove(udp);
                }
            }
            forwarded.has_proxied_flows |= has_new;
        }
        if has_new {
            self.update_proxied_flows(data_plane);
        }
        self.forwarder.set_auto_nat(nat);
    }

    pub(crate) fn has_routes(&self) -> bool {
        !self.forwarded().pools.is_empty()
    }

    /// After an in-place upgrade, whose sessions arrive later than the first plan.
    pub(crate) fn expect_proxied_flows(&self) {
        self.forwarded().has_proxied_flows = true;
    }

    /// Keeps the UDP flows with the proxy that it had when their route changed its mode. Blocks.
    pub(crate) fn update_proxied_flows(&self, data_plane: &DataPlane) {
        // Held throughout, so that an older listing cannot replace a newer one.
        let mut forwarded = self.forwarded();
        if !forwarded.has_proxied_flows {
            return;
        }
        let names: BTreeSet<&ListenerName> = forwarded.udp_listeners.iter().map(|(_, name)| name).collect();
        let answer = data_plane.sessions_at(forwarded.udp_listeners.iter().map(|(address, _)| *address).collect());
        let flows = answer.found.into_iter().filter(|row| names.contains(&*row.listener));
        let flows: BTreeSet<_> = flows.map(|row| (row.listener, row.client)).collect();
        if answer.silent == 0 {
            forwarded.has_proxied_flows = !flows.is_empty();
            self.forwarder.set_proxied_flows(flows);
        }
    }

    /// Passes on which endpoints fail this node's own checks.
    pub(crate) fn update_unhealthy(&self) {
        let pools = self.forwarded().pools.clone();
        let avoided = (pools.iter()).flat_map(|pool| {
            self.reporter
                .unhealthy_endpoints(pool)
                .into_iter()
                .map(|endpoint| (pool.id.clone(), endpoint))
        });
        self.forwarder.avoid(avoided.collect());
        let of_clients = pools.iter().flat_map(|pool| {
            let ejections = self.reporter.client_ejections(pool).into_iter();
            ejections.map(|(client, endpoint)| (pool.number, client, endpoint))
        });
        self.forwarder.set_client_ejections(of_clients.collect());
    }

    /// Returns once the replication stream may have something new.
    pub(crate) async fn activity(&self) {
        let activity = self.reports.activity.notified();
        if self.forwarder.is_idle() {
            activity.await;
        }
    }

    pub(crate) fn update_failures(&self) {
        self.failures.send_if_modified(|known| {
            let failures = self.forwarder.failures().into_iter().filter_map(|(socket, message)| {
                let address = SocketAddr::new(socket.address.resolve(None)?, socket.port).to_string();
                let errno = BindFailure::NOT_FORWARDED;
                Some((
                    socket,
                    BindFailure {
                        address,
                        errno,
                        message,
                    },
                ))
            });
            let failures = failures.collect();
            std::mem::replace(known, failures) != *known
        });
    }

    /// Adds what forwarded sessions have met to the data plane's counts.
    pub(crate) fn add_failure_counts(&self, symptoms: &mut BTreeMap<Subject, Counts>) {
        self.reports.add_to(symptoms);
    }

    fn forwarded(&self) -> MutexGuard<'_, Forwarded> {
        self.forwarded.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The routes of a port's TLS passthrough or plain HTTP listeners that ask for kernel forwarding.
fn forwarded_by_name(listener: &Listener) -> impl Iterator<Item = (&ListenerName, &Route)> {
    let listeners = match &listener.service {
        ListenerService::Tls(port) => port.listeners.as_slice(),
        ListenerService::Opaque(_) => &[],
    };
    let passthrough = listeners
        .iter()
        .filter(|tls| !matches!(tls.handling, TlsHandling::Terminate { .. }));
    let routes = passthrough.flat_map(|tls| tls.routes.iter().map(|(_, route)| (&tls.name, route)));
    routes.filter(|(_, route)| support::mode(route) != ForwardingMode::Proxy)
}

fn restrict(listener: &mut Arc<Listener>, refused: &BTreeSet<(SocketKey, String)>) {
    let socket = listener.socket;
    if proxied_ports(listener) < listener.ports().len()
        && let ListenerService::Opaque(opaque) = &mut Arc::make_mut(listener).service
        && let Some(range) = &mut Arc::make_mut(&mut opaque.settings).port_range
    {
        range.end = range.start;
    }
    for (_, name) in refused
        .range((socket, String::new())..)
        .take_while(|(other, _)| *other == socket)
    {
        let routes = Arc::make_mut(listener).service.routes_mut().into_iter();
        for route in routes.filter(|route| name.split_once('/') == Some((&route.namespace, &route.name))) {
            for entry in &mut Arc::make_mut(&mut route.pool).entries {
                if let Entry::Endpoint { standing, .. } = entry {
                    // The UDP flows that the proxy already has stay with a draining endpoint.
                    *standing = if *standing == EndpointPhase::Ready {
                        EndpointPhase::Draining
                    } else {
                        EndpointPhase::Down
                    };
                }
            }
        }
    }
}

impl ExternalSessions for Forwarding {
    fn visit(&self, visit: &mut dyn FnMut(SessionRow)) {
        self.forwarder.visit_sessions(visit);
    }

    fn visit_timed(&self, visit: &mut dyn FnMut(SessionRow, Option<Duration>)) {
        self.forwarder.visit_timed_sessions(|row, now| visit(row, Some(now)));
    }

    fn detail(&self, id: LocalSessionId) -> Option<SessionDetail> {
        self.forwarder.session(id)
    }

    fn close(&self, id: LocalSessionId, reason: CloseReason) -> bool {
        self.forwarder.close_session(id, forwarded_reason(reason))
    }

    fn close_idle(&self, session: &IdleSession, reason: CloseReason) -> bool {
        self.forwarder.close_idle_session(session, forwarded_reason(reason))
    }

    fn report_last(&self) {
        self.forwarder.report_last_sessions();
    }
}

fn forwarded_reason(reason: CloseReason) -> Reason {
    match reason {
        CloseReason::ClientRst => Reason::ClientRst,
        CloseReason::BackendRst => Reason::BackendRst,
        CloseReason::Drained => Reason::Drained,
        CloseReason::EndpointDown => Reason::EndpointDown,
        CloseReason::Banned => Reason::Banned,
        CloseReason::Rebalanced => Reason::Rebalanced,
        _ => Reason::Killed,
    }
}
