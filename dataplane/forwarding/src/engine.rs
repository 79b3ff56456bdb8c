//! The forwarder's state: what the node has told it, and the program that it runs accordingly.

mod addresses;
mod affinity;
mod auto;
mod bypass;
mod custody;
mod endpoint_probes;
mod events;
mod findings;
mod firewall;
mod floods;
mod flow_table;
mod guests;
mod idle;
mod keys;
mod leases;
mod listener_probes;
mod listener_sources;
mod listeners;
mod liveness;
mod local_endpoints;
mod namespace_shares;
mod peer_clock;
mod peer_probes;
mod peers;
mod probes;
mod problems;
mod program;
mod proxy_sources;
mod refusals;
mod routes;
mod running;
mod second_chance;
mod services;
mod source_choice;
mod stream_source;
mod syn_samples;
mod table_store;
mod tickles;
mod traces;
mod transfers;
mod transparent;
mod upgrade_sections;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Condvar};

use arc_swap::ArcSwapOption;
use guideway_accounting::Tracer;
use guideway_plan::Explanation;
use guideway_plan::NodeId;
use guideway_plan::ban::BanTable;
use guideway_plan::lease::WriterLeases;
use guideway_plan::node::SocketKey;
use guideway_plan::pin::{Pins, PoolNumber};
use guideway_plan::plan::ListenerName;
use rustix::time::{ClockId, clock_gettime};

use self::auto::AutoModes;
use self::endpoint_probes::EndpointProbes;
use self::firewall::Firewall;
use self::floods::Floods;
use self::flow_table::{FlowTable, Pass, import_new};
pub(crate) use self::flow_table::{Handovers, Readmit, Sweep};
use self::keys::RecordKey;
pub(crate) use self::keys::exporter_has_program;
use self::peer_probes::PeerProbes;
use self::peers::Peer;
use self::program::Program;
pub(crate) use self::proxy_sources::ProxySources;
pub use self::refusals::LoginPaths;
pub(crate) use self::routes::Routes;
use self::running::Running;
use self::second_chance::Announcers;
pub(crate) use self::services::{AutoKey, Services};
pub(crate) use self::table_store::{Avoided, Batch};
use self::tickles::Tickles;
use crate::connections::SharedList;
use crate::kernel::{Attachments, Kernel, LoadError, Slots};
use crate::lifecycle::Receipts;
use crate::lifetime::SECOND;
use crate::metrics::Metrics;
use crate::problem::HostProblem;
use crate::session::MoveCounts;
use crate::settings::{Cluster, Config};

/// The desired state, from the node and its peers.
pub(crate) struct Inputs {
    pub(crate) config: Config,
    pub(crate) cluster: Cluster,
    /// Whether the node has set `cluster`.
    has_cluster: bool,
    /// `None` before the first plan.
    pub(crate) services: Option<Services>,
    pub(crate) pins: Arc<Pins>,
    pub(crate) bans: Arc<BanTable>,
    writer_leases: Arc<WriterLeases>,
    pub(crate) avoided: Avoided,
    /// The endpoints that single clients avoid, each after its pool and that client.
    pub(crate) client_ejections: BTreeSet<(PoolNumber, IpAddr, SocketAddr)>,
    /// UDP flows that stay with the proxy, by listener and client.
    pub(crate) proxied: BTreeSet<(Arc<ListenerName>, SocketAddr)>,
    /// The addresses that this node holds, or has held and may have proxied connections on.
    pub(crate) local: BTreeSet<IpAddr>,
    announcers: Announcers,
    /// Listeners whose ports the proxy could not bind. They get no new flows.
    pub(crate) unbound: BTreeSet<SocketKey>,
    /// Listeners that leave their port's socket to a service of the host, and so have no proxy.
    pub(crate) kernel_only: BTreeSet<SocketKey>,
    /// The endpoints whose server refuses a NAT source address, with that address and the server's message.
    pub(crate) refusals: BTreeMap<SocketAddr, (IpAddr, String)>,
    /// From which the keys of SYN cookies are derived; `None` until the node has set it.
    pub(crate) cookie_secret: Option<[u8; 16]>,
    /// The listeners for which any node reports a flood.
    pub(crate) flooded: BTreeSet<ListenerName>,
    pub(crate) are_bgp_sessions_down: bool,
    /// Whether the cluster has source addresses for IPv6, and for IPv4.
    has_source_pool: [bool; 2],
    /// Counts a session that the proxy of another node or process has admitted.
    pub(crate) readmit: Option<Readmit>,
    auto: AutoModes,
    firewall: Firewall,
    pub(crate) connections: SharedList,
    tickles: Tickles,
    /// The port of each peer's transport.
    pub(crate) peer_ports: BTreeMap<NodeId, u16>,
    peers: BTreeMap<NodeId, Peer>,
    receipts: Receipts,
    /// When each floating address last changed its holders.
    moved: BTreeMap<IpAddr, i64>,
    /// When the peers' timeouts were last checked.
    connections_updated: i64,
}

