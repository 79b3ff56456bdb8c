//! The data plane's state as it passes between processes, in postcard.
//!
//! Fields are encoded by position, so any change needs a new [`FORMAT`]. Times are microseconds of the data plane's
//! clock, whose origin the new process inherits.

use std::net::{IpAddr, SocketAddr};
use std::num::{NonZeroU16, NonZeroU32, NonZeroU64};
use std::time::Duration;

use guideway_accounting::handover::quic::Traffic;
use guideway_plan::node::SocketKey;
use guideway_plan::pin::PoolNumber;
use guideway_plan::plan::{ListenerName, Why};
use guideway_plan::session::TablePosition;
use serde::{Deserialize, Serialize};

use crate::core::affinity::upgrade::AffinityEntry;
use crate::core::postgres::Negotiation;
use crate::state::flows::replicas::QuicState;

/// The version of the data plane's upgrade format.
pub const FORMAT: u32 = 1;

/// An index into the file descriptors that come with a [`WorkerState`].
pub(crate) type Descriptor = usize;

/// The beginning of each part of an upgrade.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Payload {
    /// Followed by any number of [`BufferId`]s, each followed by its bytes.
    Buffers,
    Affinity(Vec<AffinityEntry>),
    /// Followed by [`Flow::quic`] of every flow, and then by [`Profile::needs_lease`] of every profile, as far as any is set.
    Worker(WorkerState),
}

/// Names bytes that wait for a slow receiver. A buffer is never modified, and the next one of the same direction has
/// another `received` or `length`, so an earlier copy with the same ID is still valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct BufferId {
    #[serde(rename = "seat")] // Released processes read this name.
    pub(crate) worker: usize,
    pub(crate) key: (u32, u32),
    pub(crate) half: usize,
    pub(crate) received: u64,
    pub(crate) length: usize,
}

/// Everything that one worker hands over.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct WorkerState {
    /// How many file descriptors come with it.
    pub(crate) descriptors: usize,
    pub(crate) listeners: Vec<(SocketKey, Descriptor)>,
    /// Connections that io_uring has accepted, and that are no sessions yet.
    pub(crate) accepted: Vec<(SocketKey, Descriptor)>,
    pub(crate) profiles: Vec<Profile>,
    pub(crate) connections: Vec<Connection>,
    pub(crate) flows: Vec<Flow>,
    /// The slab's slots and its next unused generation.
    pub(crate) connection_keys: (u32, u32),
    pub(crate) flow_keys: (u32, u32),
}

/// Settings shared by many connections.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Profile {
    pub(crate) socket: SocketKey,
    pub(crate) first_port: Option<u16>,
    pub(crate) listener: ListenerName,
    pub(crate) route: String,
    pub(crate) endpoint: Option<SocketAddr>,
    pub(crate) first_byte_timeout: Option<Duration>,
    pub(crate) idle_timeout: Duration,
    pub(crate) write_stall_timeout: Option<Duration>,
    pub(crate) max_duration: Option<Duration>,
    pub(crate) hears_keepalive: bool,
    /// It is in the trailer of the worker's part.
    #[serde(skip)]
    pub(crate) needs_lease: bool,
}

/// A TCP session.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Connection {
    /// Index and generation, which are part of its ID.
    pub(crate) key: (u32, u32),
    /// An index into [`WorkerState::profiles`].
    pub(crate) profile: usize,
    pub(crate) phase: Phase,
    pub(crate) client: Socket,
    pub(crate) endpoint: Option<Socket>,
    /// Pending bytes from the client and from the endpoint.
    pub(crate) halves: [Half; 2],
    pub(crate) stats: Stats,
    pub(crate) hello: Option<Hello>,
    pub(crate) start_tls: StartTls,
    pub(crate) proxy_header: Option<ProxyHeader>,
    /// It has an affinity entry, or counts for least connections.
    pub(crate) is_held: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// With the bytes of it that were read.
    ProxyHeader(Vec<u8>),
    /// Likewise.
    ClientHello(Vec<u8>),
    /// With the hash that selects its endpoints.
    Connecting(u64),
    Relaying,
}

/// A socket, with what the kernel has reported and will not report again.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Socket {
    pub(crate) descriptor: Descriptor,
    pub(crate) is_broken: bool,
    pub(crate) has_urgent_data: bool,
}

