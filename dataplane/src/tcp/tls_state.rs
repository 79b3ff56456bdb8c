//! The TLS state of a session on a TLS port or toward a TLS endpoint. Boxed, because most sessions have none.

use std::rc::Rc;
use std::sync::Arc;

use guideway_plan::plan::BackendTls;
use guideway_plan::values::ClientIdentity;

use crate::core::client_hello::{Hello, HelloReader};
use crate::core::close_reason::CloseReason;
use crate::core::postgres::Negotiation;
use crate::core::session::Side;
use crate::core::time::Micros;
use crate::listener::sni_router::SniRouter;
use crate::tcp::http_preread::Answer;
use crate::tcp::record::{Port, Record};
use crate::tcp::start_tls::{ClientStart, SslRequest};
use crate::tls::server::Server;
use crate::tls::stream::Stream;

/// The TLS state of one session.
#[derive(Debug)]
pub(super) struct Tls {
    pub(super) stage: Stage,
    pub(super) client_start: ClientStart,
    pub(super) ssl_request: SslRequest,
    /// The ClientHello, once read.
    pub(super) hello: Option<Arc<Hello>>,
    /// The identity in the client's certificate.
    pub(super) identity: Option<Arc<ClientIdentity>>,
    /// The terminated TLS connections with the client and with the endpoint.
    pub(super) streams: [Option<Box<Stream>>; 2],
    /// Whether a FIN must follow the pending close_notify.
    fin_due: [bool; 2],
    /// When the current handshake began.
    pub(super) since: Micros,
    /// The close reason, while the session lingers to send close_notify.
    pub(super) linger_reason: Option<CloseReason>,
}

#[derive(Debug)]
pub(super) enum Stage {
    /// Reading the ClientHello, or on a port of plain HTTP the first request.
    Hello(Rc<SniRouter>, Box<HelloReader>),
    /// Sending the node's own response to that request.
    Answering(Answer),
    /// Handshaking with the client.
    Handshake(Option<Arc<Server>>),
    /// Connecting with a plaintext stream, to which a BackendTLSPolicy may apply.
    Dialing,
    /// Setup is complete.
    Settled,
}

impl Tls {
    pub(super) fn new(router: &Rc<SniRouter>, now: Micros) -> Tls {
        let mut tls = Tls::at(Stage::Hello(Rc::clone(router), Box::default()), now);
        if router.has_start_tls {
            tls.client_start = ClientStart::Negotiating(Negotiation::default());
        }
        tls
    }

    pub(super) fn at(stage: Stage, now: Micros) -> Tls {
        Tls {
            stage,
            client_start: ClientStart::Direct,
            ssl_request: SslRequest::Off,
            hello: None,
            identity: None,
            streams: [None, None],
            fin_due: [false; 2],
            since: now,
            linger_reason: None,
        }
    }
}

impl Record {
    /// A side's TLS stream and socket, if its TLS is terminated here.
    pub(super) fn tls_stream(&mut self, side: Side) -> Option<(&mut Stream, &mut Port)> {
        let stream = self.tls.as_mut()?.streams[side.index()].as_mut()?;
        let port = match side {
            Side::Client => &mut self.client,
            Side::Endpoint => self.endpoint.as_mut()?,
        };
        Some((stream, port))
    }

    /// The BackendTLSPolicy that applies to the current attempt. None applies in Passthrough, where the client's own
    /// TLS continues.
    pub(super) fn endpoint_tls(&self) -> Option<&BackendTls> {
        let is_plaintext = (self.tls.as_ref()).is_none_or(|tls| matches!(tls.stage, Stage::Dialing));
        let dial = self.dial.as_ref().filter(|_| is_plaintext)?;
        dial.listener_state.upstream_tls(dial.attempt)
    }

    /// Whether a side's TLS is terminated here.
    pub(super) fn terminates_tls(&self, side: Side) -> bool {
        let tls = self.tls.as_ref();
        tls.is_some_and(|tls| tls.streams[side.index()].is_some())
    }

    /// Whether bytes can be spliced without decryption.
    pub(super) fn is_spliceable(&self) -> bool {
        Side::BOTH.into_iter().all(|side| !self.terminates_tls(side))
    }

    /// Whether the node itself answers the client's HTTP request.
    pub(super) fn is_answering(&self) -> bool {
        (self.tls.as_ref()).is_some_and(|tls| matches!(tls.stage, Stage::Answering(_)))
    }

    /// The close reason of a lingering session.
    pub(super) fn linger_reason(&self) -> Option<CloseReason> {
        self.tls.as_ref()?.linger_reason
    }

    /// The buffered size of the ClientHello, if the session has not been routed yet.
    pub(super) fn unrouted(&self) -> Option<usize> {
        match &self.tls.as_ref()?.stage {
            Stage::Hello(_, reader) => Some(reader.taken()),
            Stage::Answering(_) | Stage::Handshake(_) | Stage::Dialing | Stage::Settled => None,
        }
    }

    /// The flag for a FIN that waits for pending TLS output.
    pub(super) fn fin_due(&mut self, side: Side) -> Option<&mut bool> {
        Some(&mut self.tls.as_mut()?.fin_due[side.index()])
    }
}
