//! Classifies a finished session by the failure that it suggests.

use std::time::Duration;

use guideway_plan::diagnosis::Cause;

use crate::core::close_reason::CloseReason;
use crate::core::selection::ConnectFailure;
use crate::core::session::Side;

/// A client that waited less than this for an answer may have left for any reason.
pub(crate) const WAITED: Duration = Duration::from_secs(1);
/// An endpoint's close after this much idle time is attributed to its idle timeout.
pub const SILENCE: Duration = Duration::from_secs(5);
/// Beyond this many unanswered bytes, the protocol is assumed to be one-way.
const UNANSWERED_BYTES: u64 = 16 << 10;

/// Content types of TLS records (RFC 8446, 5.1).
const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
/// The first message of a handshake (RFC 8446, 4).
const CLIENT_HELLO: u8 = 1;
/// A record with an alert in the clear: header, level and description.
const ALERT_BYTES: usize = 7;
/// `handshake_failure`, `no_certificate`, `bad_certificate`, `certificate_required` (RFC 8446, 6.2; RFC 6101): the
/// alerts for a missing or invalid client certificate.
const CERTIFICATE_ALERTS: [u8; 4] = [40, 41, 42, 116];

/// Flags for observations about a session's traffic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrafficFlags(u8);

impl TrafficFlags {
    /// Continues after the TCP handshake with the endpoint.
    pub const CONNECTED: TrafficFlags = TrafficFlags(1);
    /// The client's first bytes are a ClientHello.
    pub(crate) const HELLO: TrafficFlags = TrafficFlags(2);
    /// The endpoint's first bytes are a TLS record.
    pub(crate) const ANSWERED_WITH_TLS: TrafficFlags = TrafficFlags(4);
    /// That record is an alert.
    pub(crate) const ANSWERED_WITH_ALERT: TrafficFlags = TrafficFlags(8);
    /// The endpoint sent a client certificate alert during the handshake.
    pub(crate) const CERTIFICATE_ALERT: TrafficFlags = TrafficFlags(16);
    /// The endpoint has already been counted as silent.
    pub const COUNTED: TrafficFlags = TrafficFlags(32);
    /// The endpoint closed right after the PROXY header, without sending data.
    pub(crate) const HEADER_REFUSED: TrafficFlags = TrafficFlags(64);
    /// The client sent data after the endpoint's FIN.
    pub(crate) const TOO_LATE: TrafficFlags = TrafficFlags(128);

    /// The flags as the handover format has them.
    pub(crate) fn bits(self) -> u8 {
        self.0
    }

    pub(crate) fn from_bits(bits: u8) -> TrafficFlags {
        TrafficFlags(bits)
    }

    /// Clears the flags.
    pub fn clear(&mut self, flags: TrafficFlags) {
        self.0 &= !flags.0;
    }

    /// Whether any of the flags is set.
    pub const fn any(self, flags: TrafficFlags) -> bool {
        self.0 & flags.0 != 0
    }

    /// Sets the flags.
    pub fn set(&mut self, flags: TrafficFlags) {
        self.0 |= flags.0;
    }

    /// Inspects received bytes: only each side's first bytes, and a TLS endpoint's alerts.
    pub fn inspect(&mut self, from: Side, is_first: bool, bytes: &[u8]) {
        match (from, is_first) {
            (Side::Client, true) => {
                if is_hello(bytes) {
                    self.set(TrafficFlags::HELLO);
                }
            }
            (Side::Endpoint, true) => {
                if is_record(bytes, ALERT) {
                    self.set(TrafficFlags::ANSWERED_WITH_TLS);
                    self.set(TrafficFlags::ANSWERED_WITH_ALERT);
                } else if is_record(bytes, HANDSHAKE) {
                    self.set(TrafficFlags::ANSWERED_WITH_TLS);
                }
            }
            (Side::Endpoint, false) => {
                if bytes.len() == ALERT_BYTES && self.any(TrafficFlags::HELLO) && is_record(bytes, ALERT) {
                    self.note_alert(bytes[ALERT_BYTES - 1]);
                }
            }
            (Side::Client, false) => {}
        }
    }

    /// Records a TLS alert that followed the ServerHello.
    pub(crate) fn note_alert(&mut self, description: u8) {
        if CERTIFICATE_ALERTS.contains(&description) {
            self.set(TrafficFlags::CERTIFICATE_ALERT);
        }
    }
}

fn is_record(bytes: &[u8], content: u8) -> bool {
    matches!(bytes, [first, 3, 0..=4, _, _, ..] if *first == content)
}

fn is_hello(bytes: &[u8]) -> bool {
    is_record(bytes, HANDSHAKE) && bytes.get(5) == Some(&CLIENT_HELLO)
}

/// A summary of a closed session, or of one that waits for its endpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Course {
    /// Why it ends; `None` while it lives.
    pub reason: Option<CloseReason>,
    /// Observations for diagnosis.
    pub marks: TrafficFlags,
    /// Pending bytes from the client and from the endpoint.
    pub bytes: [u64; 2],
    /// Since the first byte was sent to the endpoint.
    pub asked: Duration,
    /// The time from the last byte to the first FIN.
    pub silence: Duration,
}