pub(crate) struct Engine {
    pub(crate) inputs: Inputs,
    pub(crate) running: Option<Running>,
    /// Wakes the threads that wait with the engine's lock for `running`.
    pub(crate) loaded: Arc<Condvar>,
    /// Why the program is not running although it is needed.
    pub(crate) error: Option<String>,
    /// Whether the maps must be written again.
    pub(crate) is_stale: bool,
    /// While another process serves, the program is loaded but not attached.
    pub(crate) is_standing_by: bool,
    /// The flow table of the previous process.
    pub(crate) inherited: Option<Slots>,
    /// The program that an in-place upgrade has loaded ahead of the first plan.
    pub(crate) preloaded: Option<Kernel>,
    /// The record key of the previous process, until the program is loaded.
    inherited_key: Option<RecordKey>,
    /// The floating addresses that have left the node since the last tick.
    pub(crate) lost_addresses: BTreeSet<IpAddr>,
    /// As of the last tick.
    pub(crate) problems: BTreeMap<HostProblem, Explanation>,
    /// Read by the proxy's workers without the lock.
    pub(crate) proxy_sources: Arc<ArcSwapOption<ProxySources>>,
    pub(crate) tracer: Option<Arc<Tracer>>,
    last_change: idle::LastChange,
    /// When a node that stops last published a flow for that reason.
    retired: Option<i64>,
    /// When new results of probes may next change the routes in mode Auto.
    next_decisions: i64,
    findings_cache: findings::FindingsCache,
    metrics: Metrics,
}

/// Nanoseconds on the clock that the program reads.
pub(crate) fn now() -> i64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec * SECOND + time.tv_nsec
}

fn random<T: bytemuck::Pod>() -> T {
    let mut value = T::zeroed();
    // Requests of up to 256 bytes are neither interrupted nor cut short.
    rustix::rand::getrandom(
        bytemuck::bytes_of_mut(&mut value),
        rustix::rand::GetRandomFlags::empty(),
    )
    .expect("the kernel has random numbers");
    value
}

/// A node's number in a flow. Members are numbered from 1, one after another.
fn number(node: NodeId) -> u32 {
    u32::try_from(node.0).unwrap_or(u32::MAX)
}

impl Engine {
    pub(crate) fn new(config: Config) -> Engine {
        Engine {
            inputs: Inputs {
                config,
                cluster: Cluster::default(),
                has_cluster: false,
                services: None,
                pins: Arc::default(),
                bans: Arc::default(),
                writer_leases: Arc::default(),
                avoided: BTreeSet::new(),
                client_ejections: BTreeSet::new(),
                proxied: BTreeSet::new(),
                local: BTreeSet::new(),
                announcers: Announcers::default(),
                unbound: BTreeSet::new(),
                kernel_only: BTreeSet::new(),
                refusals: BTreeMap::new(),
                cookie_secret: None,
                flooded: BTreeSet::new(),
                are_bgp_sessions_down: false,
                has_source_pool: [false; 2],
                readmit: None,
                auto: AutoModes::default(),
                firewall: Firewall::default(),
                connections: SharedList::new(random()),
                tickles: Tickles::default(),
                peer_ports: BTreeMap::new(),
                peers: BTreeMap::new(),
                receipts: Receipts::default(),
                moved: BTreeMap::new(),
                connections_updated: now(),
            },
            running: None,
            loaded: Arc::default(),
            error: None,
            is_stale: false,
            is_standing_by: false,
            inherited: None,
            preloaded: None,
            inherited_key: None,
            lost_addresses: BTreeSet::new(),
            problems: BTreeMap::new(),
            proxy_sources: Arc::default(),
            tracer: None,
            last_change: idle::LastChange::default(),
            retired: None,
            next_decisions: 0,
            findings_cache: findings::FindingsCache::default(),
            metrics: Metrics::register(),
        }
    }

