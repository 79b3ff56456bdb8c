//! User space's part in the leases on single writers (`bpf/leases.h`): writes them, marks the flows that need one, and holds SYNs.
//!
//! A client whose SYN is dropped retransmits it after one, three and seven seconds. Repeating it here spares the client that backoff.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use aya::maps::MapError;
use guideway_plan::lease::{self, WriterLease, WriterLeases};

use super::services::Service;
use super::{Engine, Inputs, Running, now};
use crate::abi::{self, FOR_DATA, FOR_NEW_FLOWS, Flow, Key, MAX_TABLES, TCP_SYN, Tuple, flag};
use crate::kernel::Slot;
use crate::lifetime::{SECOND, nanoseconds};

/// Further SYNs are only dropped, and wait for their retransmission.
const MAX_HELD: usize = 16_384;

/// How long a repeated SYN is remembered, in case the program refuses it again.
const REFUSAL_DELAY: i64 = SECOND;

/// The connections that wait for a writer, by the client's tuple.
pub(super) type HeldSyns = BTreeMap<Tuple, HeldSyn>;

pub(super) struct HeldSyn {
    /// Of the client's latest retransmission.
    event: abi::Event,
    since: i64,
    repeated: Option<i64>,
}

impl Engine {
    pub(crate) fn set_writer_leases(&mut self, leases: Arc<WriterLeases>) {
        let before = std::mem::replace(&mut self.inputs.writer_leases, Arc::clone(&leases));
        if before.is_empty() && leases.is_empty() {
            return;
        }
        self.is_stale |= !before.keys().eq(leases.keys());
        let Some(running) = self.running.as_mut().filter(|running| running.has_table()) else {
            return;
        };
        if !lease::have_same_writers(&before, &leases) {
            running.flows.request_full_sweep();
        }
        self.is_stale |= running.program_leases(&self.inputs).is_err();
    }
}

impl Inputs {
    pub(super) fn lease_of(&self, service: &Service) -> Option<&WriterLease> {
        self.writer_leases.get(&service.pool.as_ref()?.number)
    }

    /// Whether new flows of a listener need a lease. The leases change before the plan does, so either is enough.
    pub(super) fn needs_lease(&self, service: &Service) -> bool {
        service.pool.as_ref().is_some_and(|pool| pool.has_single_writer) || self.lease_of(service).is_some()
    }

    /// Marks a flow whose Backend has got `singleWriter` since it began. The mark stays for life. Each node marks its own copy.
    pub(super) fn mark_leased(&self, cell: &Slot, flow: &mut Flow, service: Option<&Service>) {
        if !flow.mapping.is_leased() && service.is_some_and(|service| self.needs_lease(service)) {
            cell.set_leased();
            flow.mapping.why |= abi::LEASED;
        }
    }

    /// Whether a connection's endpoint has ceased to be the writer. Before its handshake, the next SYN may yet go to the new one.
    pub(super) fn is_deposed(&self, flow: &Flow, service: Option<&Service>) -> bool {
        if !flow.mapping.is_leased() || flow.has(flag::HALF_OPEN) {
            return false;
        }
        let endpoint = flow.mapping.reply.source();
        let Some((service, lease)) = service.and_then(|service| Some((service, self.lease_of(service)?))) else {
            return self.writer_leases.values().all(|lease| lease.writer != Some(endpoint));
        };
        lease
            .writer
            .map_or(!lease.awaits_first_writer, |writer| match service.range {
                Some(_) => writer.ip() != endpoint.ip(),
                None => writer != endpoint,
            })
    }
}

impl Running {
    /// Writes the leases, and ends the wait of the SYNs whose lease has come or whose time is up.
    pub(super) fn program_leases(&mut self, inputs: &Inputs) -> Result<(), MapError> {
        // In this order, so that a delay between the two shortens the leases.
        let (now, instant) = (now(), Instant::now());
        // Flows outlive a change of mode, so proxied routes are included, as far as they fit.
        let exact = inputs
            .writer_leases
            .values()
            .filter_map(|lease| Some((lease.writer?, lease)));
        let forwardable = inputs.forwardable().filter_map(|(service, _)| {
            let lease = inputs.lease_of(service)?;
            let writer = lease.writer?;
            Some((service.range.map_or(writer, |_| SocketAddr::new(writer.ip(), 0)), lease))
        });
        let mut wanted = BTreeMap::new();
        for (writer, lease) in forwardable.chain(exact).take(MAX_TABLES as usize) {
            let until = (lease.until.checked_duration_since(instant)).map_or(0, |left| now + nanoseconds(left));
            for (kind, until) in [(FOR_DATA, until), (FOR_NEW_FLOWS, if lease.admits { until } else { 0 })] {
                // Several Backends may have the same writer.
                let earliest = wanted.entry(Key::new(writer, kind)).or_insert(until);
                *earliest = until.min(*earliest);
            }
        }
        self.program.kernel.writer_leases.replace(wanted)?;
        let mut held = std::mem::take(&mut self.held_syns);
        held.retain(|_, syn| self.keeps_holding(inputs, syn, (now, instant)));
        self.held_syns = held;
        Ok(())
    }

    /// Handles a SYN that the program has dropped for lack of a lease.
    pub(super) fn hold_syn(&mut self, inputs: &Inputs, event: &abi::Event) {
        let same = (self.held_syns.remove(&event.tuple)).filter(|held| held.event.sequence == event.sequence);
        let mut syn = HeldSyn {
            event: *event,
            since: same.as_ref().map_or_else(now, |held| held.since),
            repeated: None,
        };
        // The lease may have come since the program's report. A second refusal waits for the next update.
        if event.tcp_flags == TCP_SYN
            && self.held_syns.len() < MAX_HELD
            && (same.is_some() || self.keeps_holding(inputs, &mut syn, (now(), Instant::now())))
        {
            self.held_syns.insert(event.tuple, syn);
        }
    }

    /// Repeats or refuses a SYN if that is due. Returns whether to remember it.
    fn keeps_holding(&mut self, inputs: &Inputs, syn: &mut HeldSyn, (now, instant): (i64, Instant)) -> bool {
        if let Some(repeated) = syn.repeated {
            return now < repeated + REFUSAL_DELAY;
        }
        let service = inputs.service(&syn.event.tuple);
        let Some((service, lease)) = service.and_then(|service| Some((service, inputs.lease_of(service)?))) else {
            return false;
        };
        if now >= syn.since + nanoseconds(lease.hold) {
            self.refuse(inputs, &syn.event);
            return false;
        }
        let is_in_table =
            |writer| (service.pool.iter()).any(|pool| pool.entry(writer).is_some_and(|entry| pool.is_ready(entry)));
        if lease.target(instant).is_some_and(is_in_table) {
            self.program.repeat_syn(&syn.event);
            syn.repeated = Some(now);
        }
        true
    }
}
