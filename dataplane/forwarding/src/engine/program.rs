//! The loaded program, with what every part of the engine needs to write its maps and to send packets.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::net::SocketAddr;
use std::sync::Arc;

use aya::maps::MapError;
use etherparse::TcpOptionElement;
use guideway_plan::plan::ListenerName;
use siphasher::sip::SipHasher24;

use super::source_choice::SourceChoice;
use super::{Inputs, Routes, random};
use crate::abi::{self, Flow, Operation, cookie};
use crate::host::{LocalDelivery, Path};
use crate::kernel::{Kernel, LoadError, MAX_HOPS};
use crate::packets;

pub(crate) struct Program {
    pub(crate) kernel: Kernel,
    pub(crate) routes: Routes,
    pub(super) sources: Arc<SourceChoice>,
    pub(super) local_delivery: LocalDelivery,
    pub(super) index_key: [u64; 10],
    pub(super) record_key: [u64; 2],
    /// The numbers by which the maps know the forwarded listeners.
    pub(super) listener_ids: BTreeMap<Arc<ListenerName>, u32>,
    /// How many peers get records.
    pub(super) peers: u32,
    /// Whether a map could not be written.
    pub(super) has_failed: bool,
}

impl Program {
    pub(super) fn new(kernel: Kernel) -> Result<Program, LoadError> {
        Ok(Program {
            kernel,
            routes: Routes::open(&[].into())?,
            sources: Arc::default(),
            local_delivery: LocalDelivery::default(),
            index_key: random(),
            record_key: random(),
            listener_ids: BTreeMap::new(),
            peers: 0,
            has_failed: false,
        })
    }

    pub(crate) fn has_table(&self) -> bool {
        self.kernel.slots.len() > 1
    }

    /// Whether a map could not be written since the last call.
    pub(crate) fn take_failure(&mut self) -> bool {
        std::mem::take(&mut self.has_failed)
    }

    pub(super) fn address_filter(&self) -> [u8; 256] {
        let mut filter = [0; 256];
        (self.kernel.addresses.keys()).for_each(|[.., last]| filter[usize::from(*last)] = 1);
        filter
    }

    pub(super) fn max_half_open(&self) -> u32 {
        self.kernel.slots.len() / 4
    }

    pub(super) fn choose_sources(&mut self, inputs: &Inputs) {
        self.sources = Arc::new(SourceChoice::new(&mut self.routes, inputs));
    }

    pub(super) fn program_sources(&mut self) -> Result<(), MapError> {
        for (index, list) in (0..).zip(&self.sources.lists) {
            let mut sources = abi::Sources::default();
            for (place, address) in sources.addresses.iter_mut().zip(list) {
                *place = abi::address(*address);
                sources.count += 1;
            }
            self.kernel.sources.set(index, &sources, 0)?;
        }
        let parts = self.sources.parts.iter().filter(|_| self.has_table());
        let parts = parts.filter_map(|(endpoint, list)| Some((abi::address(*endpoint), u32::try_from(*list).ok()?)));
        let parts = parts.take(MAX_HOPS).collect();
        self.kernel.endpoint_sources.replace(parts)
    }

    /// Writes the next hop of every address that the cache of routes has.
    pub(super) fn program_hops(&mut self) -> Result<(), MapError> {
        self.program_local_endpoints()?;
        let local = self.routes.local_endpoints();
        let local = local.map(|address| (abi::address(address), Path::local(address).hop));
        let paths = self.routes.paths.iter();
        let hops = paths.filter_map(|(address, path)| Some((abi::address(*address), path.as_ref()?.hop)));
        self.kernel.hops.replace(hops.chain(local).collect())
    }

    pub(super) fn program_bans(&mut self, inputs: &Inputs) -> Result<(), MapError> {
        self.kernel.bans.replace(&inputs.bans, &self.listener_ids)
    }

    /// The endpoint of a replica may have left the plan before this node started.
    pub(super) fn ensure_hop(&mut self, flow: &Flow) {
        let endpoint = flow.mapping.reply.source();
        if self.kernel.hops.get(&flow.mapping.reply.source).is_none() {
            let hop = self.routes.endpoint_path(endpoint.ip()).map(|path| path.hop);
            self.has_failed |= self.program_local_endpoints().is_err();
            self.has_failed |= self.kernel.hops.set(abi::address(endpoint.ip()), hop).is_err();
        }
    }

    /// Failed operations leave their slot beyond the table.
    pub(super) fn operate(&mut self, operations: &mut [Operation]) {
        if let Err(error) = self.kernel.operate(operations) {
            tracing::error!(%error, "failed to change the flow table");
            operations.iter_mut().for_each(|operation| operation.slot = u32::MAX);
        }
    }

    pub(super) fn send_syn(&mut self, inputs: &Inputs, source: Option<SocketAddr>, endpoint: SocketAddr) {
        let path = match source {
            Some(_) => self.routes.endpoint_path(endpoint.ip()),
            None => self.routes.path(endpoint.ip()),
        };
        let Some(path) = path else {
            return;
        };
        if let Some(from) = source.or(path.own.map(|own| SocketAddr::new(own, inputs.config.port))) {
            let syn = packets::syn(from, endpoint, self.probe_sequence(from, endpoint));
            self.kernel.inject(&syn, path.hop);
        }
    }

    /// Receives a SYN again that the program has reported with its options, and dropped.
    pub(super) fn repeat_syn(&mut self, event: &abi::Event) {
        let found: abi::Options = bytemuck::pod_read_unaligned(&event.quote[..size_of::<abi::Options>()]);
        let mss = u16::try_from(found.mss).ok().filter(|mss| *mss != 0);
        let scale = u8::try_from(found.scale)
            .ok()
            .filter(|scale| *scale != cookie::NO_SCALE);
        let options = [
            mss.map(TcpOptionElement::MaximumSegmentSize),
            scale.map(TcpOptionElement::WindowScale),
            (found.has_sack != 0).then_some(TcpOptionElement::SelectiveAcknowledgementPermitted),
            (found.has_timestamps != 0).then_some(TcpOptionElement::Timestamp(found.timestamp, 0)),
        ];
        let (tuple, options) = (&event.tuple, Vec::from_iter(options.into_iter().flatten()));
        let syn = packets::syn_with(tuple.source(), tuple.destination(), event.sequence, &options);
        self.receive(&syn, event.ifindex);
    }

    /// Delivers a frame to the ingress of an interface.
    fn receive(&mut self, frame: &[u8], interface: u32) {
        if let Err(error) = self
            .kernel
            .run("retransmit", &[frame, &interface.to_ne_bytes()].concat())
        {
            tracing::debug!(%error, "failed to deliver a packet to the node's own interface");
        }
    }

    /// A keyed hash, so that nobody off the path can forge an answer.
    pub(super) fn probe_sequence(&self, from: SocketAddr, to: SocketAddr) -> u32 {
        let mut hasher = SipHasher24::new_with_keys(self.index_key[0], self.index_key[1]);
        (from, to).hash(&mut hasher);
        (hasher.finish() >> 32) as u32
    }
}
