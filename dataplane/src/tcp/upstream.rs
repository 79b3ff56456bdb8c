//! TLS toward an endpoint under a BackendTLSPolicy, for clients of TCP listeners and of listeners that terminate TLS.

use guideway_accounting::Outcome;
use guideway_x509::Violation;
use rustls::{AlertDescription, ClientConnection, Error};

use crate::core::session::Side;
use crate::core::slab::Key;
use crate::core::time::Micros;
use crate::state::Shared;
use crate::tcp::record::Record;
use crate::tcp::start_tls::SslRequest;
use crate::tcp::stats::TcpStats;
use crate::tcp::tls_state::{Stage, Tls};
use crate::tcp::tls_transfer::{Flushed, flush};
use crate::tcp::transfer::{RecvResult, Transfer, recv};
use crate::tls::credentials::Trust;
use crate::tls::outcome::classify_error;
use crate::tls::stream::Stream;

pub(super) const CLOSED: &str = "the endpoint closed the connection";

/// One session whose endpoint has accepted, until the PROXY header and the TLS handshake toward it are done.
pub(super) struct Upstream<'a> {
    pub(super) record: &'a mut Record,
    pub(super) transfer: &'a mut Transfer,
    pub(super) stats: &'a mut TcpStats,
    pub(super) shared: &'a Shared,
    pub(super) worker_index: usize,
    pub(super) key: Key,
    pub(super) now: Micros,
}

pub(super) enum Handshake {
    /// Also where none was needed.
    Done,
    Failed,
}

impl Upstream<'_> {
    /// Starts the SSLRequest or TLS handshake with a connected endpoint, if either is needed.
    pub(super) fn on_tcp_connected(&mut self) -> Option<Handshake> {
        if self.record.owes_ssl_request() {
            return self.send_ssl_request();
        }
        let record = &mut *self.record;
        let Some(upstream) = record.endpoint_tls() else {
            return Some(Handshake::Done);
        };
        let trust = record.dial.as_ref()?.listener_state.trust(upstream);
        let now = self.now;
        let tls = record.tls.get_or_insert_with(|| Box::new(Tls::at(Stage::Dialing, now)));
        tls.since = now;
        // The endpoint is offered the protocol that the client has agreed on, since it gets that client's bytes.
        let client = tls.streams[Side::Client.index()].as_ref();
        let protocols = client.and_then(|client| client.protocol()).map(<[u8]>::to_vec);
        let header_sent = record.session_settings.proxy.is_some() && tls.ssl_request != SslRequest::Accepted;
        let connection = trust.and_then(|Trust { name, config }| {
            ClientConnection::new_with_alpn(config, name, Vec::from_iter(protocols)).ok()
        });
        let Some(connection) = connection else {
            return self.fail_handshake(
                Outcome::Certificate,
                "the hostname in the BackendTLSPolicy is not a valid DNS name",
            );
        };
        if header_sent && !self.send_proxy_header() {
            return self.fail_handshake(Outcome::Closed, CLOSED);
        }
        let tls = self.record.tls.as_mut()?;
        tls.streams[Side::Endpoint.index()] = Some(Box::new(Stream::new(connection)));
        self.advance_handshake()
    }

    /// Advances the TLS handshake with the endpoint.
    pub(super) fn advance_handshake(&mut self) -> Option<Handshake> {
        loop {
            let record = &mut *self.record;
            let (stream, port) = record.tls_stream(Side::Endpoint)?;
            if flush(stream, port) == Flushed::Lost {
                return self.fail_handshake(Outcome::Closed, CLOSED);
            }
            if !stream.is_handshaking() {
                let since = record.tls.as_ref()?.since;
                self.stats
                    .handshake_finished(&record.stats, Side::Endpoint, Outcome::Ok, since);
                return Some(Handshake::Done);
            }
            let scratch = &mut self.transfer.scratch[..Stream::TAKEN];
            match recv(port, scratch) {
                RecvResult::Bytes(bytes) => {
                    if let Err(error) = stream.take(&scratch[..bytes]) {
                        tracing::debug!(%error, "TLS handshake with an endpoint failed");
                        flush(stream, port);
                        return self.fail_handshake(classify_error(&error), explained(&error));
                    }
                }
                RecvResult::Nothing => return None,
                RecvResult::End | RecvResult::Lost => return self.fail_handshake(Outcome::Closed, CLOSED),
            }
        }
    }

    pub(super) fn fail_handshake(&mut self, outcome: Outcome, error: &'static str) -> Option<Handshake> {
        let record = &mut *self.record;
        record.stats.listener.tls_failed(Side::Endpoint, error);
        let since = record.tls.as_ref()?.since;
        self.stats
            .handshake_finished(&record.stats, Side::Endpoint, outcome, since);
        Some(Handshake::Failed)
    }
}

/// The rule that an endpoint's handshake broke.
fn explained(error: &Error) -> &'static str {
    Violation::of(error).map_or_else(
        || match error {
            Error::PeerIncompatible(_)
            | Error::AlertReceived(AlertDescription::HandshakeFailure | AlertDescription::ProtocolVersion) => {
                "the endpoint requires a client certificate, or lacks TLS 1.2 or 1.3 with ECDHE, an AEAD cipher and a key of RSA, \
                 P-256, P-384, P-521 or Ed25519"
            }
            Error::AlertReceived(_) => "the endpoint sent a TLS alert; check its log for the cause",
            _ => "the endpoint's response is not a valid TLS handshake",
        },
        Violation::rule,
    )
}
