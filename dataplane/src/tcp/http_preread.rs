//! Reads the first request on a port of plain HTTP, and routes the connection by its `Host` or redirects it.
//!
//! After its own answer the node reads on until the client closes or the handshake timeout ends. A close with unread data would be a
//! reset, which loses the answer of a client that is still sending its body.

use std::sync::Arc;

use guideway_plan::trace::Step;

use crate::admission::Permit;
use crate::core::client_hello::{Hello, Version};
use crate::core::close_reason::CloseReason;
use crate::core::http_request::{BAD_REQUEST, BadRequest, Request};
use crate::core::session::{Event, Side};
use crate::io::sockets;
use crate::listener::ListenerState;
use crate::tcp::preread::{Preread, refused};
use crate::tcp::tls_state::Stage;
use crate::tcp::transfer::{LOW_MEMORY_READ_BYTES, RecvResult, push, recv};

/// Receives whose bytes are discarded before the session yields.
const DISCARDS: usize = 8;

/// The node's own response to a request.
#[derive(Debug)]
pub(super) struct Answer {
    /// The bytes that the socket has not taken yet.
    unsent: Vec<u8>,
    /// The close reason once it has taken all.
    reason: CloseReason,
}

impl Answer {
    /// The event that ends the session, or `otherwise` if the client has not got the answer.
    pub(super) fn end(&self, otherwise: Event) -> Event {
        match self.unsent.is_empty() {
            true => refused(self.reason, true),
            false => otherwise,
        }
    }
}

impl Preread<'_> {
    /// Takes `first`, or else receives once; `None` while more is needed.
    pub(super) fn read_request(&mut self, first: &[u8]) -> Option<Event> {
        let Stage::Hello(_, reader) = &mut self.record.tls.as_mut()?.stage else {
            return None;
        };
        let known = reader.taken();
        let (received, bytes) = match first {
            [] => {
                let limit = reader.room().min(self.transfer.scratch.len());
                let scratch = &mut self.transfer.scratch[..limit];
                match recv(&mut self.record.client, scratch) {
                    received @ RecvResult::Bytes(length) => (received, &scratch[..length]),
                    received => (received, first),
                }
            }
            _ => (RecvResult::Bytes(first.len()), first),
        };
        self.shared.take_buffer(&self.record.stats.listener, bytes.len());
        match Request::parse(reader.keep(bytes), known) {
            Ok(Some(request)) => {
                let name = request.name();
                return self.route_request(name);
            }
            Err(BadRequest) => return self.answer(Err(BadRequest)),
            Ok(None) => {}
        }
        match received {
            _ if reader.taken() > LOW_MEMORY_READ_BYTES
                && self.shared.are_buffers_spent(&self.record.stats.listener) =>
            {
                Some(refused(CloseReason::Overload, false))
            }
            RecvResult::Bytes(_) => {
                self.needs_turn = true;
                None
            }
            RecvResult::Nothing => None,
            RecvResult::End if reader.taken() == 0 => Some(Event::Ended { side: Side::Client }),
            RecvResult::End => self.answer(Err(BadRequest)),
            RecvResult::Lost => Some(Event::Reset { side: Side::Client }),
        }
    }

    fn route_request(&mut self, name: Option<Arc<str>>) -> Option<Event> {
        let tls = self.record.tls.as_mut()?;
        let Stage::Hello(router, reader) = &tls.stage else {
            return None;
        };
        let (found, bytes) = (router.newest().find_route(name.as_deref()), reader.with(&[]));
        let reason = if name.is_some() {
            CloseReason::NoSniMatch
        } else {
            CloseReason::NoSni
        };
        let (protocols, version) = (None, Version::None);
        tls.hello = Some(Arc::new(Hello {
            name,
            protocols,
            version,
        }));
        match found {
            Ok(sni_route) => {
                self.shared.release_buffer(&self.record.stats.listener, bytes.len());
                if let Err(reason) = self.route(&sni_route)? {
                    return Some(refused(reason, false));
                }
                // A BackendTLSPolicy applies, as on a TCP listener.
                self.record.tls.as_mut()?.stage = Stage::Dialing;
                self.pass_through(bytes)
            }
            Err(unmatched) => {
                let Some(listener_state) = unmatched.listener_state else {
                    return Some(refused(reason, false));
                };
                self.shared.release_buffer(&self.record.stats.listener, bytes.len());
                tls.stage = Stage::Settled;
                self.stats.routed(&mut self.record.stats, &listener_state.counters);
                if !listener_state.settings.redirects_to_https {
                    return Some(refused(CloseReason::NoRoute, false));
                }
                self.redirect(&listener_state, &bytes)
            }
        }
    }

    /// Applies the listener's admission control, and answers.
    fn redirect(&mut self, listener_state: &ListenerState, request: &[u8]) -> Option<Event> {
        let record = &mut *self.record;
        let sni = record.tls.as_ref()?.hello.as_ref()?.name.clone();
        self.stats.trace(&record.stats, || Step::Routed { sni });
        self.stats.relayed(&mut record.stats, Side::Client, request.len());
        let accept = Permit::take_accept(&mut record.permit);
        match listener_state.enter(record.stats.client, record.permit.take(), self.shared, self.now) {
            Ok(permit) => record.permit = permit,
            Err(reason) => {
                sockets::refuse(&record.client.socket, listener_state.refusal(reason, self.shared));
                return Some(refused(reason, false));
            }
        }
        Permit::add_accept(&mut record.permit, accept, self.shared);
        let response = Request::parse(request, 0).and_then(|request| request.ok_or(BadRequest)?.redirect());
        self.answer(response)
    }

    fn answer(&mut self, response: Result<Vec<u8>, BadRequest>) -> Option<Event> {
        let record = &mut *self.record;
        if let Some(buffered) = record.unrouted() {
            self.shared.release_buffer(&record.stats.listener, buffered);
            self.stats.unrouted(&record.stats);
        }
        let (unsent, reason) = match response {
            Ok(response) => (response, CloseReason::Redirected),
            Err(BadRequest) => (BAD_REQUEST.to_vec(), CloseReason::BadRequest),
        };
        record.tls.as_mut()?.stage = Stage::Answering(Answer { unsent, reason });
        self.needs_share = record.waits_for_share();
        self.advance_answer()
    }

    /// Sends the rest of the answer, and discards what the client sends.
    pub(super) fn advance_answer(&mut self) -> Option<Event> {
        let record = &mut *self.record;
        if record.waits_for_share() {
            return None;
        }
        let Stage::Answering(answer) = &mut record.tls.as_mut()?.stage else {
            return None;
        };
        let lost = Event::Reset { side: Side::Client };
        if !answer.unsent.is_empty() {
            let Ok(sent) = push(&mut record.client, &answer.unsent) else {
                return Some(lost);
            };
            self.stats.relayed(&mut record.stats, Side::Endpoint, sent);
            answer.unsent = answer.unsent.split_off(sent);
            match answer.unsent.is_empty() {
                true => sockets::shutdown_write(&record.client.socket),
                false => self.needs_writable = true,
            }
        }
        for _ in 0..DISCARDS {
            match recv(&mut record.client, &mut self.transfer.scratch) {
                RecvResult::Bytes(bytes) => self.stats.relayed(&mut record.stats, Side::Client, bytes),
                RecvResult::End if answer.unsent.is_empty() => return Some(answer.end(lost)),
                RecvResult::End | RecvResult::Nothing => return None,
                RecvResult::Lost => return Some(answer.end(lost)),
            }
        }
        self.needs_turn = true;
        None
    }
}
