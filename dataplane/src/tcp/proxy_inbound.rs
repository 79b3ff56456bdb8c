//! Reads the inbound PROXY protocol header.
//!
//! If a header is required, connections without one are closed, and untrusted sources are closed at once. If it is
//! optional, an untrusted source's bytes are relayed unparsed. A trusted source that sends nothing before the timeout
//! then also proceeds without a header, since it may be waiting for the server to send first. With
//! `ignoreUntrusted`, an untrusted source's header is read like any other, and then discarded.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use guideway_accounting::HeaderKind;
use guideway_plan::plan::ProxyIn;
use guideway_plan::trace::Step;

use crate::admission::Permit;
use crate::core::close_reason::CloseReason;
use crate::core::proxy_protocol::{Header, HeaderReader, Instead, Reading, Tlvs, Version};
use crate::core::session::{Event, Side};
use crate::io::sockets;
use crate::listener::proxy_policy::ProxyPolicy;
use crate::listener::service::Service;
use crate::tcp::preread::{Preread, refused};
use crate::tcp::record::Record;
use crate::tcp::transfer::{LOW_MEMORY_READ_BYTES, RecvResult, recv};

/// The read size for a header. Payload read with it is buffered until the endpoint accepts.
const TAKEN: usize = 16 << 10;

/// A session's inbound PROXY state. Boxed, because few sessions have one.
#[derive(Debug)]
pub(super) struct ProxyInbound {
    /// `None` once the header has been read.
    reading: Option<HeaderRead>,
    pub(super) proxy_header: Option<Arc<ProxyHeader>>,
}

#[derive(Debug)]
struct HeaderRead {
    reader: HeaderReader,
    settings: Arc<ProxyIn>,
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
    pub(super) fn resume(service: &Service, proxy_policy: &ProxyPolicy, buffered: &[u8]) -> ProxyInbound {
        let mut inbound = ProxyInbound::new(service, proxy_policy);
        if let Some(reading) = inbound.reading.as_mut().filter(|_| !buffered.is_empty()) {
            // These bytes were an incomplete header before, too.
            reading.reader.read(buffered).ok();
        }
        inbound
    }

    /// The state of an inherited session with a complete header.
    pub(super) fn complete(header: ProxyHeader) -> ProxyInbound {
        ProxyInbound {
            reading: None,
            proxy_header: Some(Arc::new(header)),
        }
    }

    pub(super) fn new(service: &Service, proxy_policy: &ProxyPolicy) -> ProxyInbound {
        ProxyInbound {
            reading: Some(HeaderRead {
                reader: HeaderReader::new(proxy_policy.settings.max_header_bytes),
                settings: Arc::clone(&proxy_policy.settings),
                service: service.clone(),
            }),
            proxy_header: None,
        }
    }
}

impl Record {
    /// The inbound PROXY header, if any.
    pub(super) fn proxy_header(&self) -> Option<&Arc<ProxyHeader>> {
        self.proxy_inbound.as_ref()?.proxy_header.as_ref()
    }

    /// The bytes of its header so far, while that is incomplete.
    pub(super) fn partial_header(&self) -> Option<&[u8]> {
        Some(self.proxy_inbound.as_ref()?.reading.as_ref()?.reader.held())
    }

    /// The TCP peer that sent the PROXY header.
    pub(super) fn proxy_peer(&self) -> Option<SocketAddr> {
        self.proxy_header().map(|proxy_header| proxy_header.peer)
    }

    pub(super) fn lacks_required_header(&self) -> bool {
        let reading = self.proxy_inbound.as_ref().and_then(|inbound| inbound.reading.as_ref());
        reading.is_some_and(|reading| !reading.settings.optional)
    }

    /// Whether the PROXY header is still being read.
    pub(super) fn is_reading_header(&self) -> bool {
        let proxy_inbound = self.proxy_inbound.as_ref();
        proxy_inbound.is_some_and(|proxy_inbound| proxy_inbound.reading.is_some())
    }
}