    pub(crate) fn set_cluster(&mut self, cluster: Cluster) {
        let inputs = &mut self.inputs;
        let had_cluster = std::mem::replace(&mut inputs.has_cluster, true);
        if inputs.cluster == cluster {
            return;
        }
        // A removed member knows the key.
        if (inputs.cluster.peers.keys().chain(inputs.peers.keys())).any(|node| !cluster.peers.contains_key(node)) {
            self.inherited_key = None;
            if let Some(running) = &mut self.running {
                running.program.record_key = random();
            }
        }
        inputs.peers.retain(|node, _| cluster.peers.contains_key(node));
        inputs.local.retain(|address| cluster.addresses.contains_key(address));
        inputs.local.extend(&cluster.held);
        inputs.connections.lock().floating = cluster.addresses.keys().copied().collect();
        let moved = &inputs.cluster.held ^ &cluster.held;
        inputs.note_moves(moved.iter().copied().filter(|_| had_cluster), now());
        inputs
            .moved
            .retain(|address, _| cluster.addresses.contains_key(address));
        (inputs.receipts).retain(|peer| cluster.peers.contains_key(&NodeId(peer.into())));
        inputs.tickles.forget_resets(&moved);
        if let Some(running) = self.running.as_mut().filter(|_| !moved.is_empty()) {
            running.flows.takeovers.restart(&moved, now());
            running.flows.addresses_changed = now();
        }
        self.lost_addresses.extend(moved);
        self.lost_addresses.retain(|address| !cluster.held.contains(address));
        let sources = cluster.addresses.iter().filter(|(_, floating)| floating.home.is_some());
        inputs.has_source_pool =
            [false, true].map(|is_ipv4| sources.clone().any(|(source, _)| source.is_ipv4() == is_ipv4));
        inputs.cluster = cluster;
        self.is_stale = true;
    }

    pub(crate) fn move_counts(&self, address: IpAddr) -> MoveCounts {
        let running = self.running.as_ref();
        let (resumed, unconfirmed) = running.map_or((0, 0), |running| running.flows.takeovers.counts(address));
        MoveCounts {
            resumed,
            unconfirmed,
            reset: self.inputs.tickles.resets(address),
        }
    }

    pub(crate) fn set_pins(&mut self, pins: Arc<Pins>) {
        self.inputs.pins = pins;
    }

    pub(crate) fn set_bans(&mut self, bans: Arc<BanTable>) {
        self.inputs.bans = bans;
        if let Some(running) = self.running.as_mut().filter(|running| running.program.has_table()) {
            // The next tick tries again, and reports the error.
            self.is_stale |= running.program.program_bans(&self.inputs).is_err();
        }
    }

    /// The slots that the program needs; none if it is not needed.
    fn wanted_slots(&self) -> Option<u32> {
        let inputs = &self.inputs;
        let needs_table = inputs.services.as_ref()?.forwardable().next().is_some()
            || inputs.cluster.addresses.values().any(|address| address.home.is_some())
            || inputs.peers.values().any(|peer| peer.status.has_flows)
            || self.inherited.is_some();
        match needs_table {
            true => Some(inputs.config.max_flows),
            false => {
                (!inputs.cluster.addresses.is_empty() || inputs.transparent_routes().next().is_some()).then_some(1)
            }
        }
    }

