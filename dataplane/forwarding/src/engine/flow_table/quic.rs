//! QUIC flows that the proxy hands over. The proxy keeps their sessions, so the forwarder neither lists nor reports them.

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use guideway_accounting::handover::HandoverError;
use guideway_accounting::handover::quic::{KernelFlow, KernelFlowState, QuicPath, Traffic};
use guideway_plan::session::HandoverFailure;

use super::Pass;
use crate::abi::{self, Code, FROM_CLIENT, Flow, Operation, QuicIds, Tuple, flag};
use crate::engine::{Engine, FlowTable, Inputs, Program, now, number, random};
use crate::kernel::Lookups;
use crate::lifecycle::Event;
use crate::quic;
use crate::session::Reason;

/// The slots and IDs of the flows that the proxy has closed since the last tick. The flow table bounds it.
pub(in crate::engine) type ClosedFlows = Arc<Mutex<Vec<(u32, u64)>>>;

/// A worker's handle on a flow. It needs no lock of the engine.
struct Handle {
    lookups: Arc<Lookups>,
    closed: ClosedFlows,
    node: u32,
    slot: u32,
    flow_id: u64,
    /// What the program has.
    ids: Option<QuicIds>,
}

impl Engine {
    pub(crate) fn hand_over_quic(
        &mut self,
        path: &QuicPath,
        source: SocketAddr,
        idle_timeout: Duration,
    ) -> Result<(Box<dyn KernelFlow>, Traffic), HandoverError> {
        let running = self.running.as_mut().filter(|running| running.has_table());
        let running = running.ok_or(HandoverError::Failed(HandoverFailure::SystemError))?;
        if self.is_standing_by || running.flows.handovers.is_suspended {
            return Err(HandoverError::Busy);
        }
        running.flows.close_quic_flows(&mut running.program, &self.inputs);
        let (slot, flow) =
            (running
                .flows
                .find_or_install(&mut running.program, &self.inputs, path, source, idle_timeout))
            .map_err(HandoverError::Failed)?;
        let handle = Handle {
            lookups: Arc::clone(&running.program.kernel.lookups),
            closed: Arc::clone(&running.flows.handovers.closed_quic),
            node: number(self.inputs.config.node),
            slot,
            flow_id: flow.mapping.id,
            ids: None,
        };
        // The visit makes this node the carrier, and puts the flow into the replication stream.
        handle.touch(flag::CHANGED);
        (running.flows).visit(&mut Pass::new(&mut running.program, &self.inputs), slot);
        Ok((Box::new(handle), traffic(&flow)))
    }
}

impl FlowTable {
    /// Ends the flows that the proxy has closed, unless their clients have moved to another node.
    pub(in crate::engine) fn close_quic_flows(&mut self, program: &mut Program, inputs: &Inputs) {
        let closed = std::mem::take(
            &mut *self
                .handovers
                .closed_quic
                .lock()
                .unwrap_or_else(PoisonError::into_inner),
        );
        let mut pass = Pass::new(program, inputs);
        for (slot, flow_id) in closed {
            let flow = open_flow(&pass.program.kernel.lookups, slot, flow_id);
            if flow.is_some_and(|flow| flow.carrier == number(inputs.config.node)) {
                self.notify(&mut pass, slot, Event::Close(Reason::EndpointGone));
            }
        }
    }

