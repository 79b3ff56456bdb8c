//! Sends and answers the probes of UDP listeners.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use guideway_plan::Plan;
use guideway_plan::port_probe::{PREFIX, datagram as request};
use rustix::net::{SendFlags, sendto};

use super::{Arrival, Flows};
use crate::io::port_probe::PortState;
use crate::io::uring::reactor::Reactor;

pub(super) const REQUEST_BYTES: usize = PREFIX.len() + size_of::<u64>();
/// The BPF program recognises it by its length.
const REPLY: &[u8] = b"open";

/// A probe of a UDP listener that is under way.
#[derive(Debug)]
pub struct DatagramProbe(UdpSocket);

impl DatagramProbe {
    /// Sends the datagram.
    ///
    /// # Errors
    /// This host has no socket or no route for it.
    pub fn send(listener: SocketAddr, plan: &Plan) -> io::Result<DatagramProbe> {
        let socket = match listener {
            SocketAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)),
            SocketAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)),
        }?;
        socket.set_nonblocking(true)?;
        socket.send_to(&request(plan.seed), listener)?;
        Ok(DatagramProbe(socket))
    }

    /// Ends the probe.
    pub fn finish(self) -> PortState {
        let mut reply = [0; REPLY.len()];
        match self.0.recv(&mut reply) {
            Ok(_) if reply == REPLY => PortState::Open,
            Ok(_) | Err(_) => PortState::Silent,
        }
    }
}

impl Flows {
    /// Answers an arrival if it is a probe, and returns whether it was.
    #[cold]
    pub(super) fn answer_probe(&self, ring: &Option<Reactor>, arrival: &Arrival, copy: Option<&[u8]>) -> bool {
        let datagram = self.received(ring, copy).get(arrival.range.clone());
        let Some((datagram, listener)) = datagram.zip(self.state.listeners.get(arrival.listener)) else {
            return false;
        };
        let is_probe = datagram.starts_with(PREFIX) && datagram == request(listener.listener_state.base.seed());
        if is_probe {
            // The peer repeats an unanswered probe.
            sendto(&listener.socket, REPLY, SendFlags::DONTWAIT, &arrival.id.client()).ok();
        }
        is_probe
    }
}
