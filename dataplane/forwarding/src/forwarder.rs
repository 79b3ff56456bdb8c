//! The forwarder of a node.

mod handover;
mod preload;
mod proxied;
mod reporting;
mod stopping;
mod threads;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use guideway_accounting::Tracer;
use guideway_plan::Explanation;
use guideway_plan::ban::BanTable;
use guideway_plan::diagnosis::{Finding, Subject};
use guideway_plan::lease::WriterLeases;
use guideway_plan::node::{Protocol, SocketKey};
use guideway_plan::pin::{Pins, PoolNumber};
use guideway_plan::plan::{ListenerName, PlanFilter, PoolId};
use guideway_plan::session::{LocalSessionId, SessionDetail, SessionRow};
use guideway_plan::{NodeId, Plan};
use rustix::event::{EventfdFlags, eventfd};

pub use self::preload::PreloadedProgram;
use crate::connections::SharedList;
use crate::engine::{Engine, LoginPaths, ProxySources, Services, now};
use crate::kernel::{LoadError, Slots, TestRun};
use crate::problem::{HostProblem, ProbeResults};
use crate::session::{Observer, Reason};
use crate::settings::{Cluster, Config};
use crate::stream;

/// Forwards the plan's NAT and DirectReturn listeners, and gives proxied connections their second chance. It needs no privileges
/// until there is a floating address or a forwarded listener. Dropping it removes the program from the interfaces.
pub struct Forwarder {
    shared: Arc<Shared>,
    observer: Arc<dyn Observer>,
    filter: Mutex<PlanFilter>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    engine: Mutex<Engine>,
    proxy_sources: Arc<ArcSwapOption<ProxySources>>,
    connections: SharedList,
    sessions: AtomicU64,
    is_idle: AtomicBool,
    is_busy: AtomicBool,
    /// When the program's lease was last renewed, or `i64::MAX` without a program.
    renewed: AtomicI64,
    /// A copy of [`Engine::scanned_generation`], written under the engine's lock.
    scanned: AtomicU64,
    /// A copy of the engine's, which can be read while the program is being loaded.
    problems: Mutex<BTreeMap<HostProblem, Explanation>>,
    is_stopping: Mutex<bool>,
    stopped: Condvar,
    /// Becomes readable at the same time, for the thread that polls.
    stop_event: OwnedFd,
}

/// A request of the replication stream, for [`Forwarder::answer`] on a peer.
#[derive(Debug)]
pub struct Pull {
    /// The encoded request.
    pub request: Vec<u8>,
    peer: NodeId,
    asked: (u64, i64),
}

impl Pull {
    fn new(engine: &Engine, peer: NodeId) -> Option<Pull> {
        let (session, request) = engine.request(peer)?;
        let asked = (session, now());
        Some(Pull { request, peer, asked })
    }
}

impl Forwarder {
    /// Starts the threads. Nothing is loaded before the first plan.
    ///
    /// # Errors
    /// The process is out of threads.
    pub fn start(config: Config, observer: Arc<dyn Observer>) -> io::Result<Forwarder> {
        let engine = Engine::new(config);
        let shared = Arc::new(Shared {
            proxy_sources: Arc::clone(&engine.proxy_sources),
            connections: engine.inputs.connections.clone(),
            engine: Mutex::new(engine),
            sessions: AtomicU64::new(0),
            is_idle: AtomicBool::new(false),
            is_busy: AtomicBool::new(false),
            renewed: AtomicI64::new(i64::MAX),
            scanned: AtomicU64::new(u64::MAX),
            problems: Mutex::default(),
            is_stopping: Mutex::new(false),
            stopped: Condvar::new(),
            stop_event: eventfd(0, EventfdFlags::CLOEXEC)?,
        });
        let (sweeper, surveyor) = (Arc::clone(&shared), Arc::clone(&shared));
        let mut forwarder = Forwarder {
            shared,
            observer: Arc::clone(&observer),
            filter: Mutex::new(Services::filter()),
            threads: Vec::new(),
        };
        let thread = |name: &str| thread::Builder::new().name(name.to_owned());
        forwarder
            .threads
            .push(thread("forwarding").spawn(move || sweeper.run(&*observer))?);
        forwarder
            .threads
            .push(thread("forward-routes").spawn(move || surveyor.follow_routes())?);
        Ok(forwarder)
    }

