//! The parts of a running forwarder, and the steps that involve several of them.

use std::collections::BTreeSet;
use std::net::IpAddr;

use aya::maps::MapError;
use guideway_plan::node::Protocol;
use guideway_plan::plan::ClusterGuard;

use super::addresses::Addresses;
use super::auto::WaitingSyns;
use super::bypass::BypassProbes;
use super::endpoint_probes::EndpointProbes;
use super::findings::Shortages;
use super::flow_table::{FlowTable, Import};
use super::leases::HeldSyns;
use super::listener_probes::ListenerProbes;
use super::listeners::{Listeners, has_cluster_scope};
use super::probes::Probes;
use super::syn_samples::SynSamples;
use super::table_store::TableStore;
use super::traces::Traces;
use super::transparent::ReturnPaths;
use super::{Inputs, PeerProbes, Program, Routes, now, number};
use crate::abi::{self, FIRST_PORT, PortSpan, config_flag};
use crate::kernel::{Attachments, Kernel, LoadError, MAX_OWN_ADDRESSES};
use crate::lifetime::SECOND;
use crate::problem::ProbeResults;

/// How long the program may allocate ports without hearing from this process; as long as an address's lease.
const LEASE: i64 = 2 * SECOND;

/// Each try costs the client a SYN retransmission, and clients give up after about six.
const MAX_TRIES: u8 = 5;

/// Each part owns the state of one job, and borrows the [`Program`] to do it.
pub(crate) struct Running {
    pub(crate) program: Program,
    pub(crate) flows: FlowTable,
    pub(super) import: Import,
    listeners: Listeners,
    pub(super) tables: TableStore,
    addresses: Addresses,
    pub(super) attachments: Attachments,
    pub(super) bypass: BypassProbes,
    pub(super) probes: Probes,
    pub(super) peer_probes: PeerProbes,
    pub(crate) endpoint_probes: EndpointProbes,
    pub(crate) listener_probes: ListenerProbes,
    pub(super) return_paths: ReturnPaths,
    pub(super) shortages: Shortages,
    pub(super) traces: Traces,
    pub(super) held_syns: HeldSyns,
    pub(super) waiting_syns: WaitingSyns,
    pub(super) syn_samples: SynSamples,
    /// Why the maps or filters could not be updated.
    pub(super) update_error: Option<String>,
    has_cluster_limits: bool,
}

impl Running {
    pub(super) fn new(kernel: Kernel) -> Result<Running, LoadError> {
        let slots = kernel.slots.len();
        Ok(Running {
            program: Program::new(kernel)?,
            flows: FlowTable::new(slots),
            import: Import::default(),
            listeners: Listeners::default(),
            tables: TableStore::default(),
            addresses: Addresses::default(),
            attachments: Attachments::default(),
            bypass: BypassProbes::default(),
            probes: Probes::default(),
            peer_probes: PeerProbes::default(),
            endpoint_probes: EndpointProbes::default(),
            listener_probes: ListenerProbes::default(),
            return_paths: ReturnPaths::default(),
            shortages: Shortages::default(),
            traces: Traces::default(),
            held_syns: HeldSyns::default(),
            waiting_syns: WaitingSyns::default(),
            syn_samples: SynSamples::default(),
            update_error: None,
            has_cluster_limits: false,
        })
    }

    pub(crate) fn has_table(&self) -> bool {
        self.program.has_table()
    }

    pub(crate) fn probe_results(&self) -> ProbeResults {
        ProbeResults {
            answered: Some(self.endpoint_probes.answered().collect()),
            blocked: self.endpoint_probes.blocked().map(|(endpoint, _)| endpoint).collect(),
            isolated: self.peer_probes.isolated().map(|(address, _)| address).collect(),
        }
    }

    pub(super) fn attach(&mut self, inputs: &Inputs) -> Result<(), LoadError> {
        self.return_paths.deliver_transparently(&mut self.program.routes);
        let Routes { netlink, host, .. } = &self.program.routes;
        self.program.local_delivery.set_addresses(netlink, inputs.local.clone());
        self.attachments.update(&mut self.program.kernel, netlink, host)?;
        let mut used = self.program.routes.used_interfaces().into_keys();
        used.try_for_each(|index| self.attachments.mark_used(&mut self.program.kernel, netlink, index))?;
        let mut handed_over = inputs.handed_over();
        let has_tcp = handed_over.any(|(service, _)| service.names.socket.protocol == Protocol::Tcp);
        self.attachments
            .set_egress(&mut self.program.kernel, &self.program.routes.netlink, has_tcp);
        Ok(())
    }

