//! Reads the inbound PROXY protocol header.
//!
//! If a header is required, connections without one are closed, and untrusted sources are closed at once. If it is
//! optional, an untrusted source's bytes are relayed unparsed. A trusted source that sends nothing before the timeout
//! then also proceeds without a header, since it may be waiting for the server to send first.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use guideway_accounting::HeaderKind;

use crate::core::close_reason::CloseReason;
use crate::core::proxy_protocol::{Header, HeaderReader, Instead, Reading, Tlvs, Version};
use crate::core::session::{Event, Side};
use crate::io::sockets;
use crate::listener::proxy_policy::ProxyPolicy;
use crate::listener::service::Service;
use crate::tcp::preread::{Preread, refused};
use crate::tcp::record::Record;
use crate::tcp::transfer::{Pulled, SCARCE_BYTES, pull};

/// The read size for a header. Payload read with it is buffered until the endpoint accepts.
const TAKEN: usize = 16 << 10;

/// A session's inbound PROXY state. Boxed, because few sessions have one.
#[derive(Debug)]
pub(super) struct ProxyInbound {
    /// `None` once the header has been read.
    reading: Option<Passing>,
    pub(super) conveyed: Option<Arc<ProxyHeader>>,
}

#[derive(Debug)]
struct Passing {
    reader: HeaderReader,
    optional: bool,
    /// Handles the connection after the header.
    service: Service,
}

/// The contents of an inbound PROXY header.
#[derive(Debug)]
pub(crate) struct ProxyHeader {
    /// The TCP peer that sent the header.
    pub(super) peer: SocketAddr,
    /// The original destination address.
    pub(crate) dialled: SocketAddr,
    /// Kept for the outbound header.
    pub(super) tlvs: Tlvs,
}

impl ProxyInbound {
    /// The state of an inherited session with a partial header.
    pub(super) fn resume(service: &Service, gate: &ProxyPolicy, held: &[u8]) -> ProxyInbound {
        let mut inbound = ProxyInbound::new(service, gate);
        if let Some(passing) = inbound.reading.as_mut().filter(|_| !held.is_empty()) {
            // These bytes were an incomplete header before, too.
            passing.reader.read(held).ok();
        }
        inbound
    }

    /// The state of an inherited session with a complete header.
    pub(super) fn complete(header: ProxyHeader) -> ProxyInbound {
        ProxyInbound {
            reading: None,
            conveyed: Some(Arc::new(header)),
        }
    }

    pub(super) fn new(service: &Service, gate: &ProxyPolicy) -> ProxyInbound {
        ProxyInbound {
            reading: Some(Passing {
                reader: HeaderReader::new(gate.settings.max_header_bytes),
                optional: gate.settings.optional,
                service: service.clone(),
            }),
            conveyed: None,
        }
    }
}

impl Record {
    /// The inbound PROXY header, if any.
    pub(super) fn conveyed(&self) -> Option<&Arc<ProxyHeader>> {
        self.entrance.as_ref()?.conveyed.as_ref()
    }

    /// The bytes of its header so far, while that is incomplete.
    pub(super) fn partial_header(&self) -> Option<&[u8]> {
        Some(self.entrance.as_ref()?.reading.as_ref()?.reader.held())
    }

    /// The TCP peer that sent the PROXY header.
    pub(super) fn conveyed_peer(&self) -> Option<SocketAddr> {
        self.conveyed().map(|conveyed| conveyed.peer)
    }

    /// Whether the PROXY header is still being read.
    pub(super) fn is_entering(&self) -> bool {
        let entrance = self.entrance.as_ref();
        entrance.is_some_and(|entrance| entrance.reading.is_some())
    }
}