    /// Whether a thread has ended, which only a panic causes.
    pub fn has_failed(&self) -> bool {
        self.threads.iter().any(JoinHandle::is_finished)
    }

    /// Makes `plan` the plan, and blocks until the kernel has it. Returns the routes that ask for forwarding and do not get it, by socket
    /// and `namespace/name`. The proxy must refuse their sessions.
    pub fn apply(&self, plan: &Plan) -> BTreeSet<(SocketKey, String)> {
        self.apply_shared(Arc::new(plan.clone()))
    }

    /// [`Forwarder::apply`] without a copy of the plan.
    pub fn apply_shared(&self, plan: Arc<Plan>) -> BTreeSet<(SocketKey, String)> {
        let kernel_only = self.shared.engine().inputs.kernel_only.clone();
        let mut filter = self.filter.lock().unwrap_or_else(PoisonError::into_inner);
        let services = Services::of(plan, &mut filter, &kernel_only);
        let mut refused: BTreeSet<_> = (services.refused.keys())
            .map(|(socket, subject)| (*socket, subject.route.clone()))
            .collect();
        let mut engine = self
            .shared
            .with_tables(|engine| engine.missing_tables(Some(&services), None));
        engine.set_services(services);
        engine.reconcile(true);
        (self.shared.scanned).fetch_min(engine.scanned_generation(), Ordering::AcqRel);
        if !engine.running.as_ref().is_some_and(|running| running.has_table()) {
            refused.extend(
                engine
                    .inputs
                    .in_kernel()
                    .map(|(service, _)| (service.names.socket, service.names.route.to_string())),
            );
        }
        refused
    }

    /// Whether the observer has been told of the pins that the affinity entries need for a generation of a plan that was applied. Does not
    /// block.
    pub fn has_scanned(&self, generation: u64) -> bool {
        self.shared.scanned.load(Ordering::Acquire) >= generation
    }

    /// The listeners in mode Auto that this node should forward now.
    pub fn auto_candidates(&self) -> BTreeSet<SocketKey> {
        self.shared.engine().auto_candidates()
    }

    /// Forwards these UDP listeners in mode Auto, and leaves the others to the proxy. Call [`Forwarder::set_proxied_flows`] first. TCP
    /// listeners follow their decision without this call.
    pub fn set_auto_nat(&self, listeners: BTreeSet<SocketKey>) {
        self.shared.engine().set_auto_nat(listeners);
    }

    /// Replaces the members and addresses. Blocks while the program is loaded, if they make it needed.
    pub fn set_cluster(&self, cluster: Cluster) {
        let mut engine = self.shared.engine();
        engine.set_cluster(cluster);
        engine.reconcile(false);
    }

    /// Replaces the peers that are to announce each BGP address. They get its second chances before they report that they have it.
    pub fn set_announcers(&self, announcers: BTreeSet<(NodeId, IpAddr)>) {
        let mut engine = self.shared.engine();
        engine.set_announcers(announcers);
        engine.reconcile(false);
    }

    /// Replaces the clients that get no new flow, and blocks until the kernel has them. Existing flows are unaffected.
    pub fn set_bans(&self, bans: Arc<BanTable>) {
        self.shared.engine().set_bans(bans);
    }

    /// Replaces the leases on single writers, and blocks until the kernel has them. `latest` is called under the forwarder's lock, so that
    /// an older table never replaces a newer one. Held SYNs are looked at only now, so call this regularly while there are any leases.
    pub fn set_writer_leases(&self, latest: impl FnOnce() -> Arc<WriterLeases>) {
        let mut engine = self.shared.engine();
        engine.set_writer_leases(latest());
    }

