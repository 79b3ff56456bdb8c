//! The state of one TCP session.

use std::num::{NonZeroI32, NonZeroU32};
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;

use rustix::event::epoll::EventFlags;

use crate::admission::Permit;
use crate::core::selection::Attempt;
use crate::core::session::{Session, Side};
use crate::core::slab::Slab;
use crate::core::splicing::ShortSplices;
use crate::core::stall::StallWatch;
use crate::core::wheel::{Link, Links};
use crate::io::sockets;
use crate::listener::ListenerState;
use crate::listener::settings::SessionSettings;
use crate::state::affinity::AffinityRef;
use crate::state::limits::endpoint_slots::EndpointSlot;
use crate::tcp::interest::Interest;
use crate::tcp::kernel_handover::HandoverState;
use crate::tcp::pipe::Pipe;
use crate::tcp::proxy_inbound::ProxyInbound;
use crate::tcp::stats::{SessionStats, Sockets};
use crate::tcp::tls_state::Tls;
use crate::tcp::uring::{Promotion, UringSession};

/// The default TCP MSS, which fits every path (RFC 9293, 3.7.1).
const DEFAULT_MSS: usize = 536;

/// One session: at most 320 bytes with what the slab adds, see the test.
#[derive(Debug)]
pub(super) struct Record {
    pub(super) machine: Session,
    pub(super) stats: SessionStats,
    /// The settings from the session's initial plan.
    pub(super) session_settings: Rc<SessionSettings>,
    /// Set if there is a write stall timeout.
    pub(super) stall: Option<Box<StallWatch>>,
    pub(super) segment_sample: Option<SegmentSample>,
    pub(super) link: Link,
    /// Whether the session has yielded and is in the run queue.
    pub(super) queued: bool,
    pub(super) client: Port,
    /// `None` between two attempts.
    pub(super) endpoint: Option<Port>,
    /// Pending bytes from the client and from the endpoint.
    pub(super) pending: [Pending; 2],
    /// `None` once connected.
    pub(super) dial: Option<Dial>,
    /// `None` on ports of other protocols.
    pub(super) tls: Option<Box<Tls>>,
    /// `None` where no PROXY header came, or is expected.
    pub(super) proxy_inbound: Option<Box<ProxyInbound>>,
    /// The reference to the client's affinity entry, if the pool has any.
    pub(super) affinity_ref: Option<Box<AffinityRef>>,
    /// The admission permit, if the listener has limits.
    pub(super) permit: Option<Box<Permit>>,
    /// The endpoint slot, if the endpoint has a connection limit.
    pub(super) slot: Option<Box<EndpointSlot>>,
    pub(super) handover: HandoverState,
    pub(super) promotion: Promotion,
    /// Set while the session is in the ring.
    pub(super) uring: Option<Box<UringSession>>,
}

/// A sample of the client's segment count, for detecting keepalive probes.
#[derive(Clone, Copy, Debug)]
pub(super) struct SegmentSample {
    /// Identifies the idle period of the sample.
    pub(super) idle_period: u32,
    pub(super) segments: NonZeroU32,
}

/// The state needed only while connecting.
#[derive(Debug)]
pub(super) struct Dial {
    pub(super) listener_state: Rc<ListenerState>,
    pub(super) hash: u64,
    pub(super) attempt: Attempt,
}

impl Record {
    pub(super) fn new(
        machine: Session,
        mut stats: SessionStats,
        session_settings: &Rc<SessionSettings>,
        client: OwnedFd,
    ) -> Record {
        stats.socket = NonZeroI32::new(client.as_raw_fd());
        Record {
            machine,
            stats,
            session_settings: Rc::clone(session_settings),
            stall: None,
            segment_sample: None,
            link: Link::default(),
            queued: false,
            client: Port::client(client),
            endpoint: None,
            pending: [Pending::Empty, Pending::Empty],
            dial: None,
            tls: None,
            proxy_inbound: None,
            affinity_ref: None,
            permit: None,
            slot: None,
            handover: HandoverState::default(),
            promotion: Promotion::default(),
            uring: None,
        }
    }

    /// A side's socket, if it currently has one.
    pub(super) fn port(&mut self, side: Side) -> Option<&mut Port> {
        match side {
            Side::Client => Some(&mut self.client),
            Side::Endpoint => self.endpoint.as_mut(),
        }
    }

    pub(super) fn sockets(&self) -> Sockets<'_> {
        Sockets {
            client: &self.client.socket,
            endpoint: self.endpoint.as_ref().map(|port| &port.socket),
            hello: self.tls.as_ref().and_then(|tls| tls.hello.as_ref()),
            peer: self.proxy_peer(),
            identity: self.tls.as_ref().and_then(|tls| tls.identity.as_ref()),
        }
    }
}

impl Links for Slab<Record> {
    fn link(&mut self, index: u32) -> Option<&mut Link> {
        self.tenant_mut(index).map(|record| &mut record.link)
    }
}

