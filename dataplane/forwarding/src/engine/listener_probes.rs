//! Probes a peer's TCP listener on an address that this node has too, as with BGP. A socket would reach this node's own listener, so
//! the SYN is sent to the peer's MAC address.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use guideway_plan::NodeId;

use super::{Inputs, Program, random};
use crate::abi::{self, Hop, TCP_SYN};
use crate::packets;

/// The probes of one round, by sequence number.
#[derive(Default)]
pub(crate) struct ListenerProbes(BTreeMap<u32, Probe>);

struct Probe {
    listener: SocketAddr,
    hop: Hop,
    is_open: bool,
}

impl ListenerProbes {
    /// Sends nothing without a link to the peer in the listener's address family.
    pub(crate) fn send(&mut self, program: &mut Program, inputs: &Inputs, peer: NodeId, listener: SocketAddr) {
        let addresses = inputs
            .peers
            .get(&peer)
            .into_iter()
            .flat_map(|peer| &peer.status.addresses);
        let path = addresses
            .filter(|address| address.is_ipv4() == listener.is_ipv4())
            .find_map(|address| program.routes.path(*address).filter(|path| path.is_on_link));
        let Some((own, hop)) = path.and_then(|path| Some((path.own?, path.hop))) else {
            return;
        };
        let (sequence, from) = (random(), SocketAddr::new(own, inputs.config.port));
        program.kernel.inject(&packets::syn(from, listener, sequence), hop);
        self.0.insert(
            sequence,
            Probe {
                listener,
                hop,
                is_open: false,
            },
        );
    }

    pub(super) fn answered(&mut self, program: &mut Program, answer: &abi::Event) {
        let probe = self.0.get_mut(&answer.ack.wrapping_sub(1));
        if let Some(probe) = probe.filter(|_| answer.tcp_flags & TCP_SYN != 0) {
            probe.is_open = true;
            let reset = packets::reset(answer.tuple.destination(), probe.listener, answer.ack, None);
            program.kernel.inject(&reset, probe.hop);
        }
    }

    /// Ends the round, and returns whether each listener has answered.
    pub(crate) fn finish(&mut self) -> BTreeMap<SocketAddr, bool> {
        let probes = std::mem::take(&mut self.0).into_values();
        probes.map(|probe| (probe.listener, probe.is_open)).collect()
    }
}
