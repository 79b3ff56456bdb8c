//! The old process's side: copies sessions without changing them, and releases them after the commit.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::{SSL_REQUESTS, TLS_VERSIONS};
use crate::core::session::{Half, Side, State};
use crate::core::slab::Key;
use crate::state::upgrade::format::{self, BufferId, Connection, Phase, Profile, WorkerState};
use crate::state::upgrade::{Buffers, Outgoing};
use crate::tcp::record::{Pending, Port, Ready, Record};
use crate::tcp::sessions::Sessions;
use crate::tcp::start_tls::ClientStart;
use crate::tcp::tls_state::{Stage, Tls};

/// Slots that are visited, and bytes that are copied, before traffic has its turn again.
const COPY_SLOTS: u32 = 4096;
const COPY_BYTES: usize = 1 << 20;

impl Sessions {
    /// Copies some buffers, from slot `from` on; also returns where to continue.
    pub(crate) fn copy_buffers(&self, from: u32) -> (Buffers, Option<u32>) {
        let (mut buffers, mut next) = (Buffers::new(), from);
        let end = self.records.slots().min(from.saturating_add(COPY_SLOTS));
        while next < end && buffers.payload.len() < COPY_BYTES {
            if let Some((key, record)) = self.movable(next) {
                for (id, bytes) in Side::BOTH
                    .into_iter()
                    .filter_map(|side| record.buffer(self.worker_index, key, side))
                {
                    buffers.push(id, bytes);
                }
            }
            next += 1;
        }
        (buffers, (next < self.records.slots()).then_some(next))
    }

    /// Adds the movable sessions to `state`; returns their buffers that are not `copied`. None may be in the ring.
    pub(crate) fn export(
        &self,
        state: &mut WorkerState,
        outgoing: &mut Outgoing,
        copied: &BTreeSet<BufferId>,
    ) -> Buffers {
        let mut buffers = Buffers::new();
        let mut profiles = BTreeMap::new();
        for (key, record) in (0..self.records.slots()).filter_map(|index| self.movable(index)) {
            let session = &record.stats;
            let identity = (
                Rc::as_ptr(&session.listener),
                session.endpoint.as_ref().map(Rc::as_ptr),
                Rc::as_ptr(&record.session_settings),
            );
            let profile = *profiles.entry(identity).or_insert_with(|| {
                state.profiles.push(record.profile(self.leases.covers(record)));
                state.profiles.len() - 1
            });
            let halves = Side::BOTH.map(|side| {
                let buffer = record.buffer(self.worker_index, key, side);
                if let Some((id, bytes)) = buffer.filter(|(id, _)| !copied.contains(id)) {
                    buffers.push(id, bytes);
                }
                record.export_half(side, buffer.map(|(id, _)| id), outgoing)
            });
            state.connections.push(Connection {
                key: (key.index, key.generation),
                profile,
                phase: record.export_phase(),
                client: record.client.export(outgoing),
                endpoint: record.endpoint.as_ref().map(|port| port.export(outgoing)),
                halves,
                stats: session.export(),
                hello: record.export_hello(),
                start_tls: record.tls.as_deref().map(Tls::export_start).unwrap_or_default(),
                proxy_header: record.proxy_header().map(|header| format::ProxyHeader {
                    peer: header.peer,
                    dialled: header.dialled,
                    tlvs: header.tlvs.as_bytes().to_vec(),
                }),
                is_held: record.affinity_ref.is_some(),
            });
        }
        state.connection_keys = self.records.used_keys();
        buffers
    }

    /// How many sessions there are, movable or not.
    pub(crate) fn count(&self) -> usize {
        self.records.len()
    }

    /// Forgets the exported sessions. They are not logged as closed, and their connections notice nothing.
    pub(crate) fn release_exported(&mut self) {
        for index in 0..self.records.slots() {
            let Some(key) = self.movable(index).map(|(key, _)| key) else {
                continue;
            };
            self.timers.disarm(&mut self.records, key);
            let Some(mut record) = self.records.remove(key) else {
                continue;
            };
            for side in Side::BOTH {
                if let Some(port) = record.port(side) {
                    // Closing does not remove a socket from epoll while another process has it open.
                    port.unwatch(&self.epoll).ok();
                }
            }
            self.shared
                .release_buffer(&record.stats.listener, record.unrouted().unwrap_or(0));
            self.endpoint_sockets -= u64::from(record.endpoint.is_some());
            for pending in std::mem::take(&mut record.pending) {
                self.transfer.abandon(&record.stats.listener, pending);
            }
            self.release_capacity();
        }
    }

