//! The state of one UDP flow.

use std::os::fd::OwnedFd;
use std::rc::Rc;

use guideway_plan::plan::ClientPrefix;
use guideway_plan::session::{Performance, RateMeter, TablePosition};

use crate::admission::flow::FlowGuard;
use crate::core::flow::Flow;
use crate::core::flow_id::FlowId;
use crate::core::retry_buffer::Last;
use crate::core::selection::Attempt;
use crate::core::session::Side;
use crate::core::slab::{Key, Slab};
use crate::core::time::Micros;
use crate::core::wheel::{Link, Links};
use crate::state::affinity::AffinityRef;
use crate::state::flows::ports::Lease;
use crate::telemetry::EndpointCounters;
use crate::udp::listener_socket::UdpListenerState;
use crate::udp::proxy_outbound::ProxyHeader;
use crate::udp::quic::QuicFlow;

/// One flow: at most 288 bytes, see the test.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) id: FlowId,
    /// The client prefix under which the flow was counted.
    pub(super) client_prefix: ClientPrefix,
    pub(super) flow: Flow,
    /// The flow's listener socket.
    pub(super) listener: Key,
    /// The listener's state as of the last refresh.
    pub(super) listener_state: Rc<UdpListenerState>,
    pub(super) attempt: Attempt,
    /// The table row and generation of the first endpoint selection.
    pub(super) table_position: TablePosition,
    pub(super) endpoint: Rc<EndpointCounters>,
    /// Connected to the endpoint.
    pub(super) socket: OwnedFd,
    pub(super) lease: Lease,
    pub(super) link: Link,
    pub(super) opened: Micros,
    /// The time to the first reply in microseconds.
    pub(super) response_us: Option<std::num::NonZeroU32>,
    /// Bytes received from the client and from the endpoint.
    pub(super) bytes: [u64; 2],
    pub(super) meter: RateMeter,
    /// Whether GSO is disabled toward the client and toward the endpoint.
    pub(super) no_gso: [bool; 2],
    /// The largest GSO segment size that the kernel has accepted through io_uring, per side.
    pub(super) gso_verified: [u16; 2],
    /// Whether GRO is enabled. It is off at first, because it slows down single datagrams.
    pub(super) has_gro: bool,
    /// The round in which its socket was last ready.
    pub(super) round: u32,
    /// Whether a multishot receive is active on the socket.
    pub(super) armed: bool,
    pub(super) pin: Pin,
    /// The serial of the newest hold in the cluster at its client's last datagram.
    pub(super) pin_serial: u64,
    /// The reference to the client's affinity entry, if the pool has any.
    pub(super) affinity_ref: Option<Box<AffinityRef>>,
    /// The last datagram saved for a retry.
    pub(super) saved: Last,
    /// The PROXY header for the next datagram.
    pub(super) proxy_header: Option<Box<ProxyHeader>>,
    /// Rate and amplification limits, if the listener has any.
    pub(super) guard: Option<Box<FlowGuard>>,
    /// Its server name and connection IDs, if its listener socket reads QUIC.
    pub(super) quic: Option<Box<QuicFlow>>,
}

/// Whether a flow needs a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pin {
    /// The tables select the flow's endpoint.
    None,
    /// The flow was redispatched, and the decision is deferred.
    Later,
    /// A table selects another endpoint, and a pin has been requested.
    Needed,
}

impl Record {
    pub(super) fn count_bytes(&mut self, from: Side, bytes: usize, now: Micros) {
        if bytes > 0 {
            self.bytes[from.index()] += bytes as u64;
            self.meter.add(now.millis(), from.share(bytes as u64));
        }
    }

    pub(super) fn performance(&self) -> Performance {
        Performance {
            response_us: self.response_us.map(std::num::NonZeroU32::get),
            ..Performance::default()
        }
    }
}

impl Links for Slab<Record> {
    fn link(&mut self, index: u32) -> Option<&mut Link> {
        self.tenant_mut(index).map(|record| &mut record.link)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flow_record_fits_288_bytes() {
        let size = size_of::<Record>();
        assert!(size <= 288, "a flow record has grown to {size} bytes");
    }
}