/// One direction of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Half {
    Empty,
    Buffered {
        id: BufferId,
        sent: usize,
    },
    Piped {
        read: Descriptor,
        write: Descriptor,
        bytes: NonZeroU32,
    },
    /// A send has failed; the session ends once the other direction is flushed.
    Failed,
    /// The FIN was passed on.
    Ended,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Stats {
    pub(crate) client: SocketAddr,
    pub(crate) opened: u64,
    pub(crate) dialed: u64,
    /// Once the endpoint has answered, it equals `touched` if the client has sent the last data, and is less otherwise.
    pub(crate) asked: u64,
    pub(crate) touched: u64,
    pub(crate) bytes: [u64; 2],
    pub(crate) tries: u8,
    pub(crate) why: Option<Why>,
    pub(crate) place: TablePosition,
    pub(crate) connect_errno: Option<NonZeroU16>,
    pub(crate) marks: u8,
    pub(crate) quiet_ds: Option<NonZeroU16>,
    pub(crate) header_sent: Option<NonZeroU64>,
}

/// The ClientHello of a passthrough session.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) name: Option<String>,
    pub(crate) protocols: Option<String>,
    /// The x of TLS 1.x.
    pub(crate) minor_version: u8,
}

/// How far PostgreSQL's SSLRequest has got.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct StartTls {
    /// While the client's request is read.
    pub(crate) negotiation: Option<Negotiation>,
    pub(crate) client_has_requested: bool,
    /// Toward the endpoint: off, due, sent or accepted, from 0.
    pub(crate) endpoint: usize,
}

/// An inbound PROXY protocol header.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProxyHeader {
    pub(crate) peer: SocketAddr,
    pub(crate) dialled: SocketAddr,
    pub(crate) tlvs: Vec<u8>,
}

/// A UDP flow.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Flow {
    pub(crate) key: (u32, u32),
    pub(crate) listener: Descriptor,
    pub(crate) socket: Descriptor,
    pub(crate) client: SocketAddr,
    /// Of an IPv6 client; serde drops it from `client`.
    pub(crate) scope_id: u32,
    pub(crate) dialled: SocketAddr,
    /// Its entry of the pool under per-datagram balancing, or its number among the QUIC flows of one client socket.
    pub(crate) split: Option<u16>,
    pub(crate) endpoint: SocketAddr,
    pub(crate) source: (IpAddr, u16),
    pub(crate) tries: u8,
    pub(crate) why: Why,
    pub(crate) place: TablePosition,
    pub(crate) opened: u64,
    pub(crate) touched: u64,
    /// When the client last sent.
    pub(crate) heard: u64,
    pub(crate) bytes: [u64; 2],
    pub(crate) datagrams: [u64; 2],
    pub(crate) is_removed: bool,
    pub(crate) no_gso: [bool; 2],
    pub(crate) has_gro: bool,
    pub(crate) pin_serial: u64,
    /// It has an affinity entry, or counts for least connections.
    pub(crate) is_held: bool,
    /// Its next datagram needs a PROXY protocol header.
    pub(crate) needs_header: bool,
    pub(crate) amplification: Option<(u64, u64, u32, bool)>,
    /// It is in the trailer of the worker's part.
    #[serde(skip)]
    pub(crate) quic: Option<QuicFlow>,
}

/// The QUIC part of a [`Flow`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct QuicFlow {
    pub(crate) pool: PoolNumber,
    pub(crate) state: QuicState,
    /// Whether it is to be handed over to the kernel, or has been.
    pub(crate) is_for_kernel: bool,
    pub(crate) has_nat_port: bool,
    /// The part of the kernel's counters that its own include.
    pub(crate) counted: Option<Traffic>,
}

impl WorkerState {
    /// Encodes it as a [`Payload::Worker`].
    pub(crate) fn into_payload(mut self) -> Vec<u8> {
        let quic: Vec<_> = self.flows.iter_mut().map(|flow| flow.quic.take()).collect();
        let leased = Vec::from_iter(self.profiles.iter().map(|profile| profile.needs_lease));
        let mut payload = encode(&Payload::Worker(self));
        if quic.iter().any(Option::is_some) || leased.contains(&true) {
            payload.extend(encode(&quic));
        }
        if leased.contains(&true) {
            payload.extend(encode(&leased));
        }
        payload
    }

    /// Decodes the bytes that follow its [`Payload::Worker`].
    pub(crate) fn read_trailer(&mut self, trailer: &[u8]) -> postcard::Result<()> {
        if !trailer.is_empty() {
            let (quic, rest): (Vec<Option<QuicFlow>>, _) = postcard::take_from_bytes(trailer)?;
            let leased: Vec<bool> = if rest.is_empty() {
                Vec::new()
            } else {
                postcard::from_bytes(rest)?
            };
            (self.profiles.iter_mut().zip(leased)).for_each(|(profile, leased)| profile.needs_lease = leased);
            self.flows
                .iter_mut()
                .zip(quic)
                .for_each(|(flow, quic)| flow.quic = quic);
        }
        Ok(())
    }
}

/// These types have no value that postcard rejects; if one did, the new process would reject the empty result.
pub(crate) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(value).unwrap_or_default()
}

#[cfg(test)]
mod released;
