//! Admission control: source ACLs, connection limits and rate limits.
//!
//! [`ListenerGuard::enter`] checks a session once, as soon as its client is known, and returns a [`Permit`] that
//! releases its counts on drop. On a TLS port, [`PortGuard`] applies the listeners' combined limits before the
//! ClientHello is read, so that silent clients count too.
//!
//! Counters are shared by the workers: atomics for listeners and routes, and a sharded table for clients. They are
//! touched only when a session opens or closes. A client's datagram [`Meter`] is atomic too.
//!
//! Limits with `scope: Cluster` come last. Their [`ClusterPermit`] may have to wait for a share, which the session does
//! before it connects.

pub(crate) mod fair_share;
pub(crate) mod flow;

use std::net::IpAddr;
use std::sync::Arc;

use guideway_plan::node::Protocol;
use guideway_plan::plan::{ClientPrefix, GuardSettings, ListenerName, PoolId, Refusal, SourceFilter, TlsListener};

use crate::core::bucket::{Bucket, Full, lesser, together};
use crate::core::client_limits::{Allowance, Denied, ListenerClient};
use crate::core::close_reason::CloseReason;
use crate::core::cluster_limits::LimitKey;
use crate::core::idle_entries::NamespaceId;
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::state::Shared;
use crate::state::limits::accept::AcceptPermit;
use crate::state::limits::cluster::{ClusterPermit, LimitChain};
use crate::state::limits::masked;
use crate::state::limits::meter::Meter;
use crate::state::limits::scope::{Scope, ScopeKey};

/// A listener's per-client limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ClientBounds {
    prefix: ClientPrefix,
    allowance: Allowance,
}

/// Admission control for one listener and its route.
#[derive(Debug)]
pub(crate) struct ListenerGuard {
    namespace: NamespaceId,
    sources: Option<Arc<SourceFilter>>,
    refusal: Refusal,
    clients: ClientBounds,
    /// The TCP connection limit. UDP flows are limited by `FlowCounts`.
    sessions: Option<u32>,
    sessions_of_route: Option<u32>,
    rate: Option<Bucket>,
    listener: Arc<Scope>,
    route: Option<Arc<Scope>>,
    flows: flow::Bounds,
    protocol: Protocol,
    cluster: Option<Arc<LimitChain>>,
}

/// Admission control for a TLS port's sessions before routing.
#[derive(Debug)]
pub(crate) struct PortGuard {
    namespace: NamespaceId,
    /// The ACLs of all listeners; empty if one of them has none.
    sources: Vec<Arc<SourceFilter>>,
    refusal: Refusal,
    /// The per-client limits before routing.
    clients: Option<ClientBounds>,
    /// All listeners have the same per-client limits, so the port's entry stays valid after routing.
    is_common: bool,
    /// The limit on unrouted sessions: the sum of the listeners' limits.
    sessions: Option<u32>,
    /// The sum of the listeners' connection rates.
    rate: Option<Bucket>,
    port: Arc<Scope>,
}

/// A session's share of each limit, released on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    shared: Arc<Shared>,
    client: Option<ClientEntry>,
    port: Option<Arc<Scope>>,
    listener: Option<Arc<Scope>>,
    route: Option<Arc<Scope>>,
    cluster: Option<ClusterPermit>,
    /// Kept here, so that a session without limits has no room for it.
    accept: Option<AcceptPermit>,
}

/// A session's reference to its client's entry in the limit table.
#[derive(Debug)]
struct ClientEntry {
    /// The listener's limits; `None` while the listener is unknown.
    bounds: Option<ClientBounds>,
    hash: u64,
    slot: Key,
    meter: Option<Arc<Meter>>,
}

impl ClientBounds {
    fn of(settings: &GuardSettings, counts_sessions: bool) -> ClientBounds {
        ClientBounds {
            prefix: settings.client,
            allowance: Allowance {
                sessions: settings.connections_per_client.filter(|_| counts_sessions),
                rate: settings.rate_per_client.as_ref().map(Bucket::new),
            },
        }
    }

