//! Sessions that no worker carries, such as those that the kernel forwards. They are listed, closed, counted and logged
//! like the workers' own.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use guideway_accounting::handover::{KernelForwarding, Permits, SessionLabels};
use guideway_accounting::{Accounting, ExternalSessions};
use guideway_plan::health::CheckTarget;
use guideway_plan::node::Protocol;
use guideway_plan::pin::{PinKey, Replacement};
use guideway_plan::plan::{Algorithm, ClientSettings, Entry, Pool};

use super::DataPlane;
use crate::admission::ListenerGuard;
use crate::core::desired_pins::Move;
use crate::core::ejection;
use crate::state::Shared;
use crate::state::limits::accept::AcceptLimits;
use crate::state::limits::endpoint_slots::EndpointSlot;
use crate::state::limits::scope::ScopeKey;
use crate::state::schedulers::Counted;
use crate::telemetry::ejections::PassiveCheck;
use crate::telemetry::ejections::flows::FlowOutcome;

/// Reports external sessions to the data plane. Any thread may use it, and it never waits for a worker or for I/O.
#[derive(Clone, Debug)]
pub struct ExternalReporter {
    shared: Arc<Shared>,
}

impl DataPlane {
    /// Includes these sessions in listings and counts by endpoint, and passes requests to close them on. Only the first
    /// call counts.
    pub fn include_sessions(&self, sessions: Weak<dyn ExternalSessions>) {
        self.shared.external.get_or_init(|| sessions);
    }

    /// Hands the connections of NAT routes over to kernel forwarding. Only the first call counts.
    pub fn hand_over_to(&self, kernel: Weak<dyn KernelForwarding>) {
        self.shared.kernel.get_or_init(|| kernel);
    }

    /// Calls `notify`, which must not block, when [`ExternalReporter::unhealthy_endpoints`] may have changed. Only the first call
    /// counts.
    pub fn watch_health(&self, notify: impl Fn() + Send + Sync + 'static) {
        self.shared.ejections.watcher.0.get_or_init(|| Box::new(notify));
    }

    /// The node's session accounting, to which other data paths report directly.
    pub fn accounting(&self) -> Arc<Accounting> {
        Arc::clone(&self.shared.accounting)
    }

    /// A handle that does not keep the data plane from shutting down.
    pub fn external_reporter(&self) -> ExternalReporter {
        ExternalReporter {
            shared: Arc::clone(&self.shared),
        }
    }

    pub(super) fn external(&self) -> Option<Arc<dyn ExternalSessions>> {
        self.shared.external.get()?.upgrade()
    }
}

impl ExternalReporter {
    /// Moves one reference to a pin between endpoints. The node needs a pin while it has references, the proxy's included.
    pub fn move_pin(&self, key: PinKey, from: Option<SocketAddr>, to: Option<SocketAddr>) {
        self.shared.update_pin(Move { key, from, to });
    }

    /// Lets a reference that [`Self::move_pin`] has added replace the client's pin.
    pub fn replace_pin(&self, replacement: Replacement) {
        self.shared.replace_pin(replacement);
    }

    /// Has [`Observer::pins_needed`](crate::Observer::pins_needed) called, because a scan of external sessions for their pins has ended.
    pub fn note_scan(&self) {
        self.shared.inbox.request(|requests| requests.pins_needed = true);
    }

    /// Feeds the outcome of a connection attempt to the endpoint's health checks.
    pub fn note_attempt(&self, (route, pool): (&Arc<str>, &Arc<Pool>), endpoint: SocketAddr, was_accepted: bool) {
        let event = if was_accepted {
            ejection::Event::Accepted
        } else {
            ejection::Event::NotAccepted
        };
        if let Some(check) = self.checks((route, pool), endpoint, !was_accepted) {
            self.shared.ejections.record(&check, event, self.shared.clock.now());
        }
    }

    /// Feeds the outcome of a UDP flow to the endpoint's health checks.
    pub fn note_flow(&self, route: (&Arc<str>, &Arc<Pool>), endpoint: SocketAddr, outcome: FlowOutcome) {
        if let Some(check) = self.checks(route, endpoint, matches!(outcome, FlowOutcome::Refused(_))) {
            self.shared
                .ejections
                .record_flow(&check, outcome, self.shared.clock.now());
        }
    }

    /// Has the endpoint's active check probe it at once if it `has_failed`, and returns its passive check.
    fn checks(
        &self,
        (route, pool): (&Arc<str>, &Arc<Pool>),
        endpoint: SocketAddr,
        has_failed: bool,
    ) -> Option<Arc<PassiveCheck>> {
        let Entry::Endpoint { upstream, .. } = pool.entries.get(usize::from(pool.entry(endpoint)?))? else {
            return None;
        };
        if let Some(check) = upstream.check.clone().filter(|_| has_failed) {
            let namespace = route.split_once('/').map_or("", |(namespace, _)| namespace);
            self.shared.suspect(namespace, CheckTarget { endpoint, check });
        }
        Some((self.shared.ejections).passive_check(route, pool, endpoint, upstream.passive.as_ref()?))
    }

    /// Counts a session that another node or process has handed over toward this node's limits, beyond them if need be.
    pub fn readmit(
        &self,
        labels: &SessionLabels,
        settings: &ClientSettings,
        pool: &Pool,
        endpoint: SocketAddr,
    ) -> Permits {
        let shared = &self.shared;
        let scope = || (shared.guards.scopes).scope(ScopeKey::Listener(labels.socket, (*labels.listener).clone()));
        let listener = (&*labels.listener, Protocol::Tcp);
        let guard = ListenerGuard::of(&settings.guard, listener, scope, Some(&pool.id), shared);
        let permit = (guard.as_ref()).and_then(|guard| guard.readmit(labels.client.ip(), shared, shared.clock.now()));
        let slot = match pool
            .entry(endpoint)
            .and_then(|entry| pool.entries.get(usize::from(entry)))
        {
            Some(Entry::Endpoint { upstream, .. }) => {
                shared.guards.endpoint_limit(&pool.id, endpoint, &upstream.settings)
            }
            Some(Entry::Reject { .. }) | None => None,
        };
        let slot = slot.and_then(|limit| EndpointSlot::readmit(shared, limit));
        let is_counted = pool.balancing.algorithm == Algorithm::LeastConnections;
        let counted = is_counted.then(|| Counted::new(&shared.schedulers.of(&pool.id), endpoint));
        let accept_limits = AcceptLimits::new(
            &labels.listener.namespace,
            &settings.accept_limits,
            &shared.guards.scopes,
        );
        // The guard keeps the number under which the listener's clients are counted.
        Box::new((accept_limits.readmit(), permit, slot, counted, guard))
    }

    /// The endpoints of a pool that fail this node's active or passive checks.
    pub fn unhealthy_endpoints(&self, pool: &Pool) -> Vec<SocketAddr> {
        let Some(is_avoided) = crate::listener::avoided(pool, &self.shared, self.shared.clock.now()) else {
            return Vec::new();
        };
        let entries = (0..).take(pool.entries.len()).filter(|entry| is_avoided(*entry));
        entries.filter_map(|entry| pool.address(entry)).collect()
    }

    /// The clients that avoid an endpoint of a pool by themselves, each with that endpoint.
    pub fn client_ejections(&self, pool: &Pool) -> Vec<(std::net::IpAddr, SocketAddr)> {
        self.shared
            .ejections
            .of_clients
            .in_pool(&pool.id, self.shared.clock.now())
    }
}
