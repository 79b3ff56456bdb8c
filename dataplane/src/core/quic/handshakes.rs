//! Holds the first datagrams of new connections until their ClientHello is complete.
//!
//! Source addresses are unverified, so memory and time are bounded. The namespace with the most bytes loses
//! its oldest first: a real client's datagrams arrive back to back, so a flood would have to fill the whole buffer between two of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::header::{ConnectionId, LongHeader, MIN_INITIAL_BYTES, PacketType};
use super::initial::{CryptoStream, InitialError, crypto_frames};
use crate::core::client_hello::Hello;
use crate::core::drops::DropReason;
use crate::core::flow_id::FlowId;
use crate::core::idle_entries::NamespaceId;
use crate::core::slab::Key;
use crate::core::time::Micros;

/// One client socket can start several connections at once.
type HandshakeId = (FlowId, ConnectionId);

/// One worker's incomplete handshakes.
#[derive(Debug, Default)]
pub struct Handshakes {
    pending: BTreeMap<HandshakeId, Pending>,
    by_age: BTreeMap<u64, HandshakeId>,
    /// The bytes and serials of each namespace.
    by_namespace: BTreeMap<NamespaceId, (usize, BTreeSet<u64>)>,
    next_serial: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Pending {
    serial: u64,
    namespace: NamespaceId,
    listener: Key,
    deadline: Micros,
    stream: CryptoStream,
    datagrams: Vec<Box<[u8]>>,
}

/// The result of adding a datagram.
#[derive(Debug, PartialEq, Eq)]
pub enum Progress {
    /// It is buffered.
    Incomplete,
    /// The ClientHello, and all datagrams of the connection in the order of their arrival.
    Complete(Hello, Vec<Box<[u8]>>),
    /// It starts no connection, but may belong to an existing one.
    Undecryptable,
    /// This many datagrams are dropped.
    Dropped(DropReason, usize),
}

/// A handshake that has timed out or was evicted.
#[derive(Debug, PartialEq, Eq)]
pub struct Abandoned {
    /// The socket that received it.
    pub listener: Key,
    /// Its addresses.
    pub id: FlowId,
    /// Why its datagrams are dropped.
    pub reason: DropReason,
    /// How many they are.
    pub datagrams: usize,
}

impl Handshakes {
    /// Memory for all handshakes. Beyond it, [`Handshakes::take_abandoned`] evicts the oldest.
    pub const MAX_BYTES: usize = 8 << 20;
    /// Bytes of one handshake's datagrams. Further datagrams are dropped.
    pub(crate) const MAX_DATAGRAM_BYTES: usize = 48 << 10;
    /// Datagrams of one handshake. Further ones are dropped.
    pub(crate) const MAX_DATAGRAMS: usize = 32;
    /// How long a ClientHello may take: enough for two retransmissions.
    pub const TIMEOUT: Duration = Duration::from_secs(5);

    /// Adds a datagram that starts with an Initial or 0-RTT packet.
    pub fn push(
        &mut self,
        listener: Key,
        id: FlowId,
        header: &LongHeader<'_>,
        datagram: &[u8],
        now: Micros,
    ) -> Progress {
        self.push_in((NamespaceId::default(), listener), id, header, datagram, now)
    }