    fn needs_load(&self) -> bool {
        self.wanted_slots() > self.running.as_ref().map(|running| running.program.kernel.slots.len())
    }

    /// Loads the program if that is needed, and writes its maps. After a failure to load, only `may_retry` tries again.
    pub(crate) fn reconcile(&mut self, may_retry: bool) {
        if self.is_stale {
            self.inputs.update_firewall();
        }
        if let Some(slots) = self
            .wanted_slots()
            .filter(|_| self.needs_load() && (may_retry || self.error.is_none()))
        {
            let error = self.load(slots).err();
            if let (Some(LoadError::Prerequisite(missing)), None) = (&error, &self.error) {
                tracing::warn!(
                    "{missing}; no route is forwarded in the kernel, and moving an address resets its proxied connections"
                );
            }
            self.error = error.map(|error| error.to_string());
        }
        let Some(running) = self.running.as_mut().filter(|_| self.is_stale) else {
            return;
        };
        running.program.choose_sources(&self.inputs);
        self.update_auto();
        self.inputs.update_tickles();
        let Some(running) = &mut self.running else { return };
        running.flows.request_full_sweep();
        let result = running.program(&self.inputs).map_err(LoadError::from);
        let result = result.and_then(|()| {
            if self.is_standing_by {
                Ok(())
            } else {
                running.attach(&self.inputs)
            }
        });
        self.is_stale = false;
        self.proxy_sources.store(
            running
                .flows
                .handovers
                .proxy_sources(&running.program, &self.inputs)
                .map(Arc::new),
        );
        running.program.has_failed |= result.is_err();
        running.update_error = result.err().map(|error| error.to_string());
        running.endpoint_probes.expect_changes();
        if !self.is_standing_by {
            (running.endpoint_probes).probe_from_sources(&mut running.program, &self.inputs);
        }
    }

    fn load(&mut self, slots: u32) -> Result<(), LoadError> {
        let preloaded = self.preloaded.take().filter(|kernel| kernel.slots.len() == slots);
        let mut running = Running::new(preloaded.map_or_else(|| Kernel::load(slots), Ok)?)?;
        if self.running.is_some() {
            self.inputs.peers.values_mut().for_each(Peer::start_over);
        }
        self.inputs.firewall.restart_counts();
        if let Some(key) = self.inherited_key.take() {
            running.program.inherit_keys(&self.inputs, key)?;
        }
        running.program.choose_sources(&self.inputs);
        running.program(&self.inputs)?;
        if let Some(inherited) = &self.inherited {
            running.flows.stream.readers.was_copied = true;
            self.inputs.receipts.is_inherited = true;
            (running.import).import_all(
                &mut running.flows,
                &mut Pass::new(&mut running.program, &self.inputs),
                inherited,
            );
        }
        if !self.is_standing_by {
            running.attach(&self.inputs)?;
        }
        tracing::info!(max_flows = (slots > 1).then_some(slots), "loaded the BPF program");
        self.proxy_sources.store(
            running
                .flows
                .handovers
                .proxy_sources(&running.program, &self.inputs)
                .map(Arc::new),
        );
        (self.running, self.is_stale) = (Some(running), true);
        self.loaded.notify_all();
        Ok(())
    }

    /// Attaches in place of another process's program.
    pub(crate) fn activate(&mut self) {
        (self.is_standing_by, self.preloaded) = (false, None);
        self.inputs.peers.values_mut().for_each(Peer::resume);
        let inherited = self.inherited.take();
        let Some(running) = &mut self.running else { return };
        running.attachments = Attachments::default();
        // The other program creates flows until the moment that it is replaced.
        let began = now();
        if let Some(table) = &inherited {
            let mut pass = Pass::new(&mut running.program, &self.inputs);
            import_new(&mut running.flows, &mut pass, table, running.import.imported);
        }
        // The lease dates from before the lock was taken.
        self.is_stale = running.renew(&self.inputs).is_err() | running.attach(&self.inputs).is_err();
        if let Some(table) = inherited {
            let mut pass = Pass::new(&mut running.program, &self.inputs);
            import_new(&mut running.flows, &mut pass, &table, began);
            running.import.begin_catch_up(&mut running.flows, &mut pass, table);
        }
        running.flows.handovers.resume();
    }