/// The failure cause that a session suggests, if any.
pub(crate) fn of_course(course: &Course) -> Option<Cause> {
    if let Some(cause) = course.reason.and_then(of_reason) {
        return Some(cause);
    }
    if !course.marks.any(TrafficFlags::CONNECTED) || course.marks.any(TrafficFlags::COUNTED) {
        return None;
    }
    if course.marks.any(TrafficFlags::HEADER_REFUSED) {
        return Some(Cause::EndpointRefusesProxyHeader);
    }
    of_tls(course).or_else(|| of_answers(course))
}

/// The cause of a failed connect; `None` for a temporary local shortage or a policy limit.
pub(crate) fn of_failure(failure: ConnectFailure) -> Option<Cause> {
    match failure {
        ConnectFailure::Refused => Some(Cause::ConnectRefused),
        ConnectFailure::TimedOut => Some(Cause::ConnectTimeout),
        ConnectFailure::Unreachable => Some(Cause::ConnectUnreachable),
        ConnectFailure::HandshakeFailed => Some(Cause::EndpointHandshakeFailed),
        ConnectFailure::NoLocalPort => Some(Cause::NoLocalPort),
        ConnectFailure::NoResource | ConnectFailure::Full | ConnectFailure::Other => None,
    }
}

fn of_reason(reason: CloseReason) -> Option<Cause> {
    match reason {
        CloseReason::NoEndpoint | CloseReason::RejectedShare => Some(Cause::NoEndpoints),
        CloseReason::NoRoute => Some(Cause::NoRoute),
        CloseReason::AclDenied => Some(Cause::ClientsDenied),
        CloseReason::ConnectionLimit | CloseReason::FlowLimit => Some(Cause::SessionLimit),
        CloseReason::RateLimited => Some(Cause::RateLimited),
        CloseReason::EndpointLimit => Some(Cause::EndpointLimit),
        CloseReason::NoClientCertificate => Some(Cause::NoClientCertificate),
        CloseReason::BadClientCertificate => Some(Cause::BadClientCertificate),
        CloseReason::NoSni => Some(Cause::NoServerName),
        CloseReason::NoSniMatch => Some(Cause::UnknownServerName),
        CloseReason::BadHello => Some(Cause::PlaintextToTlsListener),
        CloseReason::TlsTooOld => Some(Cause::TlsTooOld),
        CloseReason::HelloTimeout => Some(Cause::ClientSilent),
        CloseReason::FirstByteTimeout => Some(Cause::EndpointSilent),
        CloseReason::ProxyTlsInstead => Some(Cause::TlsInsteadOfProxyHeader),
        CloseReason::ProxyMissing | CloseReason::ProxyTimeout => Some(Cause::NoProxyHeader),
        CloseReason::BadProxyHeader => Some(Cause::BadProxyHeader),
        CloseReason::ProxyUntrusted => Some(Cause::UntrustedProxy),
        _ => None,
    }
}

/// Detects TLS mismatches.
fn of_tls(course: &Course) -> Option<Cause> {
    let Course { marks, bytes, .. } = course;
    let answered = bytes[Side::Endpoint.index()] > 0;
    if marks.any(TrafficFlags::CERTIFICATE_ALERT) {
        return Some(Cause::ClientCertificateRequired);
    }
    if marks.any(TrafficFlags::ANSWERED_WITH_ALERT) {
        return Some(if marks.any(TrafficFlags::HELLO) {
            Cause::EndpointRefusesHello
        } else {
            Cause::PlaintextToTlsEndpoint
        });
    }
    // An endpoint that sent nothing may still support TLS: it could be hung, full or killed.
    let in_plain_text = answered && !marks.any(TrafficFlags::ANSWERED_WITH_TLS);
    let is_mismatch = marks.any(TrafficFlags::HELLO) && in_plain_text;
    is_mismatch.then_some(Cause::TlsToPlaintextEndpoint)
}

/// Detects silent endpoints and premature closes.
fn of_answers(course: &Course) -> Option<Cause> {
    let [from_client, from_endpoint] = course.bytes;
    if from_endpoint == 0 {
        if hung_up(course.reason) {
            return Some(Cause::EndpointHangsUp);
        }
        let waited = from_client > 0 && from_client < UNANSWERED_BYTES && course.asked >= WAITED;
        return waited.then_some(Cause::EndpointSilent);
    }
    // Closing an idle connection is normal unless data is lost.
    let is_lost = course.reason == Some(CloseReason::BackendRst) || course.marks.any(TrafficFlags::TOO_LATE);
    let idle = is_lost && from_client > 0 && course.silence >= SILENCE;
    idle.then_some(Cause::EndpointClosesIdle)
}

/// Whether the endpoint was the first to end the session.
fn hung_up(reason: Option<CloseReason>) -> bool {
    matches!(reason, Some(CloseReason::BackendFin | CloseReason::BackendRst))
}

#[cfg(test)]
mod tests;