    /// Reports the packets that this tracer's traces select, and removes its expired traces.
    pub fn set_tracer(&self, tracer: Arc<Tracer>) {
        self.shared.engine().tracer = Some(tracer);
    }

    /// Passes the traced packets so far to the tracer, and its current traces to the kernel. Each sweep does the same.
    pub fn sync_traces(&self) {
        self.shared.engine().sync_traces();
    }

    /// Replaces the pins that new flows follow, from the next sweep on.
    pub fn set_pins(&self, pins: Arc<Pins>) {
        self.shared.engine().set_pins(pins);
    }

    /// Replaces the endpoints that get no new flow from this node while their pool has others. Blocks until the kernel has them.
    pub fn avoid(&self, endpoints: BTreeSet<(PoolId, SocketAddr)>) {
        if self.shared.engine().inputs.avoided != endpoints {
            let mut engine = self
                .shared
                .with_tables(|engine| engine.missing_tables(None, Some(&endpoints)));
            (engine.inputs.avoided, engine.is_stale) = (endpoints, true);
            engine.reconcile(false);
        }
    }

    /// Replaces the endpoints that get no new UDP flow of one client, each after its pool and that client.
    pub fn set_client_ejections(&self, ejections: BTreeSet<(PoolNumber, IpAddr, SocketAddr)>) {
        let mut engine = self.shared.engine();
        engine.is_stale |= engine.inputs.client_ejections != ejections;
        engine.inputs.client_ejections = ejections;
    }

    /// Replaces the UDP flows, by listener and client, that stay with the proxy although their listener is forwarded.
    pub fn set_proxied_flows(&self, flows: BTreeSet<(Arc<ListenerName>, SocketAddr)>) {
        let mut engine = self.shared.engine();
        engine.is_stale |= engine.inputs.proxied != flows;
        engine.inputs.proxied = flows;
    }

    /// Replaces the listeners whose ports the proxy could not bind. They get no new flows, because a service of the host may use the port.
    pub fn set_unbound(&self, sockets: BTreeSet<SocketKey>) {
        let mut engine = self.shared.engine();
        if engine.inputs.unbound != sockets {
            (engine.inputs.unbound, engine.is_stale) = (sockets, true);
        }
    }

    /// Replaces the listeners that have no socket, because a service of the host has their port on the wildcard address. From the next plan
    /// on they are forwarded even in mode Auto, and for clients on the node too.
    pub fn set_kernel_only(&self, sockets: BTreeSet<SocketKey>) {
        self.shared.engine().inputs.kernel_only = sockets;
    }

    /// The logins that show whether the database endpoints of NAT and Auto routes admit this node's source addresses.
    pub fn login_paths(&self) -> LoginPaths {
        self.shared.engine().login_paths()
    }

    /// Replaces the endpoints whose server refuses a NAT source address, with that address, and the server's message and the remedy.
    pub fn set_refusals(&self, refusals: BTreeMap<SocketAddr, (IpAddr, String)>) {
        self.shared.engine().inputs.refusals = refusals;
    }

    /// Sets the cluster's secret for SYN cookies. Until then, flooded NAT listeners drop SYNs.
    pub fn set_cookie_secret(&self, secret: [u8; 16]) {
        let mut engine = self.shared.engine();
        if engine.inputs.cookie_secret != Some(secret) {
            (engine.inputs.cookie_secret, engine.is_stale) = (Some(secret), true);
            engine.reconcile(false);
        }
    }

    /// Replaces the listeners for which any node reports a flood. This node then continues their connections that have no flow.
    pub fn set_flooded(&self, listeners: BTreeSet<ListenerName>) {
        self.shared.engine().inputs.flooded = listeners;
    }

    /// Sets whether [`HostProblem::BgpSessionsDown`] is among the host's problems.
    pub fn set_bgp_sessions_down(&self, are_down: bool) {
        self.shared.engine().inputs.are_bgp_sessions_down = are_down;
    }

