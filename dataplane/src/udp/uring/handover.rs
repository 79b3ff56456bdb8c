//! Takes every UDP socket back from the ring without losing a datagram.

use super::SOON;
use crate::io::token::Token;
use crate::io::uring::reactor::Reactor;
use crate::udp::Flows;

impl Flows {
    /// Cancels every receive and relays what it had brought; later datagrams wait in their sockets. The receives are submitted
    /// again at the worker's next wait, unless [`Flows::forget_receives`] comes first.
    pub(in crate::udp) fn cancel_receives(&mut self, ring: &mut Option<Reactor>) {
        let Some(reactor) = ring.as_mut() else { return };
        // Listeners first, because their datagrams open flows.
        for index in (0..self.doors.slots()).filter(|index| self.doors.key(*index).is_some()) {
            reactor.cancel(Token::UdpListener(index).encode());
        }
        let mut ended = std::mem::take(&mut self.carrier.ended);
        let is_listener = |token: &&Token| matches!(token, Token::UdpListener(_));
        while ended.iter().filter(is_listener).count() < self.doors.len() {
            self.collect_cancelled(ring, &mut ended);
        }
        self.take_handed(ring);
        self.send_elsewhere(ring);
        if let Some(reactor) = ring.as_mut() {
            for key in (0..self.records.slots()).filter_map(|index| self.records.key(index)) {
                reactor.cancel(Token::Flow(key).encode());
            }
        }
        while (0..self.records.slots()).any(|index| self.records.tenant(index).is_some_and(|record| record.armed)) {
            self.collect_cancelled(ring, &mut ended);
        }
        self.settle(ring, true);
        self.carrier.ended = ended;
    }

    /// The sockets have gone to another process.
    pub(in crate::udp) fn forget_receives(&mut self) {
        self.carrier.ended.clear();
    }

    /// Handles completions, and moves receives that have ended to `ended` before they can be submitted again.
    fn collect_cancelled(&mut self, ring: &mut Option<Reactor>, ended: &mut Vec<Token>) {
        if let Some(reactor) = ring.as_mut().filter(|reactor| reactor.pending.is_empty()) {
            reactor.enter_for(SOON);
        }
        self.collect(ring);
        ended.append(&mut self.carrier.ended);
        self.settle(ring, true);
    }
}