    /// Periodic work: leases, probes and peer timeouts.
    pub(crate) fn tick(&mut self) {
        self.is_stale |= !self.is_standing_by && self.inputs.update_connections(now());
        if let Some(running) = self.running.as_mut().filter(|_| !self.is_standing_by) {
            self.is_stale |= running.peer_probes.probe_peers(&mut running.program, &self.inputs);
            self.is_stale |= self.inputs.update_liveness(&mut running.program) | self.inputs.update_tickles();
            self.is_stale |= self.inputs.firewall.check(&running.program.kernel);
        }
        self.reconcile(false);
        self.update_connection_list();
        self.update_problems();
        self.sync_traces();
        let Some(running) = &mut self.running else { return };
        running.program.has_failed |= running.renew(&self.inputs).is_err();
        if self.inputs.peers.values().any(|peer| !peer.is_connected) {
            running.flows.stream.log.keep_for_absent_peer(now());
        }
        running.flows.expire(now());
        if !self.is_standing_by {
            running.flows.close_quic_flows(&mut running.program, &self.inputs);
            running.flows.follow_idle_closes(&mut running.program);
            (running.flows).run_timers(&mut Pass::new(&mut running.program, &self.inputs));
            running.probes.probe(&mut running.program, &self.inputs);
            running
                .endpoint_probes
                .probe_from_sources(&mut running.program, &self.inputs);
            running
                .return_paths
                .probe_return_paths(&mut running.program, &self.inputs);
            running.flows.lost_endpoints = running
                .endpoint_probes
                .lost()
                .chain(running.return_paths.lost())
                .collect();
            self.metrics.order_repairs.increment(running.bypass.probe_interfaces(
                &mut running.program,
                &mut running.attachments,
                &self.inputs,
            ));
        }
        self.follow_probes();
    }

    fn update_connection_list(&self) {
        let mut list = self.inputs.connections.lock();
        list.trim(now());
        let replicas = self.inputs.peers.values().map(|peer| peer.connections.open.len());
        let counts = [list.len(), replicas.sum(), self.inputs.tickles.len()];
        (self.metrics.connections.iter().zip(counts)).for_each(|(gauge, count)| gauge.set(count as f64));
    }

    /// Takes the result of a survey, and restores the filters, rules and routes that something else has removed.
    pub(crate) fn repair_host(&mut self, found: Option<Routes>) {
        let Some(running) = &mut self.running else { return };
        self.is_stale |=
            found.is_some_and(|found| running.program.routes.update(found)) | running.program.take_failure();
        self.reconcile(false);
        let Some(running) = self.running.as_mut().filter(|_| !self.is_standing_by) else {
            return;
        };
        let netlink = &running.program.routes.netlink;
        let routing = running.program.local_delivery.restore(netlink) + running.return_paths.delivery.restore(netlink);
        let filters = running
            .attachments
            .restore(&mut running.program.kernel, netlink)
            .unwrap_or_else(|error| {
                (running.update_error, running.program.has_failed) = (Some(error.to_string()), true);
                0
            });
        self.metrics.routing_repairs.increment(routing);
        self.metrics.filter_repairs.increment(filters);
        if routing + filters > 0 {
            tracing::warn!(
                filters,
                routing,
                "restored tc filters or policy routing that another program removed"
            );
        }
    }

    /// Removes the program from the machine, unless another process has taken over.
    pub(crate) fn stop(&mut self) {
        (self.inputs.services, self.inputs.readmit) = (None, None);
        self.proxy_sources.store(None);
        if let Some(running) = self.running.take().filter(|_| !self.is_standing_by) {
            running.attachments.detach_tcx();
            if let Err(error) = crate::restore_host() {
                tracing::warn!(%error, "failed to remove the tc filters and routing rules");
            }
        }
        self.inputs.firewall = Firewall::default();
    }
}