    /// Sends a TCP SYN to each endpoint, and never completes the handshake. [`Forwarder::probe_results`] has the answers.
    pub fn probe_endpoints(&self, endpoints: &BTreeSet<SocketAddr>) {
        let engine = &mut *self.shared.engine();
        if let Some(running) = &mut engine.running {
            running
                .endpoint_probes
                .probe_endpoints(&mut running.program, &engine.inputs, endpoints);
        }
    }

    /// Sends a SYN or `datagram` to peers' listeners on addresses that this node has too. Returns the results of the previous call:
    /// whether each listener that could be probed has answered.
    pub fn probe_listeners(
        &self,
        listeners: &[(NodeId, SocketAddr, Protocol)],
        datagram: &[u8],
    ) -> BTreeMap<(SocketAddr, Protocol), bool> {
        let engine = &mut *self.shared.engine();
        let Some(running) = engine.running.as_mut().filter(|_| !engine.is_standing_by) else {
            return BTreeMap::new();
        };
        let results = running.listener_probes.finish();
        for listener in listeners {
            (running.listener_probes).send(&mut running.program, &engine.inputs, *listener, datagram);
        }
        results
    }

    /// The results of the probes of endpoints and peers.
    pub fn probe_results(&self) -> ProbeResults {
        let engine = self.shared.engine();
        let running = engine.running.as_ref().filter(|_| !engine.is_standing_by);
        running.map(|running| running.probe_results()).unwrap_or_default()
    }

    /// The addresses of the other nodes' interfaces, as far as they are known.
    pub fn peer_addresses(&self) -> BTreeSet<IpAddr> {
        self.shared.engine().inputs.peer_addresses()
    }

    /// The endpoints of the sessions that no peer is known to list: this node's, and those whose node has failed or lost its address.
    pub fn endpoints_in_use(&self) -> BTreeSet<SocketAddr> {
        let (mut endpoints, mut next) = (BTreeSet::new(), Some(0));
        while let Some(first) = next {
            let rows;
            (rows, next) = self.shared.engine().unclaimed_rows(first);
            endpoints.extend(rows.iter().filter_map(|row| row.endpoint));
        }
        endpoints
    }

    /// The addresses that this node no longer holds, but for which it still gets second chances.
    pub fn retained_addresses(&self) -> BTreeSet<IpAddr> {
        let engine = self.shared.engine();
        &engine.inputs.local - &engine.inputs.cluster.held
    }

    /// Ends the second chances of one of them, once it has no proxied connection left.
    pub fn release_address(&self, address: IpAddr) {
        let mut engine = self.shared.engine();
        if !engine.inputs.cluster.held.contains(&address) {
            engine.is_stale |= engine.inputs.local.remove(&address);
        }
    }

    /// Whether proxied connections keep working when their address moves to another node.
    pub fn has_second_chance(&self) -> bool {
        self.shared.engine().has_second_chance()
    }

    /// Whether the program is loaded.
    pub fn is_loaded(&self) -> bool {
        self.shared.engine().running.is_some()
    }

    /// The live peers whose flows are still arriving; `None` before the first plan and the first [`Forwarder::set_cluster`].
    pub fn awaited_peers(&self) -> Option<Vec<NodeId>> {
        self.shared.engine().awaited_peers()
    }

    /// Whether the node may take addresses: it waits for no peer's flows.
    pub fn is_ready(&self) -> bool {
        self.awaited_peers().is_some_and(|peers| peers.is_empty())
    }

    /// Whether a node that has been stopping for this long has flows that a peer is about to read.
    pub fn awaits_reader(&self, waited: Duration) -> bool {
        let waited = i64::try_from(waited.as_nanos()).unwrap_or(i64::MAX);
        self.shared.engine().awaits_reader(now() - waited)
    }

    /// Whether the node has all flows of a peer, so that it may take over that peer's addresses in a planned move.
    pub fn has_flows_of(&self, peer: NodeId) -> bool {
        self.shared.engine().has_flows_of(peer)
    }

    /// Whether the node has a flow table, without which it cannot serve a NAT source address.
    pub fn has_table(&self) -> bool {
        self.shared
            .engine()
            .running
            .as_ref()
            .is_some_and(|running| running.has_table())
    }

