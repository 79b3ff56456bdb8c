//! Gives the node's packet traces to the program, and its events to them.
//!
//! A filter carries the end of its trace's lease, so the program stops tracing even if this process dies.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use aya::maps::MapError;
use guideway_accounting::{ActiveTrace, Tracer};
use guideway_plan::node::Protocol;
use guideway_plan::trace::{MAX_TRACES, TraceEvent, TraceFilter};
use guideway_plan::values::ForwardingMode;

use super::{Engine, FlowTable, Inputs, Program, now};
use crate::abi::{self, Tuple, mode, trace};
use crate::lifetime::nanoseconds;
use crate::verdict;

/// Packets that the program reports to one trace between two reads, which are at most a sweep apart. Further ones are counted as lost.
const BUDGET: u64 = 512;

/// The traces that the program has.
#[derive(Default)]
pub(super) struct Traces {
    /// By the index of the filter.
    installed: [Option<Installed>; MAX_TRACES],
    /// The end of the last lease; 0 without a trace.
    pub(super) until: i64,
}

#[derive(Clone, Copy)]
struct Installed {
    id: u64,
    /// [`abi::TraceCount::lost`] at the last read.
    lost: u64,
}

impl Engine {
    pub(crate) fn sync_traces(&mut self) {
        let Some(tracer) = self.tracer.as_deref() else { return };
        // This also ends the expired traces of a node that has no program.
        let active = tracer.active(Instant::now());
        let Some(running) = &mut self.running else { return };
        let was_idle = running.traces.until == 0;
        read_trace_events(&running.flows, &mut running.program, &self.inputs, tracer);
        let mut result = running
            .traces
            .program_traces(&mut running.program, &self.inputs, tracer, &active);
        if was_idle != (running.traces.until == 0) {
            result = result.and(running.renew(&self.inputs));
        }
        if let Err(error) = result {
            tracing::debug!(%error, "failed to update the packet traces");
        }
    }
}

impl Traces {
    fn program_traces(
        &mut self,
        program: &mut Program,
        inputs: &Inputs,
        tracer: &Tracer,
        active: &[ActiveTrace],
    ) -> Result<(), MapError> {
        let (installed, maps) = (&mut self.installed, &mut program.kernel.traces);
        let is_waiting = |trace: &&ActiveTrace| !installed.iter().flatten().any(|other| other.id == trace.id);
        let mut waiting: Vec<&ActiveTrace> = active.iter().filter(is_waiting).collect();
        let mut until = 0;
        for (place, index) in installed.iter_mut().zip(0..) {
            let kept = place.and_then(|own| active.iter().find(|trace| trace.id == own.id));
            let Some(trace) = kept.or_else(|| waiting.pop()) else {
                if place.take().is_some() {
                    maps.set_filter(index, abi::TraceFilter::default())?;
                }
                continue;
            };
            let abi::TraceCount { reported, lost } = maps.count(index)?;
            if let Some(before) = place.replace(Installed { id: trace.id, lost })
                && before.id == trace.id
            {
                tracer.count_lost(trace.id, lost - before.lost);
            }
            let filter = abi::TraceFilter {
                id: trace.id,
                until: now() + nanoseconds(trace.remaining),
                limit: reported + BUDGET,
                ..compile(inputs, &trace.filter)
            };
            until = filter.until.max(until);
            maps.set_filter(index, filter)?;
        }
        self.until = until;
        Ok(())
    }
}

/// Ends, because the program reports no more than the budgets.
fn read_trace_events(flows: &FlowTable, program: &mut Program, inputs: &Inputs, tracer: &Tracer) {
    let (monotonic, unix_us) = (now(), Tracer::unix_us());
    while let Some(raw) = program.kernel.traces.next_event() {
        let (client, names) = (raw.mapping.client, flows.traced_names(program, inputs, &raw));
        for step in verdict::steps(&raw) {
            let event = TraceEvent {
                unix_us: unix_us.saturating_add_signed((raw.time - monotonic) / 1000),
                protocol: client.protocol(),
                client: client.source(),
                to: client.destination(),
                listener: names.as_ref().map(|names| Arc::clone(&names.listener)),
                route: (names.as_ref().map(|names| Arc::clone(&names.route))).filter(|route| !route.is_empty()),
                mode: traced_mode(inputs, &raw),
                packet: Some(verdict::packet(&raw)),
                endpoint: verdict::endpoint(&raw),
                step,
            };
            tracer.record_in(raw.id, &event);
        }
    }
}

fn traced_mode(inputs: &Inputs, raw: &abi::TraceEvent) -> Option<ForwardingMode> {
    match raw.mapping.mode {
        mode::NAT => Some(ForwardingMode::Nat),
        mode::DIRECT_RETURN => Some(ForwardingMode::DirectReturn),
        _ => (inputs.service(&raw.mapping.client))
            .filter(|service| service.mode != ForwardingMode::Proxy && !service.starts_in_proxy)
            .map(|service| service.mode),
    }
}

/// A trace of one namespace gets only the ports that the namespace has to itself. Otherwise its count of lost events would tell it about
/// the traffic of others.
fn compile(inputs: &Inputs, filter: &TraceFilter) -> abi::TraceFilter {
    let (client, prefix) = filter.client.parts();
    let host_bits = match client {
        IpAddr::V4(_) => 32,
        IpAddr::V6(_) => 128,
    } - u32::from(prefix);
    let follows = |protocol: Protocol| {
        let tuple = Tuple {
            protocol: abi::protocol_number(protocol),
            ..Tuple::tcp(SocketAddr::new(client, 0), filter.to)
        };
        let owner = inputs.service(&tuple).map(|service| {
            let route = service.names.route.split_once('/');
            route.map_or(service.names.listener.namespace.as_str(), |(namespace, _)| namespace)
        });
        filter.protocol.is_none_or(|wanted| wanted == protocol)
            && (filter.namespace.is_none() || filter.namespace.as_deref() == owner)
    };
    abi::TraceFilter {
        client: abi::address(client),
        mask: u128::MAX.checked_shl(host_bits).unwrap_or(0).to_be_bytes(),
        to: abi::address(filter.to.ip()),
        port: filter.to.port().to_be_bytes(),
        flags: u32::from(follows(Protocol::Tcp)) * trace::TRACE_TCP
            + u32::from(follows(Protocol::Udp)) * trace::TRACE_UDP
            + u32::from(filter.namespace.is_none()) * trace::TRACE_PORTLESS
            + u32::from(!filter.skip_data) * trace::TRACE_DATA,
        ..abi::TraceFilter::default()
    }
}