    /// Sums the listeners' per-client limits. A limit is absent if any listener lacks it, or if their client prefixes
    /// differ.
    fn of_all(guards: &[&GuardSettings], prefix: ClientPrefix) -> ClientBounds {
        let mut allowance = Allowance::default();
        if guards.iter().all(|guard| guard.client == prefix) {
            let sessions = guards.iter().map(|guard| guard.connections_per_client);
            allowance.sessions = sum(sessions, u32::saturating_add);
            let rates = guards.iter().map(|guard| {
                let client = guard.rate_per_client?;
                // A client's rate cannot exceed the listener's.
                Some(guard.rate.map_or(client, |all| lesser(&client, &all)))
            });
            let rate = sum(rates, |one, other| together(&one, &other));
            allowance.rate = rate.as_ref().map(Bucket::new);
        }
        ClientBounds { prefix, allowance }
    }

    fn is_bounded(&self) -> bool {
        self.allowance.sessions.is_some() || self.allowance.rate.is_some()
    }

    /// Masks an address to the client prefix.
    fn client(&self, address: IpAddr) -> IpAddr {
        masked(address, self.prefix)
    }
}

impl ListenerGuard {
    /// Builds a listener's admission control; `None` if `settings` has no limits.
    pub(crate) fn of(
        settings: &GuardSettings,
        (name, protocol): (&ListenerName, Protocol),
        scope: impl FnOnce() -> Arc<Scope>,
        route: Option<&PoolId>,
        shared: &Shared,
    ) -> Option<ListenerGuard> {
        let unbounded = GuardSettings {
            refusal: settings.refusal,
            client: settings.client,
            ..GuardSettings::default()
        };
        if *settings == unbounded {
            return None;
        }
        let counts_sessions = protocol == Protocol::Tcp;
        let scopes = &shared.guards.scopes;
        let counted = |limit: Option<u32>| limit.filter(|_| counts_sessions);
        let sessions_of_route = counted(settings.connections_per_route);
        let route = route.filter(|_| sessions_of_route.is_some());
        Some(ListenerGuard {
            namespace: NamespaceId::of(&name.namespace),
            sources: settings.sources.clone(),
            refusal: settings.refusal,
            clients: ClientBounds::of(settings, counts_sessions),
            sessions: counted(settings.connections),
            sessions_of_route,
            rate: settings.rate.as_ref().map(Bucket::new),
            listener: scope(),
            route: route.map(|route| scopes.scope(ScopeKey::Route(route.clone()))),
            flows: flow::Bounds::of(&settings.datagrams),
            protocol,
            cluster: shared.guards.cluster.chain(cluster_keys(settings, name, route)),
        })
    }