    /// As [`Handshakes::push`], charged to the namespace of the listener.
    pub(crate) fn push_in(
        &mut self,
        (namespace, listener): (NamespaceId, Key),
        id: FlowId,
        header: &LongHeader<'_>,
        datagram: &[u8],
        now: Micros,
    ) -> Progress {
        let Some(destination) = ConnectionId::new(header.destination) else {
            return Progress::Dropped(DropReason::MalformedPacket, 1);
        };
        let id = (id, destination);
        let frames = match header.packet_type() {
            PacketType::Initial if datagram.len() < MIN_INITIAL_BYTES => {
                return Progress::Dropped(DropReason::InitialTooSmall, 1);
            }
            PacketType::Initial => match crypto_frames(datagram) {
                Ok(frames) => frames,
                Err(InitialError::Undecryptable) => return Progress::Undecryptable,
                Err(InitialError::BadHello) => {
                    let buffered = self.remove(&id).map_or(0, |pending| pending.datagrams.len());
                    return Progress::Dropped(DropReason::BadHello, buffered + 1);
                }
            },
            _ if self.pending.contains_key(&id) => Vec::new(),
            // The client repeats early data that has overtaken its Initial.
            _ => return Progress::Dropped(DropReason::UnknownConnectionId, 1),
        };
        let mut pending = self.remove(&id).unwrap_or_else(|| {
            self.next_serial += 1;
            Pending {
                serial: self.next_serial,
                namespace,
                listener,
                deadline: now.after(Handshakes::TIMEOUT),
                stream: CryptoStream::default(),
                datagrams: Vec::new(),
            }
        });
        // Early data leaves half of the room to the rest of the ClientHello.
        let share = if frames.is_empty() { 2 } else { 1 };
        if pending.datagrams.len() >= Handshakes::MAX_DATAGRAMS / share
            || pending.datagram_bytes() + datagram.len() > Handshakes::MAX_DATAGRAM_BYTES / share
        {
            if !pending.datagrams.is_empty() {
                self.insert(id, pending);
            }
            return Progress::Dropped(DropReason::HelloBufferFull, 1);
        }
        pending.datagrams.push(datagram.into());
        let inserted = (frames.iter()).try_for_each(|(offset, data)| pending.stream.insert(*offset, data));
        match inserted.and_then(|()| pending.stream.hello()) {
            Ok(Some(hello)) => Progress::Complete(hello, pending.datagrams),
            Ok(None) => {
                self.insert(id, pending);
                Progress::Incomplete
            }
            Err(_) => Progress::Dropped(DropReason::BadHello, pending.datagrams.len()),
        }
    }

    /// Removes the oldest handshake if it has timed out or memory is exceeded. Call it until it returns `None`, after
    /// each [`Handshakes::push`] and at `Handshakes::next_deadline`.
    pub fn take_abandoned(&mut self, now: Micros) -> Option<Abandoned> {
        let (serial, reason) = if self.next_deadline()? <= now {
            (self.by_age.first_key_value()?.0, DropReason::HelloTimeout)
        } else if self.bytes > Handshakes::MAX_BYTES {
            let (_, serials) = self.by_namespace.values().max_by_key(|(bytes, _)| *bytes)?;
            (serials.first()?, DropReason::HelloBufferFull)
        } else {
            return None;
        };
        let id = *self.by_age.get(serial)?;
        let pending = self.remove(&id)?;
        Some(Abandoned {
            listener: pending.listener,
            id: id.0,
            reason,
            datagrams: pending.datagrams.len(),
        })
    }

    /// When the oldest handshake times out.
    pub(crate) fn next_deadline(&self) -> Option<Micros> {
        let (_, oldest) = self.by_age.first_key_value()?;
        Some(self.pending.get(oldest)?.deadline)
    }

    /// The memory in use.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn insert(&mut self, id: HandshakeId, pending: Pending) {
        self.bytes += pending.bytes();
        let (bytes, serials) = self.by_namespace.entry(pending.namespace).or_default();
        *bytes += pending.bytes();
        serials.insert(pending.serial);
        self.by_age.insert(pending.serial, id);
        self.pending.insert(id, pending);
    }

    fn remove(&mut self, id: &HandshakeId) -> Option<Pending> {
        let pending = self.pending.remove(id)?;
        self.by_age.remove(&pending.serial);
        self.bytes -= pending.bytes();
        let (bytes, serials) = self.by_namespace.get_mut(&pending.namespace)?;
        *bytes -= pending.bytes();
        serials.remove(&pending.serial);
        if serials.is_empty() {
            self.by_namespace.remove(&pending.namespace);
        }
        Some(pending)
    }
}

impl Pending {
    fn datagram_bytes(&self) -> usize {
        self.datagrams.iter().map(|datagram| datagram.len()).sum()
    }

    fn bytes(&self) -> usize {
        size_of::<Pending>() + 2 * size_of::<HandshakeId>() + self.stream.heap_bytes() + self.datagram_bytes()
    }
}
