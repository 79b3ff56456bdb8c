//! The moment of a handover: a flow replaces both sockets.

use std::sync::Arc;

use guideway_accounting::handover::{Connection, HandoverError, HelloLabels, KernelForwarding, Permits, SessionLabels};
use guideway_plan::node::Protocol;
use guideway_plan::session::{HandoverFailure, LocalSessionId, SessionUid};

use super::{HandoverStep, Progress};
use crate::admission::Permit;
use crate::core::close_reason::CloseReason;
use crate::core::session::{Half, State};
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::io::sockets::repair;
use crate::listener::session_ids::{local_id, session_uid};
use crate::state::affinity::AffinityRef;
use crate::state::limits::endpoint_slots::EndpointSlot;
use crate::tcp::record::Record;
use crate::tcp::sessions::Sessions;
use crate::tcp::upgrade::TLS_VERSIONS;

/// A longer list of ALPN protocols is not replicated.
const MAX_PROTOCOL_BYTES: usize = 255;

type RecordPermits = (Option<Box<Permit>>, Option<Box<EndpointSlot>>, Option<Box<AffinityRef>>);

impl Sessions {
    pub(super) fn finish(
        &mut self,
        key: Key,
        progress: &mut Progress,
        kernel: &Arc<dyn KernelForwarding>,
    ) -> HandoverStep {
        let (now, id) = (self.clock.now(), local_id(Protocol::Tcp, self.worker_index, key));
        let Some(record) = self.records.get_mut(key) else {
            return HandoverStep::Over;
        };
        let Err(error) = record.hand_over((id, session_uid(self.shared.config.identity, id)), now, &**kernel) else {
            self.release_handed_over(key, id);
            return HandoverStep::Over;
        };
        record
            .socket_pair()
            .into_iter()
            .flatten()
            .for_each(|socket| repair::leave(socket, false));
        match error {
            HandoverError::Busy | HandoverError::SegmentMissing if progress.schedule.is_paused() => {}
            HandoverError::Busy | HandoverError::SegmentMissing => record.resume(),
            HandoverError::Failed(failure @ HandoverFailure::FlowTableFull) => {
                record.resume();
                record.fail_handover(failure, &self.shared);
                progress.schedule.back_off(now);
            }
            HandoverError::Failed(failure) => return self.give_up(key, failure),
        }
        match error {
            HandoverError::SegmentMissing => self.probe(key, progress),
            HandoverError::Busy | HandoverError::Failed(_) => {
                HandoverStep::Again(progress.schedule.next_inspection(now))
            }
        }
    }

    /// Forgets a session without ending it. Its sockets are in repair mode, and close silently.
    fn release_handed_over(&mut self, key: Key, id: LocalSessionId) {
        self.timers.disarm(&mut self.records, key);
        let Some(record) = self.records.remove(key) else { return };
        self.lasting.changed(&record, false, &self.shared, self.clock.now());
        let abort = record.missed_segment();
        self.stats.handed_over(&record.stats, record.sockets());
        self.shared
            .handover_results
            .note(&record.stats.listener.names, None, self.clock.now());
        self.shared.metrics.handovers.increment(1);
        self.endpoint_sockets -= 1;
        drop(record);
        self.release_capacity();
        if let Some(reason) = abort
            && let Some(external) = self.shared.external.get().and_then(|external| external.upgrade())
        {
            external.close(id, reason);
        }
    }
}

impl Record {
    /// Why the connection cannot go on, if a socket has taken a segment between the last check and the creation of the flow.
    fn missed_segment(&self) -> Option<CloseReason> {
        let (sockets, State::Relaying { halves, .. }) = (self.socket_pair()?, self.machine.state()) else {
            return None;
        };
        // Data that passed the filter's place just before the pause may have been acknowledged since. It cannot be delivered.
        if sockets.into_iter().any(|socket| repair::unread(socket) > 0) {
            return Some(CloseReason::Killed);
        }
        let was_reset = |side: usize| !repair::is_open(sockets[side], halves[side] == Half::Ended);
        (0..2)
            .find(|side| was_reset(*side))
            .map(|side| [CloseReason::ClientRst, CloseReason::BackendRst][side])
    }

    /// Leaves the sockets paused, and possibly in repair mode.
    fn hand_over(
        &mut self,
        (id, uid): (LocalSessionId, SessionUid),
        now: Micros,
        kernel: &dyn KernelForwarding,
    ) -> Result<(), HandoverError> {
        let failed = HandoverError::Failed(HandoverFailure::SystemError);
        let (Some(sockets @ [client, endpoint]), State::Relaying { halves, .. }) =
            (self.socket_pair(), self.machine.state())
        else {
            return Err(failed);
        };
        sockets.into_iter().try_for_each(repair::pause).map_err(|_| failed)?;
        let has_ended = halves.map(|half| half == Half::Ended);
        let is_idle = |half: Half| matches!(half, Half::Receiving | Half::Filling | Half::Ended);
        // Data, a FIN or a reset may have arrived that the relay has yet to see.
        let is_open = repair::is_open(client, has_ended[0]) && repair::is_open(endpoint, has_ended[1]);
        if !is_open || !halves.into_iter().all(is_idle) || self.queued() != [0; 2] {
            return Err(HandoverError::Busy);
        }
        let [Ok(client), Ok(endpoint)] = sockets.map(repair::enter) else {
            return Err(failed);
        };
        let labels = self.labels(uid);
        let has_preamble = self.session_settings.proxy.is_some() || labels.hello.is_some();
        let connection = Connection {
            id,
            labels,
            handshake_difference: repair::handshake_difference(sockets[1], &endpoint).filter(|_| has_preamble),
            sockets: [client, endpoint],
            age: now.since(self.stats.opened),
            bytes: self.stats.bytes,
            has_ended,
            is_answered: !self.stats.is_requested(),
            performance: self.stats.performance(self.sockets()),
            needs_lease: self.session_settings.needs_lease,
        };
        let own: RecordPermits = (self.permit.take(), self.slot.take(), self.affinity_ref.take());
        let mut permits = Some(Box::new(own) as Permits);
        let result = kernel.hand_over(&connection, &mut permits);
        if let Some(own) = permits.and_then(|permits| permits.downcast::<RecordPermits>().ok()) {
            (self.permit, self.slot, self.affinity_ref) = *own;
        }
        result
    }

    fn labels(&self, uid: SessionUid) -> SessionLabels {
        let (stats, names) = (&self.stats, &self.stats.listener.names);
        let hello = self.tls.as_ref().and_then(|tls| tls.hello.as_ref());
        SessionLabels {
            uid,
            socket: names.listener_socket(),
            listener: Arc::clone(&names.listener),
            route: Arc::clone(&names.route),
            client: stats.client,
            peer: self.proxy_peer(),
            hello: hello.map(|hello| HelloLabels {
                name: hello.name.clone(),
                protocols: hello
                    .protocols
                    .clone()
                    .filter(|protocols| protocols.len() <= MAX_PROTOCOL_BYTES),
                minor_version: (0..)
                    .zip(TLS_VERSIONS)
                    .find(|(_, version)| *version == hello.version)
                    .map_or(3, |(minor, _)| minor),
            }),
            why: stats.why,
            tries: stats.tries,
        }
    }
}
