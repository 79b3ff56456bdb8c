//! PostgreSQL's SSLRequest on a TLS port: answers the client's before its ClientHello, and sends one to an endpoint
//! that gets TLS.

use guideway_accounting::Outcome;

use crate::core::close_reason::CloseReason;
use crate::core::postgres::{self, Negotiation, Step};
use crate::core::session::{Event, Side};
use crate::tcp::preread::refused;
use crate::tcp::record::{Port, Record};
use crate::tcp::transfer::{RecvResult, push, recv};
use crate::tcp::upstream::{CLOSED, Handshake, Upstream};

const DECLINED: &str = "the endpoint declined PostgreSQL's SSLRequest; set ssl = on there";
const NOT_POSTGRES: &str = "the endpoint's response to the SSLRequest is not PostgreSQL's";

/// How a client begins TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientStart {
    /// With its ClientHello.
    Direct,
    /// Not known yet.
    Negotiating(Negotiation),
    /// Its SSLRequest was accepted.
    Requested,
}

#[derive(Debug)]
pub(super) enum Preamble {
    /// Part of its ClientHello.
    Absent,
    /// Part of a request; more is to be read.
    Consumed,
    /// The end of the session.
    Failed(Event),
}

/// The SSLRequest toward the endpoint of the current attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SslRequest {
    /// The listener has no `startTLS`.
    Off,
    /// To be sent if the endpoint gets TLS.
    Due,
    /// Sent, after the PROXY header if there is one.
    Sent,
    Accepted,
}

impl ClientStart {
    /// Takes bytes that come before the ClientHello is complete, and answers requests.
    pub(super) fn read(&mut self, client: &mut Port, bytes: &[u8]) -> Preamble {
        let ClientStart::Negotiating(negotiation) = self else {
            return Preamble::Absent;
        };
        let response = match negotiation.read(bytes) {
            Step::Incomplete => return Preamble::Consumed,
            Step::DeclineGss => postgres::DECLINED,
            Step::AcceptSsl => {
                *self = ClientStart::Requested;
                postgres::ACCEPTED
            }
            Step::DirectTls => {
                *self = ClientStart::Direct;
                return Preamble::Absent;
            }
            Step::Refuse => {
                let told = send(client, &postgres::tls_required());
                return Preamble::Failed(refused(CloseReason::BadHello, told));
            }
        };
        if send(client, response) {
            Preamble::Consumed
        } else {
            Preamble::Failed(Event::Reset { side: Side::Client })
        }
    }
}

impl Record {
    pub(super) fn ssl_request(&self) -> SslRequest {
        self.tls.as_ref().map_or(SslRequest::Off, |tls| tls.ssl_request)
    }

    /// Whether the endpoint must get an SSLRequest now: TLS is passed through to it, or a BackendTLSPolicy applies.
    pub(super) fn owes_ssl_request(&self) -> bool {
        self.ssl_request() == SslRequest::Due && (!self.terminates_tls(Side::Client) || self.endpoint_tls().is_some())
    }
}

impl SslRequest {
    /// The state for the next attempt.
    pub(super) fn retried(self) -> SslRequest {
        match self {
            SslRequest::Off => SslRequest::Off,
            SslRequest::Due | SslRequest::Sent | SslRequest::Accepted => SslRequest::Due,
        }
    }
}

impl Upstream<'_> {
    pub(super) fn send_ssl_request(&mut self) -> Option<Handshake> {
        let tls = self.record.tls.as_mut()?;
        (tls.ssl_request, tls.since) = (SslRequest::Sent, self.now);
        if !self.send_proxy_header() || !send(self.record.endpoint.as_mut()?, &postgres::SSL_REQUEST) {
            return self.fail_handshake(Outcome::Closed, CLOSED);
        }
        self.read_ssl_response()
    }

    /// Continues to TLS once the endpoint has accepted the request.
    pub(super) fn read_ssl_response(&mut self) -> Option<Handshake> {
        // One byte more than the response, so that plaintext behind it is noticed.
        let mut response = [0; 2];
        match recv(self.record.endpoint.as_mut()?, &mut response) {
            RecvResult::Nothing => None,
            RecvResult::End | RecvResult::Lost => self.fail_handshake(Outcome::Closed, CLOSED),
            RecvResult::Bytes(length) => match &response[..length] {
                postgres::ACCEPTED => {
                    self.record.tls.as_mut()?.ssl_request = SslRequest::Accepted;
                    self.on_tcp_connected()
                }
                postgres::DECLINED => self.fail_handshake(Outcome::Incompatible, DECLINED),
                _ => self.fail_handshake(Outcome::Protocol, NOT_POSTGRES),
            },
        }
    }
}

/// A new connection has room for these few bytes, unless it is lost.
fn send(port: &mut Port, bytes: &[u8]) -> bool {
    push(port, bytes) == Ok(bytes.len())
}