    /// The forwarded listeners that this node cannot serve, with the reason and remedy.
    pub fn failures(&self) -> BTreeMap<SocketKey, String> {
        self.shared.engine().failures()
    }

    /// The faults of the host, each with its effect and remedy. Does not block.
    pub fn host_problems(&self) -> BTreeMap<HostProblem, Explanation> {
        self.shared
            .problems
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// The diagnoses of forwarded routes, by listener and route.
    pub fn findings(&self) -> BTreeMap<Subject, Vec<Finding>> {
        self.shared.engine().findings()
    }

    /// For each DirectReturn route, an endpoint that has never answered at the listener's address. This is known two seconds before
    /// it is among the [`Forwarder::findings`].
    pub fn unconfigured_endpoints(&self) -> BTreeMap<Subject, Finding> {
        self.shared.engine().unconfigured_endpoints()
    }

    /// Whether a peer's message is a request of the replication stream.
    pub fn is_request(message: &[u8]) -> bool {
        stream::is_request(message)
    }

    /// The next request to a peer; `None` while the program is not loaded. One request to a peer may be under way at a time.
    pub fn pull(&self, peer: NodeId) -> Option<Pull> {
        Pull::new(&self.shared.engine(), peer)
    }

    /// [`Forwarder::pull`] for async tasks: also `None` if it would block.
    pub fn try_pull(&self, peer: NodeId) -> Option<Pull> {
        Pull::new(&*self.shared.engine.try_lock().ok()?, peer)
    }

    /// Whether a peer's request asks for no flow or connection that it lacks; `false` if finding out would block.
    pub fn is_up_to_date(&self, request: &[u8]) -> bool {
        (self.shared.engine.try_lock()).is_ok_and(|engine| engine.is_up_to_date(request))
    }

    /// Whether a response would tell a peer that [is up to date](Forwarder::is_up_to_date) nothing new until
    /// [`Observer::on_activity`]. Does not block.
    pub fn is_idle(&self) -> bool {
        self.shared.is_idle.load(Ordering::Acquire)
    }

    /// The response to a peer's request; `None` if that is malformed.
    pub fn answer(&self, request: &[u8]) -> Option<Vec<u8>> {
        self.shared.engine().answer(request)
    }

    /// [`Forwarder::answer`] for async tasks: also `None` if it would block, or has flows to read.
    pub fn try_answer(&self, request: &[u8]) -> Option<Vec<u8>> {
        let mut engine = self.shared.engine.try_lock().ok()?;
        engine.is_up_to_date(request).then(|| engine.answer(request))?
    }

    /// Applies the response to a pull, or notes that there was none. Returns whether to pull again at once.
    pub fn receive(&self, pull: &Pull, response: Option<&[u8]>) -> bool {
        self.shared.engine().receive(pull.peer, pull.asked, response)
    }

    /// The sessions that this node carries, as of the last sweep. Does not block.
    pub fn session_count(&self) -> u64 {
        self.shared.sessions.load(Ordering::Relaxed)
    }

    /// Shows every session that this node carries to `visit`, in no order.
    pub fn visit_sessions(&self, mut visit: impl FnMut(SessionRow)) {
        self.visit_timed_sessions(|row, _| visit(row));
    }

    /// Like [`Forwarder::visit_sessions`], with the time of `CLOCK_MONOTONIC` to which each row's age refers.
    pub fn visit_timed_sessions(&self, mut visit: impl FnMut(SessionRow, Duration)) {
        let mut next = Some(0);
        while let Some(first) = next {
            let (engine, now) = (self.shared.engine(), now());
            let rows;
            (rows, next) = engine.rows(first, now);
            drop(engine);
            rows.into_iter()
                .for_each(|row| visit(row, Duration::from_nanos(now.cast_unsigned())));
        }
    }

    /// One session; `None` if it has ended, or another node carries it now.
    pub fn session(&self, id: LocalSessionId) -> Option<SessionDetail> {
        self.shared.engine().detail(id)
    }

    /// Closes a session on all nodes, and resets both sides of a connection. Returns whether it was alive. Right after a takeover, that
    /// waits for the peers, and only the listing changes at once.
    pub fn close_session(&self, id: LocalSessionId, reason: Reason) -> bool {
        self.shared.engine().close(id, reason)
    }

    /// Closes a connection with a FIN toward its client if it is still idle, and returns whether it did or is about to. No request
    /// reaches the endpoint between the decision and the close.
    pub fn close_idle_session(&self, session: &guideway_accounting::IdleSession, reason: Reason) -> bool {
        self.shared.engine().close_idle(session, reason)
    }

    /// For an in-place upgrade: what [`Forwarder::take_over`] needs in the next process, with a descriptor of the flow table.
    ///
    /// # Errors
    /// The process is out of file descriptors.
    pub fn export(&self) -> io::Result<(Vec<u8>, Option<OwnedFd>)> {
        let engine = self.shared.engine();
        let running = engine.running.as_ref().filter(|running| running.has_table());
        let table = running.map(|running| running.program.kernel.slots.as_fd().try_clone_to_owned());
        Ok((engine.inputs.export(), table.transpose()?))
    }

    /// Prepares to continue the work of another process, and stands by. Call it before the first plan.
    ///
    /// # Errors
    /// That process has another version of the flow table.
    pub fn take_over(&self, state: &[u8], table: Option<OwnedFd>) -> io::Result<()> {
        let mut engine = self.shared.engine();
        (engine.is_standing_by, engine.inherited) = (true, table.map(Slots::map).transpose()?);
        (engine.inputs.import(state))
            .ok_or_else(|| io::Error::other("the old process has another version of kernel forwarding"))
    }

    /// For an in-place upgrade: what [`Forwarder::import_keys`] needs in the next process.
    pub fn export_keys(&self) -> Vec<u8> {
        self.shared.engine().export_keys()
    }

    /// Continues with the record key of another process, and with the keys of the peers that it could not reach. Call it after
    /// [`Forwarder::take_over`]. Keys in an unknown format are ignored; the replication stream then distributes new ones.
    pub fn import_keys(&self, keys: &[u8]) {
        self.shared.engine().import_keys(keys);
    }

    /// Leaves the interfaces to another process: this one attaches nothing and ends no flow until [`Forwarder::activate`], and removes
    /// nothing when it stops.
    pub fn stand_by(&self) {
        self.shared.engine().is_standing_by = true;
    }

    /// Unloads the program for good, and removes it from the interfaces unless the forwarder stands by.
    pub fn stop(&self) {
        self.shared.engine().stop();
    }

    /// Ends [`Forwarder::stand_by`], and replaces the other process's program without losing a flow.
    pub fn activate(&self) {
        let mut engine = self.shared.engine();
        engine.reconcile(false);
        engine.activate();
    }

    /// Runs the ingress program on one Ethernet frame with `BPF_PROG_TEST_RUN`, for tests and benchmarks. It changes the flow table and
    /// sends replication records as a real packet would, but the frame itself is returned instead of being sent.
    ///
    /// # Errors
    /// The program is not loaded, or the kernel refuses the frame.
    pub fn test_run(&self, frame: &[u8]) -> Result<TestRun, LoadError> {
        let mut engine = self.shared.engine();
        let running = engine.running.as_mut().ok_or(LoadError::Missing("loaded program"))?;
        running.program.kernel.run("forward", frame)
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        *self.shared.is_stopping.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.shared.stopped.notify_all();
        self.shared.engine().loaded.notify_all();
        let _waits_for_timeout = rustix::io::write(&self.shared.stop_event, &1_u64.to_ne_bytes()).is_err();
        for thread in self.threads.drain(..) {
            // The panic hook has already reported it.
            let _panicked = thread.join().is_err();
        }
        self.stop();
    }
}

impl Shared {
    /// After a panic the node ends, and until then flows are better forwarded than not.
    fn engine(&self) -> MutexGuard<'_, Engine> {
        self.engine.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
