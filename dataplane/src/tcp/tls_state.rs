//! The TLS state of a session on a TLS port or toward a TLS endpoint. Boxed, because most sessions have none.

use std::rc::Rc;
use std::sync::Arc;

use guideway_model::certificate::ClientIdentity;
use guideway_model::plan::BackendTls;

use crate::core::client_hello::{Hello, HelloReader};
use crate::core::close_reason::CloseReason;
use crate::core::postgres::Negotiation;
use crate::core::session::Side;
use crate::core::time::Micros;
use crate::listener::sni_router::SniRouter;
use crate::tcp::record::{Port, Record};
use crate::tcp::start_tls::{ClientStart, SslRequest};
use crate::tls::server::Server;
use crate::tls::stream::Stream;

/// What a session of a TLS port has beside others.
#[derive(Debug)]
pub(super) struct Tls {
    pub(super) stage: Stage,
    pub(super) client_start: ClientStart,
    pub(super) ssl_request: SslRequest,
    /// What the client asked for, once it has.
    pub(super) hello: Option<Arc<Hello>>,
    /// Whom the certificate is for that the client has shown.
    pub(super) identity: Option<Arc<ClientIdentity>>,
    /// Where TLS ends here: with the client, with the endpoint.
    pub(super) streams: [Option<Box<Stream>>; 2],
    /// The end of the stream is to be passed on when its last words are out.
    fin_due: [bool; 2],
    /// When the present handshake began.
    pub(super) since: Micros,
    /// The session is over but for its last words.
    pub(super) leaving: Option<CloseReason>,
}

/// How far the greeting is.
#[derive(Debug)]
pub(super) enum Stage {
    /// The ClientHello is read.
    Hello(Rc<SniRouter>, Box<HelloReader>),
    /// The handshake with the client is made.
    Handshake(Option<Arc<Server>>),
    /// An endpoint is sought for plaintext, which a BackendTLSPolicy encrypts.
    Dialing,
    /// Nothing is left to decide.
    Settled,
}

impl Tls {
    pub(super) fn new(door: &Rc<SniRouter>, now: Micros) -> Tls {
        let mut tls = Tls::at(Stage::Hello(Rc::clone(door), Box::default()), now);
        if door.has_start_tls {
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
            leaving: None,
        }
    }
}

impl Record {
    /// TLS with a side that ends here, and the socket under it.
    pub(super) fn sealed(&mut self, side: Side) -> Option<(&mut Stream, &mut Port)> {
        let stream = self.tls.as_mut()?.streams[side.index()].as_mut()?;
        let port = match side {
            Side::Client => &mut self.client,
            Side::Endpoint => self.endpoint.as_mut()?,
        };
        Some((stream, port))
    }

    /// The BackendTLSPolicy that applies to the present attempt. None applies in Passthrough, where the client's own TLS goes on.
    pub(super) fn endpoint_tls(&self) -> Option<&BackendTls> {
        let is_plaintext = (self.tls.as_ref()).is_none_or(|tls| matches!(tls.stage, Stage::Dialing));
        let dial = self.dial.as_ref().filter(|_| is_plaintext)?;
        dial.lane.upstream_tls(dial.attempt)
    }

    /// Whether TLS with a side ends here.
    pub(super) fn is_sealed(&self, side: Side) -> bool {
        let tls = self.tls.as_ref();
        tls.is_some_and(|tls| tls.streams[side.index()].is_some())
    }

    /// Whether bytes can pass through a pipe, unseen.
    pub(super) fn is_spliceable(&self) -> bool {
        Side::BOTH.into_iter().all(|side| !self.is_sealed(side))
    }

    /// Why the session is over, if only its last words keep it.
    pub(super) fn leaving(&self) -> Option<CloseReason> {
        self.tls.as_ref()?.leaving
    }

    /// Bytes held of its ClientHello, if it is not known which listener the session is for.
    pub(super) fn unrouted(&self) -> Option<usize> {
        match &self.tls.as_ref()?.stage {
            Stage::Hello(_, reader) => Some(reader.taken()),
            Stage::Handshake(_) | Stage::Dialing | Stage::Settled => None,
        }
    }

    /// The end of what is sent to a side waits for what is before it; gives whether it did so far.
    pub(super) fn fin_due(&mut self, side: Side) -> Option<&mut bool> {
        Some(&mut self.tls.as_mut()?.fin_due[side.index()])
    }
}
