//! Decides when a peer is dead, and its proxied connections are gone.
//!
//! A silent peer may only have stalled. So its peer port gets SYNs, which its kernel answers as long as the process exists.

use std::net::SocketAddr;

use guideway_plan::NodeId;

use super::{Inputs, Program, now};
use crate::abi::{self, TCP_SYN};
use crate::lifetime::SECOND;

/// A peer that has missed its probes for this long gets a SYN with each tick.
const SILENCE: i64 = SECOND / 2;
/// The SYNs that must go unanswered. They are counted and not timed, because this node may stall too.
const MISSES: u8 = 3;

#[derive(Debug, Default)]
pub(super) struct Liveness {
    unanswered: u8,
    pub(super) is_dead: bool,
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
            Sign::Silent if self.unanswered >= MISSES => self.is_dead = true,
            Sign::Silent => self.unanswered += 1,
        }
        self.unanswered > 0 && !self.is_dead
    }
}

impl Inputs {
    /// Returns whether a peer has died or come back.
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
            let was_dead = peer.liveness.is_dead;
            let needs_syn = peer.liveness.step(sign);
            has_changed |= peer.liveness.is_dead != was_dead;
            if needs_syn {
                program.send_syn(self, None, socket);
            }
        }
        has_changed
    }

    /// Takes the answer to any probe, which may be that of a peer's kernel.
    pub(super) fn peer_answered(&mut self, program: &Program, answer: &abi::Event) {
        let (from, to) = (answer.tuple.source(), answer.tuple.destination());
        if answer.tcp_flags & TCP_SYN == 0 || answer.ack.wrapping_sub(1) != program.probe_sequence(to, from) {
            return;
        }
        let node = self
            .peers
            .keys()
            .copied()
            .find(|node| self.peer_socket(*node) == Some(from));
        if let Some(peer) = node.and_then(|node| self.peers.get_mut(&node)) {
            peer.liveness.unanswered = 0;
        }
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
    fn peer_is_dead_after_three_unanswered_syns_in_a_row() {
        let cases: [(&[Sign], usize, bool); 5] = [
            (&[Silent; 3], 3, false),
            (&[Silent; 9], 3, true),
            (&[Silent, Silent, Silent, Heard, Silent], 4, false),
            (&[Silent, Silent, Inconclusive, Silent, Silent], 4, false),
            (&[Silent, Silent, Silent, Silent, Heard], 3, false),
        ];
        for (signs, syns, is_dead) in cases {
            let mut liveness = Liveness::default();
            let sent = signs.iter().filter(|sign| liveness.step(**sign)).count();
            assert_eq!((sent, liveness.is_dead), (syns, is_dead), "{signs:?}");
        }
    }
}