/// Bytes of one direction that were received and not yet sent.
#[derive(Debug, Default)]
pub(super) enum Pending {
    #[default]
    Empty,
    /// This many in the worker's scratch buffer; only until the operation that follows the receive.
    Scratch(usize),
    /// Buffered for a slow receiver. Boxed, because few sessions need it.
    Buffered(Box<Buffered>),
    /// This many bytes are encrypted and wait in the TLS stream.
    Encrypted(usize),
    /// In a pipe.
    Piped(Pipe, NonZeroU32),
}

impl Pending {
    /// Buffers bytes for the receiver.
    pub(super) fn keep(bytes: Box<[u8]>) -> Pending {
        Pending::Buffered(Box::new(Buffered { bytes, sent: 0 }))
    }

    /// Bytes that wait for the receiver.
    pub(super) fn waiting(&self) -> u64 {
        match self {
            Pending::Empty => 0,
            Pending::Scratch(bytes) | Pending::Encrypted(bytes) => *bytes as u64,
            Pending::Buffered(buffered) => (buffered.bytes.len() - buffered.sent) as u64,
            Pending::Piped(_, bytes) => u64::from(bytes.get()),
        }
    }
}

/// Bytes that wait for a slow receiver.
#[derive(Debug)]
pub(super) struct Buffered {
    pub(super) bytes: Box<[u8]>,
    pub(super) sent: usize,
}

/// One socket of a session, with its cached readiness.
#[derive(Debug)]
pub(super) struct Port {
    pub(super) socket: OwnedFd,
    pub(super) ready: Ready,
    pub(super) watched: Interest,
    /// Consecutive short splices from this socket.
    pub(super) short_splices: ShortSplices,
}

impl Port {
    /// An accepted socket. It inherits `TCP_NODELAY` and starts out writable.
    pub(super) fn client(socket: OwnedFd) -> Port {
        Port {
            socket,
            ready: Ready(Ready::NODELAY.0 | Ready::WRITABLE.0),
            watched: Interest::None,
            short_splices: ShortSplices::default(),
        }
    }

    pub(super) fn endpoint(socket: OwnedFd) -> Port {
        Port {
            socket,
            ready: Ready(0),
            watched: Interest::None,
            short_splices: ShortSplices::default(),
        }
    }

    /// Sets `TCP_NODELAY` lazily; call before each send. Nagle's algorithm never delays the first segment, so a session
    /// with one small request saves the system call.
    pub(super) fn before_send(&mut self, bytes: usize, first: bool) {
        let leaves_at_once = self.ready.any(Ready::NODELAY) || (first && bytes <= DEFAULT_MSS);
        if !leaves_at_once {
            self.ready.set(Ready::NODELAY);
            sockets::set_nodelay(&self.socket);
        }
    }
}

/// Cached edge-triggered readiness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ready(u8);

impl Ready {
    /// A receive may succeed.
    pub(super) const READABLE: Ready = Ready(1);
    /// A send may succeed.
    pub(super) const WRITABLE: Ready = Ready(2);
    /// The FIN was there at the last event.
    pub(super) const HUNG_UP: Ready = Ready(4);
    /// All data before the FIN has been read, so the next receive would return EOF.
    pub(super) const AT_END: Ready = Ready(8);
    /// The socket has a pending error.
    pub(super) const ERROR: Ready = Ready(16);
    /// A send failed. After the remaining data is read, the connection counts as reset even if a receive returns EOF.
    pub(super) const BROKEN: Ready = Ready(32);
    /// Urgent data was announced: a receive stops at its mark, so a short one does not mean that there is no more.
    pub(super) const URGENT: Ready = Ready(64);

    /// `TCP_NODELAY` is set.
    pub(super) const NODELAY: Ready = Ready(128);

    /// An EOF, an error or urgent data is pending.
    pub(super) const UNUSUAL: Ready =
        Ready(Self::HUNG_UP.0 | Self::AT_END.0 | Self::ERROR.0 | Self::BROKEN.0 | Self::URGENT.0);

    /// A short receive does not prove that the socket is drained.
    pub(super) const MAY_READ_SHORT: Ready = Ready(Self::ERROR.0 | Self::BROKEN.0 | Self::URGENT.0);

    pub(super) const fn any(self, flags: Ready) -> bool {
        self.0 & flags.0 != 0
    }

    pub(super) fn set(&mut self, flags: Ready) {
        self.0 |= flags.0;
    }

    pub(super) fn clear(&mut self, flags: Ready) {
        self.0 &= !flags.0;
    }

    /// Merges an epoll event into the flags.
    pub(super) fn note(&mut self, event: EventFlags) {
        // A failed socket counts as readable, so that a receive reports the error.
        if event.intersects(EventFlags::IN | EventFlags::RDHUP | EventFlags::HUP | EventFlags::ERR | EventFlags::PRI) {
            self.set(Ready::READABLE);
        }
        if event.contains(EventFlags::OUT) {
            self.set(Ready::WRITABLE);
        }
        if event.contains(EventFlags::RDHUP) {
            self.set(Ready::HUNG_UP);
        }
        if event.contains(EventFlags::ERR) {
            self.set(Ready::ERROR);
        }
        if event.contains(EventFlags::PRI) {
            self.set(Ready::URGENT);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_record_fits_344_bytes() {
        let slot = Slab::<Record>::SLOT_BYTES;
        assert!(slot <= 344, "a session has grown to {slot} bytes");
    }
}
