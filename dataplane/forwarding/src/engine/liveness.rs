//! Decides when a peer is dead, and its proxied connections are gone.
//!
//! A silent peer may only have stalled. So its peer port gets SYNs, which its kernel accepts as long as the process exists, and refuses
//! once that has died. A peer whose kernel is silent too may be a paused virtual machine, and gets three seconds.

use std::net::{IpAddr, SocketAddr};

use guideway_plan::NodeId;

use super::{Inputs, Program, now};
use crate::abi::{self, TCP_RST};
use crate::lifetime::SECOND;

/// A peer that has missed its probes for this long gets a SYN with each tick.
const SILENCE: i64 = SECOND / 2;
/// The unanswered SYNs after which second chances skip a peer. They are counted and not timed, because this node may stall too.
const MISSES: u8 = 3;
/// The same until it is dead. With [`SILENCE`] that takes a little over three seconds, keepalived's default tolerance.
const MISSES_OF_PAUSE: u8 = 13;
/// The longest time since a peer's last response for which its segments are dropped: a pause, and the interval of an idle stream.
const MAX_HOLD: i64 = 9 * SECOND / 2;

#[derive(Debug, Default)]
pub(super) struct Liveness {
    unanswered: u8,
    is_refused: bool,
    /// Whether its kernel has stopped answering, so that second chances skip it.
    pub(super) is_absent: bool,
    pub(super) is_dead: bool,
    /// Whether it is silent and may come back, so that segments without a connection are dropped and not reset.
    pub(super) may_be_paused: bool,
}

/// The evidence of a peer's liveness at one tick.
#[derive(Clone, Copy, Debug)]
enum Sign {
    Heard,
    Silent,
    /// It is silent like all others, so this node may be the one that is cut off.
    Inconclusive,
}

impl Liveness {
    /// Returns whether to send a SYN.
    fn step(&mut self, sign: Sign) -> bool {
        match sign {
            Sign::Heard => *self = Liveness::default(),
            Sign::Inconclusive => self.unanswered = 0,
            Sign::Silent => {
                self.is_dead |= self.is_refused || self.unanswered >= MISSES_OF_PAUSE;
                self.is_absent |= self.is_dead || self.unanswered >= MISSES;
                self.unanswered = self.unanswered.saturating_add(1);
            }
        }
        self.unanswered > 0 && !self.is_dead
    }

    fn verdict(&self) -> [bool; 3] {
        [self.is_absent, self.is_dead, self.may_be_paused]
    }
}

impl Inputs {
    /// Returns whether a peer has fallen silent, died or come back.
    pub(super) fn update_liveness(&mut self, program: &mut Program) -> bool {
        let now = now();
        let running = self.peers.iter().filter(|(_, peer)| peer.status.is_running);
        let heard = Vec::from_iter(running.map(|(node, peer)| (*node, peer.was_heard_since(now - SILENCE))));
        let hears_any = heard.len() == 1 || heard.iter().any(|(_, is_heard)| *is_heard);
        let mut has_changed = false;
        for (node, is_heard) in heard {
            let Some((socket, peer)) = self.peer_socket(node).zip(self.peers.get_mut(&node)) else {
                continue;
            };
            let sign = match (is_heard, hears_any || !peer.is_connected) {
                (true, _) => Sign::Heard,
                (false, true) => Sign::Silent,
                (false, false) => Sign::Inconclusive,
            };
            let before = peer.liveness.verdict();
            let needs_syn = peer.liveness.step(sign);
            let is_silent = !is_heard || !peer.is_connected;
            peer.liveness.may_be_paused =
                is_silent && !peer.liveness.is_dead && peer.has_answered_since(now - MAX_HOLD);
            has_changed |= peer.liveness.verdict() != before;
            if needs_syn {
                program.send_syn(self, None, socket);
            }
        }
        has_changed
    }

    /// Takes the answer to any probe, which may be that of a peer's kernel.
    pub(super) fn peer_answered(&mut self, program: &Program, answer: &abi::Event) {
        let (from, to) = (answer.tuple.source(), answer.tuple.destination());
        if answer.ack.wrapping_sub(1) != program.probe_sequence(to, from) {
            return;
        }
        let node = self
            .peers
            .keys()
            .copied()
            .find(|node| self.peer_socket(*node) == Some(from));
        if let Some(peer) = node.and_then(|node| self.peers.get_mut(&node)) {
            peer.liveness.unanswered = 0;
            peer.liveness.is_refused = answer.tcp_flags & TCP_RST != 0;
        }
    }

    /// Whether a peer that may have proxied connections on an address may be paused.
    pub(super) fn has_paused_peer(&self, address: IpAddr) -> bool {
        let mut peers = self.peers.values();
        peers.any(|peer| peer.liveness.may_be_paused && peer.status.local.contains(&address))
    }

    fn peer_socket(&self, node: NodeId) -> Option<SocketAddr> {
        let address = self.cluster.peers.get(&node)?.address?;
        Some(SocketAddr::new(address, *self.peer_ports.get(&node)?))
    }
}

#[cfg(test)]
mod tests {
    use super::Sign::{Heard, Inconclusive, Silent};
    use super::*;

    #[test]
    fn silent_peer_is_skipped_after_three_syns_and_dead_after_a_pause() {
        let cases: [(&[Sign], usize, bool, bool); 7] = [
            (&[Silent; 3], 3, false, false),
            (&[Silent; 4], 4, true, false),
            (&[Silent; 13], 13, true, false),
            (&[Silent; 20], 13, true, true),
            (&[Silent, Silent, Silent, Heard, Silent], 4, false, false),
            (&[Silent, Silent, Inconclusive, Silent, Silent], 4, false, false),
            (&[Silent, Silent, Silent, Silent, Heard], 4, false, false),
        ];
        for (signs, syns, is_absent, is_dead) in cases {
            let mut liveness = Liveness::default();
            let sent = signs.iter().filter(|sign| liveness.step(**sign)).count();
            assert_eq!(
                (sent, liveness.is_absent, liveness.is_dead),
                (syns, is_absent, is_dead),
                "{signs:?}"
            );
        }
    }

    #[test]
    fn peer_whose_kernel_refuses_is_dead_at_once() {
        let mut liveness = Liveness::default();
        assert!(liveness.step(Silent));
        liveness.is_refused = true;
        assert!(!liveness.step(Silent) && liveness.is_dead && liveness.is_absent);
    }
}