    fn movable(&self, index: u32) -> Option<(Key, &Record)> {
        let key = self.records.key(index)?;
        let record = self.records.get(key)?;
        let is_plain = (record.tls.as_ref())
            .is_none_or(|tls| !matches!(tls.stage, Stage::Answering(_) | Stage::Handshake(_) | Stage::Dialing));
        (is_plain && record.is_spliceable() && record.machine.state() != State::Closed).then_some((key, record))
    }
}

impl Record {
    /// The buffered bytes from a side.
    fn buffer(&self, worker_index: usize, key: Key, from: Side) -> Option<(BufferId, &[u8])> {
        let Pending::Buffered(buffered) = &self.pending[from.index()] else {
            return None;
        };
        let id = BufferId {
            worker: worker_index,
            key: (key.index, key.generation),
            half: from.index(),
            received: self.stats.bytes[from.index()],
            length: buffered.bytes.len(),
        };
        Some((id, &*buffered.bytes))
    }

    fn profile(&self, needs_lease: bool) -> Profile {
        let (names, timeouts) = (&self.stats.listener.names, &self.session_settings.timeouts);
        Profile {
            socket: names.socket,
            first_port: names.first_port,
            listener: names.listener.as_ref().clone(),
            route: names.route.as_ref().to_owned(),
            endpoint: self.stats.endpoint.as_ref().map(|endpoint| endpoint.address),
            first_byte_timeout: timeouts.first_byte,
            idle_timeout: timeouts.idle,
            write_stall_timeout: timeouts.write_stall,
            max_duration: timeouts.duration,
            hears_keepalive: timeouts.hears_keepalive,
            needs_lease,
        }
    }

    fn export_phase(&self) -> Phase {
        if let Some(buffered) = self.partial_header() {
            return Phase::ProxyHeader(buffered.to_vec());
        }
        if let Some(Stage::Hello(_, reader)) = self.tls.as_ref().map(|tls| &tls.stage) {
            return Phase::ClientHello(reader.with(&[]));
        }
        let dial = self.dial.as_ref();
        dial.map_or(Phase::Relaying, |dial| Phase::Connecting(dial.hash))
    }

    fn export_half(&self, from: Side, buffer: Option<BufferId>, outgoing: &mut Outgoing) -> format::Half {
        match (&self.pending[from.index()], buffer, self.machine.state()) {
            (Pending::Buffered(buffered), Some(id), _) => format::Half::Buffered {
                id,
                sent: buffered.sent,
            },
            (Pending::Piped(pipe, bytes), ..) => format::Half::Piped {
                read: outgoing.add(&pipe.read),
                write: outgoing.add(&pipe.write),
                bytes: *bytes,
            },
            (_, _, State::Relaying { halves, .. }) => match halves[from.index()] {
                Half::Receiving | Half::Filling => format::Half::Empty,
                Half::Sending { .. } | Half::Draining { .. } => format::Half::Failed,
                Half::Ended => format::Half::Ended,
            },
            (_, _, State::Greeting | State::Dialing | State::Closed) => format::Half::Empty,
        }
    }

    fn export_hello(&self) -> Option<format::Hello> {
        let hello = self.tls.as_ref()?.hello.as_ref()?;
        let minor_version = TLS_VERSIONS.iter().position(|version| *version == hello.version)?;
        Some(format::Hello {
            name: hello.name.as_deref().map(str::to_owned),
            protocols: hello.protocols.as_deref().map(str::to_owned),
            minor_version: u8::try_from(minor_version).ok()?,
        })
    }
}

impl Tls {
    fn export_start(&self) -> format::StartTls {
        let endpoint = SSL_REQUESTS.iter().position(|state| *state == self.ssl_request);
        format::StartTls {
            negotiation: match self.client_start {
                ClientStart::Negotiating(negotiation) => Some(negotiation),
                ClientStart::Direct | ClientStart::Requested => None,
            },
            client_has_requested: self.client_start == ClientStart::Requested,
            endpoint: endpoint.unwrap_or(0),
        }
    }
}

impl Port {
    fn export(&self, outgoing: &mut Outgoing) -> format::Socket {
        format::Socket {
            descriptor: outgoing.add(&self.socket),
            is_broken: self.ready.any(Ready::BROKEN),
            has_urgent_data: self.ready.any(Ready::URGENT),
        }
    }
}