    pub(super) fn program(&mut self, inputs: &Inputs) -> Result<(), MapError> {
        let mtus = self.program.routes.host.interfaces.iter();
        self.program
            .kernel
            .mtus
            .replace(mtus.map(|(index, interface)| (*index, interface.mtu)).collect())?;
        let own = self.program.routes.host.addresses.iter().take(MAX_OWN_ADDRESSES);
        (self.program.kernel.own_addresses).replace(own.map(|own| (abi::address(*own), 1)).collect())?;
        self.program.kernel.routes.replace(&self.program.routes.host.routes)?;
        self.program.program_peers(&self.peer_probes, inputs)?;
        let guests = self.program.routes.guest_interfaces(inputs).into_iter();
        (self.program.kernel.guest_interfaces).replace(guests.map(|index| (index, 1)).collect())?;
        let ranked = self.peer_probes.ranked_peers(&mut self.program.routes, inputs);
        self.program.kernel.ranked_peers.replace(ranked)?;
        self.program.program_sources()?;
        self.flows.handovers.is_used |= inputs.forwardable().any(|(service, _)| service.starts_in_proxy);
        self.has_cluster_limits = inputs.forwarded().any(|(service, pool)| {
            service.settings.guard.cluster != ClusterGuard::default() || has_cluster_scope(pool)
        });
        self.return_paths
            .program_return_paths(&mut self.program, &self.peer_probes, inputs)?;
        self.renew(inputs)?;
        if self.program.has_table() {
            self.tables.update(&mut self.program, inputs)?;
            self.listeners
                .program_listeners(&mut self.program, (&self.tables, &mut self.flows.floods), inputs)?;
            self.tables.retire_unused(inputs);
            self.program_leases(inputs)?;
        }
        if self
            .addresses
            .program_addresses(&mut self.program, &self.peer_probes, inputs)?
        {
            self.renew(inputs)?;
        }
        Ok(())
    }

    /// Writes the settings with a new lease, and the pins that have changed.
    pub(super) fn renew(&mut self, inputs: &Inputs) -> Result<(), MapError> {
        let cookie_flags = self.flows.floods.program_cookie_keys(&mut self.program, inputs)?;
        let mtus = self
            .program
            .routes
            .host
            .interfaces
            .values()
            .map(|interface| interface.mtu);
        let (home_ports, borrowed_ports) = affinity_ports(inputs);
        let config = abi::Config {
            index_key: self.program.index_key,
            lease_until: now() + LEASE,
            seed: inputs
                .services
                .as_ref()
                .map(|services| services.seed)
                .unwrap_or_default(),
            record_key: self.program.record_key,
            own: inputs.cluster.own_address.map(abi::address).unwrap_or_default(),
            node: number(inputs.config.node),
            peers: self.program.peers,
            max_half_open: self.program.max_half_open(),
            min_mtu: mtus.min().unwrap_or(u32::MAX),
            port: inputs.config.port.to_be_bytes(),
            max_tries: inputs.config.max_tries.min(MAX_TRIES).into(),
            flags: u32::from(!self.program.kernel.routes.is_empty()) * config_flag::HAS_ROUTES
                + u32::from(inputs.shares_sources()) * config_flag::SHARES_SOURCES
                + u32::from(self.flows.handovers.is_used) * config_flag::HAS_HANDOVERS
                + u32::from(!self.return_paths.is_empty()) * config_flag::HAS_RETURN_PATHS
                + u32::from(self.has_cluster_limits) * config_flag::HAS_CLUSTER_LIMITS
                + cookie_flags,
            default_ifindex: self.program.kernel.routes.default_interfaces(),
            first_turn: (self.flows.stream.session >> 32) as u32,
            rank: inputs.rank().0,
            home_ports,
            borrowed_ports,
            trace_until: self.traces.until,
            address_filter: self.program.address_filter(),
        };
        self.program.kernel.config.set(0, &config, 0)?;
        self.listeners.update_pins(&mut self.program, inputs);
        Ok(())
    }

    /// Drops the cached routes that neither the plan, a peer nor a flow needs.
    pub(super) fn forget_routes(&mut self, inputs: &Inputs, mut wanted: BTreeSet<IpAddr>, was_full: bool) {
        for (service, pool) in inputs.forwardable() {
            wanted.insert(service.address);
            wanted.extend(super::listeners::endpoints(service, pool).map(|(_, endpoint)| endpoint.ip()));
        }
        wanted.extend(inputs.cluster.addresses.keys());
        wanted.extend(self.return_paths.hosts());
        wanted.extend(inputs.cluster.peers.values().filter_map(|member| member.address));
        wanted.extend(inputs.peers.values().flat_map(|peer| &peer.status.addresses));
        // The plan may have changed during the sweep, after flows to an endpoint that it no longer has.
        if !was_full && !self.flows.is_full_sweep_due() {
            self.program.routes.retain(|address| wanted.contains(&address));
            self.program.has_failed |= self.program.program_hops().is_err();
        }
    }
}

/// A client with affinity keeps its source address on every node, so the nodes divide the ports: the home has the lower half, and each
/// member a share of the upper. Returns this node's ports on its own addresses, and on the others.
fn affinity_ports(inputs: &Inputs) -> (PortSpan, PortSpan) {
    let span = |first, count| PortSpan { first, count };
    let (all, peers) = (65_536 - FIRST_PORT, &inputs.cluster.peers);
    if peers.is_empty() {
        return (span(FIRST_PORT, all), span(FIRST_PORT, all));
    }
    let (rank, members) = inputs.rank();
    let (half, share) = (all / 2, all / 2 / members);
    (span(FIRST_PORT, half), span(FIRST_PORT + half + rank * share, share))
}
