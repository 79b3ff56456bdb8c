//! Samples of response times, round-trip times and retransmissions, and the rules that both data paths apply to a session's exchanges.

use std::time::Duration;

use crate::side::Side;

/// The most bytes that a peer sends to say that it closes, such as a TLS alert, an HTTP/2 GOAWAY or a database's last message.
pub const CLOSING_BYTES: u8 = 64;

/// The longest TLS alert record with an AEAD cipher.
pub const TLS_ALERT_BYTES: u8 = 31;

/// Further bursts of the endpoint that are timed from the same request at the start of a TLS connection. Session tickets and HTTP/2
/// settings come at once, and would hide a slow first response.
pub const TLS_EXTRA_RESPONSES: u8 = 3;

/// One sample of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Measurement {
    /// From the client's last byte to the endpoint's next. With UDP, to the first reply.
    ResponseTime(Duration),
    /// Between the node and a side.
    RoundTripTime(Side, Duration),
    /// Retransmissions since the last sample, after a loss on a side.
    Retransmits(Side, u32),
}

/// The end of a TCP connection whose endpoint has sent a reset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndpointReset {
    /// Whether the endpoint has sent any data.
    pub has_answered: bool,
    /// Whether the connection began with a ClientHello.
    pub is_tls: bool,
    /// The side that has sent a FIN, if one has.
    pub closed_by: Option<Side>,
    /// The client's bytes since the endpoint's last ones, not counting a TLS alert of the endpoint.
    pub unanswered_bytes: u32,
    /// The endpoint's bytes since the client's FIN.
    pub bytes_after_fin: u32,
}

impl EndpointReset {
    /// The side that has closed, if the reset only follows a complete exchange. A server that closes its socket resets whatever
    /// the client sends last.
    pub fn ordinary_close(self) -> Option<Side> {
        let is_short = |bytes: u32| bytes <= CLOSING_BYTES.into();
        let side = match self.closed_by {
            Some(Side::Client) => is_short(self.bytes_after_fin).then_some(Side::Client),
            Some(Side::Endpoint) => is_short(self.unanswered_bytes).then_some(Side::Endpoint),
            None => {
                (self.is_tls && (1..=TLS_ALERT_BYTES.into()).contains(&self.unanswered_bytes)).then_some(Side::Client)
            }
        };
        side.filter(|_| self.has_answered)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reset_after_a_complete_exchange_is_ordinary() {
        let (client, endpoint) = (Some(Side::Client), Some(Side::Endpoint));
        for (what, is_tls, closed_by, unanswered_bytes, bytes_after_fin, expected) in [
            ("close_notify meets a closed socket", true, endpoint, 24, 0, endpoint),
            ("close_notify is unread at the close", true, None, 24, 0, client),
            ("the client has closed", false, client, 5, 0, client),
            ("a request meets an idle close", false, endpoint, 200, 0, None),
            (
                "a crash during a download after a half-close",
                false,
                client,
                0,
                9000,
                None,
            ),
            ("a crash after a short request", false, None, 14, 0, None),
            ("a crash during a response", true, None, 0, 0, None),
        ] {
            let mut reset = EndpointReset {
                has_answered: true,
                is_tls,
                closed_by,
                unanswered_bytes,
                bytes_after_fin,
            };
            assert_eq!(reset.ordinary_close(), expected, "{what}");
            reset.has_answered = false;
            assert_eq!(reset.ordinary_close(), None, "{what}");
        }
    }
}