impl Preread<'_> {
    /// Reads more of the header.
    pub(super) fn read_header(&mut self) -> Option<Event> {
        loop {
            let record = &mut *self.record;
            let passing = record.entrance.as_mut()?.reading.as_mut()?;
            let limit = if self.transfer.shared.buffers.is_spent() {
                SCARCE_BYTES
            } else {
                TAKEN
            };
            let scratch = &mut self.transfer.scratch[..limit];
            let bytes = match pull(&mut record.client, scratch) {
                Pulled::Bytes(bytes) => bytes,
                Pulled::Nothing => return None,
                Pulled::End if passing.reader.held().is_empty() => return Some(Event::Ended { side: Side::Client }),
                Pulled::End => return Some(refused(CloseReason::BadProxyHeader, false)),
                Pulled::Lost => return Some(Event::Reset { side: Side::Client }),
            };
            let taken = &scratch[..bytes];
            match passing.reader.read(taken) {
                Ok(Reading::More) => {}
                Ok(Reading::Whole(header, used)) => {
                    let rest = taken[used..].to_vec();
                    return self.pass(Some(header), rest);
                }
                Ok(Reading::Absent(_)) if passing.optional => {
                    let first = [passing.reader.held(), taken].concat();
                    return self.pass(None, first);
                }
                Ok(Reading::Absent(Instead::Tls)) => return Some(refused(CloseReason::ProxyTlsInstead, false)),
                Ok(Reading::Absent(Instead::Other)) => return Some(refused(CloseReason::ProxyMissing, false)),
                Err(error) => {
                    tracing::debug!(%error, peer = %record.account.client, "PROXY protocol header rejected");
                    return Some(refused(CloseReason::BadProxyHeader, false));
                }
            }
        }
    }

    /// The header took too long. Where it is optional, a silent client continues without one.
    pub(super) fn header_expired(&mut self) -> Option<Event> {
        let passing = self.record.entrance.as_ref()?.reading.as_ref()?;
        if passing.optional && passing.reader.held().is_empty() {
            return self.pass(None, Vec::new());
        }
        Some(refused(CloseReason::ProxyTimeout, false))
    }

    /// Continues after a complete header, or without an optional one. `first` is the payload read so far.
    fn pass(&mut self, header: Option<Header>, first: Vec<u8>) -> Option<Event> {
        let record = &mut *self.record;
        let entrance = record.entrance.as_mut()?;
        let Passing { service, .. } = entrance.reading.take()?;
        self.ledger.header_read(&record.account, header_kind(header.as_ref()));
        if let Some(header) = header
            && let Some(addresses) = header.addresses
        {
            let peer = std::mem::replace(&mut record.account.client, addresses.source());
            entrance.conveyed = Some(Arc::new(ProxyHeader {
                peer,
                dialled: addresses.destination(),
                tlvs: header.tlvs,
            }));
        } else {
            record.entrance = None;
        }
        match service {
            Service::Opaque(lane) => {
                // The plan may have changed while the header was read.
                let lane = Rc::clone(lane.newest());
                match self.assign(&lane) {
                    Ok(()) => self.pass_through(first),
                    Err(reason) => Some(refused(reason, false)),
                }
            }
            Service::Tls(door) => {
                let door = Rc::clone(door.newest());
                record.terms = Rc::clone(&door.terms);
                if let Some(guard) = door.guard(self.shared) {
                    match guard.enter(record.account.client.ip(), self.shared, self.now) {
                        Ok(pass) => record.pass = pass,
                        Err(reason) => {
                            sockets::refuse(&record.client.socket, guard.refusal());
                            return Some(refused(reason, false));
                        }
                    }
                }
                self.needs_timer = true;
                self.greet_after_header(&first)
            }
        }
    }
}

fn header_kind(header: Option<&Header>) -> HeaderKind {
    match header {
        None => HeaderKind::None,
        Some(Header { addresses: None, .. }) => HeaderKind::Local,
        Some(Header { version, .. }) => match version {
            Version::V1 => HeaderKind::V1,
            Version::V2 => HeaderKind::V2,
        },
    }
}