impl Preread<'_> {
    /// Reads more of the header.
    pub(super) fn read_header(&mut self) -> Option<Event> {
        loop {
            let record = &mut *self.record;
            let reading = record.proxy_inbound.as_mut()?.reading.as_mut()?;
            let limit = if self.transfer.shared.are_buffers_spent(&record.stats.listener) {
                LOW_MEMORY_READ_BYTES
            } else {
                TAKEN
            };
            let scratch = &mut self.transfer.scratch[..limit];
            let bytes = match recv(&mut record.client, scratch) {
                RecvResult::Bytes(bytes) => bytes,
                RecvResult::Nothing => return None,
                RecvResult::End if reading.reader.held().is_empty() => {
                    return Some(Event::Ended { side: Side::Client });
                }
                RecvResult::End => return Some(refused(CloseReason::BadProxyHeader, false)),
                RecvResult::Lost => return Some(Event::Reset { side: Side::Client }),
            };
            let taken = &scratch[..bytes];
            match reading.reader.read(taken) {
                Ok(Reading::More) => {}
                Ok(Reading::Whole(header, used)) => {
                    let rest = taken[used..].to_vec();
                    return self.finish_header(Some(header), rest);
                }
                Ok(Reading::Absent(_)) if reading.settings.optional => {
                    let first = [reading.reader.held(), taken].concat();
                    return self.finish_header(None, first);
                }
                Ok(Reading::Absent(Instead::Tls)) => return Some(refused(CloseReason::ProxyTlsInstead, false)),
                Ok(Reading::Absent(Instead::Other)) => return Some(refused(CloseReason::ProxyMissing, false)),
                Err(error) => {
                    tracing::debug!(%error, peer = %record.stats.client, "PROXY protocol header rejected");
                    return Some(refused(CloseReason::BadProxyHeader, false));
                }
            }
        }
    }

    /// The header took too long. Where it is optional, a silent client continues without one.
    pub(super) fn header_expired(&mut self) -> Option<Event> {
        let reading = self.record.proxy_inbound.as_ref()?.reading.as_ref()?;
        if reading.settings.optional && reading.reader.held().is_empty() {
            return self.finish_header(None, Vec::new());
        }
        Some(refused(CloseReason::ProxyTimeout, false))
    }

    /// Continues after a complete header, or without an optional one. `first` is the payload read so far.
    fn finish_header(&mut self, header: Option<Header>, first: Vec<u8>) -> Option<Event> {
        let record = &mut *self.record;
        let proxy_inbound = record.proxy_inbound.as_mut()?;
        let HeaderRead { service, settings, .. } = proxy_inbound.reading.take()?;
        self.stats.header_read(&record.stats, header_kind(header.as_ref()));
        if let Some(header) = header
            && let Some(addresses) = header.addresses
            && (!settings.ignores_untrusted || settings.trusts(record.stats.client.ip()))
        {
            let peer = std::mem::replace(&mut record.stats.client, addresses.source());
            self.stats.trace(&record.stats, || Step::ProxyHeader { peer });
            proxy_inbound.proxy_header = Some(Arc::new(ProxyHeader {
                peer,
                dialled: addresses.destination(),
                tlvs: header.tlvs,
            }));
        } else {
            record.proxy_inbound = None;
        }
        match service {
            Service::Opaque(listener_state) => {
                // The plan may have changed while the header was read.
                let listener_state = Rc::clone(listener_state.newest());
                match self.assign(&listener_state) {
                    Ok(()) => self.pass_through(first),
                    Err(reason) => Some(refused(reason, false)),
                }
            }
            Service::Tls(router) => {
                let router = Rc::clone(router.newest());
                record.session_settings = Rc::clone(&router.session_settings);
                let accept = Permit::take_accept(&mut record.permit);
                match router.admit(record.stats.client, self.shared, self.now) {
                    Ok(permit) => record.permit = permit,
                    Err((reason, refusal)) => {
                        sockets::refuse(&record.client.socket, refusal);
                        return Some(refused(reason, false));
                    }
                }
                Permit::add_accept(&mut record.permit, accept, self.shared);
                self.needs_timer = true;
                self.read_hello_after_header(&first)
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