    /// A flow of the path from another source is replaced.
    fn find_or_install(
        &mut self,
        program: &mut Program,
        inputs: &Inputs,
        path: &QuicPath,
        source: SocketAddr,
        idle_timeout: Duration,
    ) -> Result<(u32, Flow), HandoverFailure> {
        let lookups = Arc::clone(&program.kernel.lookups);
        let find = |tuple: &Tuple| {
            lookups
                .flow(&program.index_key, tuple)
                .filter(|(_, flow)| flow.is_open())
        };
        if let Some((slot, flow)) = find(&Tuple::udp(path.endpoint, source)) {
            let (own, client) = (Tuple::udp(path.client, path.listener), &flow.mapping.client);
            let is_same = (own.source(), own.destination()) == (client.source(), client.destination());
            return (is_same && quic::is_of_path(&flow, path))
                .then_some((slot, flow))
                .ok_or(HandoverFailure::NoSourceAddress);
        }
        // The last quarter is the reserve of the listeners whose flows the program creates.
        if self.is_nearly_full {
            return Err(HandoverFailure::FlowTableFull);
        }
        let ifindex = lookups.client_interface(&program.index_key, &Tuple::udp(path.client, path.listener));
        let ifindex = ifindex.ok_or(HandoverFailure::PathNotSupported)?;
        let mut tuples = quic::client_tuples(path);
        let client = tuples.find(|tuple| find(tuple).is_none_or(|(_, flow)| quic::is_of_path(&flow, path)));
        let client = client.ok_or(HandoverFailure::FlowTableFull)?;
        let route = (program.routes.path(path.endpoint.ip())).ok_or(HandoverFailure::PathNotSupported)?;
        (program
            .kernel
            .hops
            .set(abi::address(path.endpoint.ip()), Some(route.hop)))
        .map_err(|_| HandoverFailure::SystemError)?;
        let mapping = quic::mapping(path, client, source, idle_timeout, random());
        let mut operations = [Operation::with(Code::Install, 0, mapping)];
        program.operate(&mut operations);
        let slot = operations[0].slot;
        let cell = program.kernel.slots.get(slot).ok_or(HandoverFailure::FlowTableFull)?;
        cell.ifindex.store(ifindex, Relaxed);
        cell.carrier.store(number(inputs.config.node), Relaxed);
        let without_traffic = Flow {
            mapping,
            ..Flow::default()
        };
        Ok((slot, without_traffic))
    }
}

/// The source of the flow that a path has.
pub(in crate::engine) fn source(lookups: &Lookups, index_key: &[u64; 10], path: &QuicPath) -> Option<SocketAddr> {
    let mut flows = quic::client_tuples(path).filter_map(|tuple| lookups.flow(index_key, &tuple));
    let (_, flow) = flows.find(|(_, flow)| flow.is_open() && quic::is_of_path(flow, path))?;
    Some(flow.mapping.reply.destination())
}

fn open_flow(lookups: &Lookups, slot: u32, flow_id: u64) -> Option<Flow> {
    let flow = lookups.slots.get(slot)?.read();
    (flow.mapping.id == flow_id && flow.is_open()).then_some(flow)
}

fn traffic(flow: &Flow) -> Traffic {
    Traffic {
        bytes: flow.bytes,
        datagrams: flow.packets,
    }
}

impl Handle {
    fn flow(&self) -> Option<Flow> {
        open_flow(&self.lookups, self.slot, self.flow_id)
    }

    /// Does what a packet of the client does, and sets further flags.
    fn touch(&self, flags: u32) {
        if let Some(cell) = self.lookups.slots.get(self.slot).filter(|_| self.flow().is_some()) {
            cell.seen.fetch_max(now(), Relaxed);
            cell.flags.fetch_or(flag::ACTIVE[FROM_CLIENT] | flags, Relaxed);
            self.lookups.dirty.mark(self.slot);
        }
    }
}

impl KernelFlow for Handle {
    fn state(&self) -> KernelFlowState {
        match self.flow() {
            Some(flow) if flow.carrier == self.node => KernelFlowState::Local(traffic(&flow)),
            Some(flow) => KernelFlowState::Remote(traffic(&flow)),
            None => KernelFlowState::Ended,
        }
    }

    fn set_connection_ids(&mut self, ids: &[&[u8]]) {
        let ids = quic::encode_ids(ids);
        // While the map is full the proxy relays the client's datagrams, and the next call tries again.
        if ids != self.ids && self.lookups.set_connection_ids(self.flow_id, ids).is_ok() {
            self.ids = ids;
        }
    }

    fn keep_alive(&self) {
        self.touch(0);
    }

    fn close(self: Box<Self>) {
        let mut closed = self.closed.lock().unwrap_or_else(PoisonError::into_inner);
        closed.push((self.slot, self.flow_id));
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.set_connection_ids(&[]);
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Handle")
            .field("slot", &self.slot)
            .finish_non_exhaustive()
    }
}