    /// Admits or rejects a new session. `earlier` is its permit from the TLS port, if any.
    pub(crate) fn enter(
        &self,
        client: IpAddr,
        earlier: Option<Box<Permit>>,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> Result<Option<Box<Permit>>, CloseReason> {
        if !self.serves(client) {
            return Err(CloseReason::AclDenied);
        }
        if let Some(mut permit) = earlier {
            permit.leave_port();
            self.count(&mut permit, client, shared, now)?;
            return Ok(permit.counts().then_some(permit));
        }
        let mut permit = Permit::new(shared);
        self.count(&mut permit, client, shared, now)?;
        Ok(permit.counts().then(|| Box::new(permit)))
    }

    /// Counts a new session against each limit, and records that in its permit.
    fn count(&self, permit: &mut Permit, client: IpAddr, shared: &Arc<Shared>, now: Micros) -> Result<(), CloseReason> {
        let bounds = Some(self.clients);
        if permit.client.as_ref().is_none_or(|entry| entry.bounds != bounds) {
            permit.leave_client();
            if self.tracks_clients() {
                // Check the client first, so that its excess does not consume the listener's budget.
                permit.client = Some(self.track_client(client, &self.clients.allowance, shared, now)?);
            }
        }
        if let Some(max) = self.sessions {
            permit.listener = Some(Scope::enter(&self.listener, max).ok_or(CloseReason::ConnectionLimit)?);
        }
        if let (Some(max), Some(route)) = (self.sessions_of_route, &self.route) {
            permit.route = Some(Scope::enter(route, max).ok_or(CloseReason::ConnectionLimit)?);
        }
        if self.rate.is_some_and(|rate| !self.listener.take(&rate, now)) {
            return Err(CloseReason::RateLimited);
        }
        if let Some(chain) = &self.cluster {
            let client = self.clients.client(client);
            match self.protocol {
                Protocol::Tcp => permit.cluster = Some(ClusterPermit::enter(chain, client, 0, shared, now)?),
                Protocol::Udp => chain.admit_flow(client, shared, now)?,
            }
        }
        Ok(())
    }

    /// Issues a new permit to an admitted flow after a policy change, without enforcing limits.
    pub(crate) fn keep(
        &self,
        client: IpAddr,
        earlier: Option<Box<Permit>>,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> Option<Box<Permit>> {
        if !self.tracks_clients() {
            return None;
        }
        let mut permit = Permit::new(shared);
        // Acquire before releasing, so that the client's entry is not evicted in between.
        permit.client = self.track_client(client, &Allowance::default(), shared, now).ok();
        drop(earlier);
        permit.counts().then(|| Box::new(permit))
    }

    /// Counts a TCP session that another process has admitted, beyond the limits if need be.
    pub(crate) fn readmit(&self, client: IpAddr, shared: &Arc<Shared>, now: Micros) -> Option<Box<Permit>> {
        let mut permit = Permit::new(shared);
        if self.tracks_clients() {
            permit.client = self.track_client(client, &Allowance::default(), shared, now).ok();
        }
        permit.listener = self.sessions.and_then(|_| Scope::enter(&self.listener, u32::MAX));
        permit.route = self.route.as_ref().and_then(|route| Scope::enter(route, u32::MAX));
        let readmit = |chain| ClusterPermit::readmit(chain, self.clients.client(client), shared);
        permit.cluster = self.cluster.as_ref().map(readmit);
        permit.counts().then(|| Box::new(permit))
    }

    /// Whether clients are tracked individually.
    fn tracks_clients(&self) -> bool {
        self.clients.is_bounded() || self.flows.are_metered()
    }

    /// Whether the ACL allows a client.
    pub(crate) fn serves(&self, client: IpAddr) -> bool {
        self.sources.as_ref().is_none_or(|sources| sources.admits(client))
    }

    /// How rejected connections are closed.
    pub(crate) fn refusal(&self) -> Refusal {
        self.refusal
    }

    /// The datagram limits.
    pub(crate) fn flows(&self) -> &flow::Bounds {
        &self.flows
    }

    fn track_client(
        &self,
        client: IpAddr,
        allowance: &Allowance,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> Result<ClientEntry, CloseReason> {
        let client_key = ListenerClient {
            scope: self.listener.number,
            client: self.clients.client(client),
        };
        let mut entry = track_client(self.namespace, client_key, Some(self.clients), allowance, shared, now)?;
        if self.flows.are_metered() {
            entry.meter = shared.guards.table.meter(entry.hash, entry.slot);
        }
        Ok(entry)
    }
}

impl PortGuard {
    /// Combines the limits of a port's listeners; `None` if that leaves none.
    pub(crate) fn of(
        namespace: &str,
        listeners: &[TlsListener],
        scope: impl FnOnce() -> Arc<Scope>,
    ) -> Option<PortGuard> {
        let guards: Vec<&GuardSettings> = listeners.iter().map(|listener| &listener.settings.guard).collect();
        let sources: Option<Vec<_>> = guards.iter().map(|guard| guard.sources.clone()).collect();
        let sources = sources.unwrap_or_default();
        let first = ClientBounds::of(guards.first()?, true);
        let is_common = guards.iter().all(|guard| ClientBounds::of(guard, true) == first);
        let clients = if is_common {
            first
        } else {
            ClientBounds::of_all(&guards, first.prefix)
        };
        // If only some listeners have per-client limits, one client could exhaust a port-wide limit, so the port gets
        // none.
        let allowance = clients.allowance;
        let counts = allowance.sessions.is_some() || guards.iter().all(|guard| guard.connections_per_client.is_none());
        let sessions = guards.iter().map(|guard| guard.connections.filter(|_| counts));
        let sessions = sum(sessions, u32::saturating_add);
        let paces = allowance.rate.is_some() || guards.iter().all(|guard| guard.rate_per_client.is_none());
        let rates = guards.iter().map(|guard| guard.rate.filter(|_| paces));
        let rate = sum(rates, |one, other| together(&one, &other));
        if sources.is_empty() && !clients.is_bounded() && sessions.is_none() && rate.is_none() {
            return None;
        }
        let drops = guards.iter().all(|guard| guard.refusal == Refusal::Drop);
        Some(PortGuard {
            namespace: NamespaceId::of(namespace),
            sources,
            refusal: if drops { Refusal::Drop } else { Refusal::Reset },
            clients: Some(clients).filter(ClientBounds::is_bounded),
            is_common,
            sessions,
            rate: rate.as_ref().map(Bucket::new),
            port: scope(),
        })
    }

    /// Admits or rejects a new session before its ClientHello.
    pub(crate) fn enter(
        &self,
        client: IpAddr,
        shared: &Arc<Shared>,
        now: Micros,
    ) -> Result<Option<Box<Permit>>, CloseReason> {
        if !self.sources.is_empty() && !self.sources.iter().any(|sources| sources.admits(client)) {
            return Err(CloseReason::AclDenied);
        }
        let mut permit = Permit::new(shared);
        if let Some(bounds) = self.clients {
            let client_key = ListenerClient {
                scope: self.port.number,
                client: bounds.client(client),
            };
            let of_listener = self.is_common.then_some(bounds);
            permit.client = Some(track_client(
                self.namespace,
                client_key,
                of_listener,
                &bounds.allowance,
                shared,
                now,
            )?);
        }
        if let Some(max) = self.sessions {
            permit.port = Some(Scope::enter(&self.port, max).ok_or(CloseReason::ConnectionLimit)?);
        }
        if self.rate.is_some_and(|rate| !self.port.take(&rate, now)) {
            return Err(CloseReason::RateLimited);
        }
        Ok(permit.counts().then(|| Box::new(permit)))
    }

    /// How rejected connections are closed.
    pub(crate) fn refusal(&self) -> Refusal {
        self.refusal
    }
}

impl Permit {
    fn new(shared: &Arc<Shared>) -> Permit {
        Permit {
            shared: Arc::clone(shared),
            client: None,
            port: None,
            listener: None,
            route: None,
            cluster: None,
            accept: None,
        }
    }

    /// Adds a connection's count toward the accept limits to its permit.
    pub(crate) fn add_accept(permit: &mut Option<Box<Permit>>, accept: Option<AcceptPermit>, shared: &Arc<Shared>) {
        if accept.is_some() {
            permit.get_or_insert_with(|| Box::new(Permit::new(shared))).accept = accept;
        }
    }

    /// Takes that count out, before the permit is replaced.
    pub(crate) fn take_accept(permit: &mut Option<Box<Permit>>) -> Option<AcceptPermit> {
        permit.as_mut()?.accept.take()
    }

    /// Whether the session must wait for a share of a cluster-wide limit.
    pub(crate) fn is_waiting(&self) -> bool {
        self.cluster.as_ref().is_some_and(ClusterPermit::is_waiting)
    }

    /// Decides again on a waiting session, and returns whether it is admitted.
    pub(crate) fn retry(&mut self, now: Micros) -> Result<bool, CloseReason> {
        self.cluster.as_mut().map_or(Ok(()), |permit| permit.advance(now))?;
        Ok(!self.is_waiting())
    }

    /// The client's datagram rate meter, if any.
    pub(crate) fn meter(&self) -> Option<&Arc<Meter>> {
        self.client.as_ref()?.meter.as_ref()
    }

    fn counts(&self) -> bool {
        self.client.is_some()
            || self.port.is_some()
            || self.listener.is_some()
            || self.route.is_some()
            || self.cluster.is_some()
    }

    /// Releases the port's count, which covers only unrouted sessions.
    fn leave_port(&mut self) {
        if let Some(port) = self.port.take() {
            port.leave();
        }
    }

    /// Releases the per-client count.
    fn leave_client(&mut self) {
        if let Some(entry) = self.client.take() {
            let now = self.shared.clock.now();
            let keep_until = entry.meter.as_ref().map_or(Full::MIN, |meter| meter.full());
            self.shared.guards.table.leave(entry.hash, entry.slot, keep_until, now);
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.leave_port();
        for scope in self.listener.iter().chain(&self.route) {
            scope.leave();
        }
        self.leave_client();
    }
}

/// A listener's cluster-wide limits. The client's come first, so that its excess does not consume the others.
fn cluster_keys(
    settings: &GuardSettings,
    name: &ListenerName,
    route: Option<&PoolId>,
) -> impl Iterator<Item = LimitKey> {
    let cluster = &settings.cluster;
    let keys = [
        cluster.connections_per_client.map(|_| LimitKey::Client(name.clone())),
        cluster.rate_per_client.map(|_| LimitKey::ClientRate(name.clone())),
        cluster.connections.map(|_| LimitKey::Listener(name.clone())),
        cluster.connections_per_route.and(route).cloned().map(LimitKey::Route),
        cluster.rate.map(|_| LimitKey::ListenerRate(name.clone())),
    ];
    keys.into_iter().flatten()
}

/// Sums limits; `None` if any is unlimited.
fn sum<T>(limits: impl Iterator<Item = Option<T>>, add: impl Fn(T, T) -> T) -> Option<T> {
    limits.reduce(|one, other| Some(add(one?, other?))).flatten()
}

/// Counts a client's session against `allowance`. `bounds` are its listener's limits, if known.
fn track_client(
    namespace: NamespaceId,
    client_key: ListenerClient,
    bounds: Option<ClientBounds>,
    allowance: &Allowance,
    shared: &Arc<Shared>,
    now: Micros,
) -> Result<ClientEntry, CloseReason> {
    let entered = shared.guards.table.enter(namespace, client_key, allowance, now);
    let (hash, slot) = entered.map_err(|denied| match denied {
        Denied::Sessions => CloseReason::ConnectionLimit,
        Denied::Rate => CloseReason::RateLimited,
    })?;
    Ok(ClientEntry {
        bounds,
        hash,
        slot,
        meter: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_masked_to_client_prefix() {
        let prefix = ClientPrefix { v4: 24, v6: 64 };
        for (address, client) in [
            ("192.0.2.77", "192.0.2.0"),
            ("::ffff:192.0.2.77", "192.0.2.0"),
            ("2001:db8:1:2:3:4:5:6", "2001:db8:1:2::"),
        ] {
            let client: IpAddr = client.parse().expect("an address");
            assert_eq!(masked(address.parse().expect("an address"), prefix), client);
        }
        let whole = ClientPrefix { v4: 32, v6: 128 };
        for address in ["192.0.2.77", "2001:db8::1"] {
            let address: IpAddr = address.parse().expect("an address");
            assert_eq!(masked(address, whole), address);
        }
    }
}
