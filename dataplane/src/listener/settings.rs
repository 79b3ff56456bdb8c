//! Effective session settings for one listener and endpoint.

use std::time::Duration;

use guideway_plan::pin::PoolNumber;
use guideway_plan::plan::{BackendSettings, ClientSettings, ProxyOut};
use guideway_plan::values::ForwardingMode;

use crate::core::expiry::Timeouts;
use crate::io::sockets::tuning::Tuning;

/// The settings that a session keeps from its initial plan. Endpoints of one listener share equal settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionSettings {
    pub(crate) timeouts: Timeouts,
    /// Up to this age, a session repeats a connect that its last endpoint has refused.
    pub(crate) retry_timeout: Duration,
    /// The idle timeouts of a half-closed session that waits for the client's FIN, and for the endpoint's.
    pub(crate) fin_timeouts: [Option<Duration>; 2],
    /// At this age, a session that waits for an endpoint slot is closed.
    pub(crate) queue_timeout: Option<Duration>,
    /// Socket options toward the endpoint.
    pub(crate) tuning: Tuning,
    /// The outbound PROXY header.
    pub(crate) proxy: Option<ProxyOut>,
    /// Whether the route asks for NAT or Auto.
    pub(crate) may_hand_over: bool,
    /// Whether it asks for Auto, where a handover must not slow the connection.
    pub(crate) is_auto: bool,
    /// Whether the socket toward the endpoint has the client's address.
    pub(crate) preserves_client_address: bool,
    /// The route's pool; 0 before the session has a route.
    pub(crate) pool: PoolNumber,
    /// Whether the route has had a single writer. The session then needs a lease for life, whatever happens to the route.
    pub(crate) needs_lease: bool,
}

impl SessionSettings {
    /// Endpoint settings override listener settings, which override `defaults`.
    pub(crate) fn new(client: &ClientSettings, backend: &BackendSettings, defaults: &Timeouts) -> SessionSettings {
        let idle = backend.tcp_idle_timeout.or(client.tcp_idle_timeout);
        SessionSettings {
            timeouts: Timeouts {
                handshake: client.handshake_timeout.unwrap_or(defaults.handshake),
                connect: backend.connect_timeout.unwrap_or(defaults.connect),
                first_byte: backend.first_byte_timeout.or(defaults.first_byte),
                idle: idle.unwrap_or(defaults.idle),
                write_stall: backend.write_stall_timeout.or(defaults.write_stall),
                duration: client.max_connection_duration.or(defaults.duration),
                // Replies to this node's keepalive probes would be mistaken for the client's probes.
                hears_keepalive: client.keepalive.is_none(),
            },
            retry_timeout: backend.retry_timeout.unwrap_or_default(),
            fin_timeouts: [backend.client_fin_timeout, backend.endpoint_fin_timeout],
            queue_timeout: backend.queue_timeout,
            tuning: Tuning {
                keepalive: backend.keepalive,
                user_timeout: backend.user_timeout,
            },
            proxy: backend.proxy,
            needs_lease: false,
            may_hand_over: matches!(backend.forwarding, ForwardingMode::Nat | ForwardingMode::Auto),
            is_auto: backend.forwarding == ForwardingMode::Auto,
            preserves_client_address: backend.preserves_client_address,
            pool: PoolNumber::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use guideway_plan::plan::Keepalive;

    use super::*;

    const DEFAULTS: Timeouts = Timeouts {
        handshake: Duration::from_secs(6),
        connect: Duration::from_secs(5),
        first_byte: None,
        idle: Duration::from_secs(3600),
        write_stall: None,
        duration: None,
        hears_keepalive: true,
    };

    #[test]
    fn defaults_apply_without_policies() {
        let session_settings = SessionSettings::new(&ClientSettings::default(), &BackendSettings::default(), &DEFAULTS);
        assert_eq!(session_settings.timeouts, DEFAULTS);
        assert_eq!(session_settings.tuning, Tuning::default());
    }

    #[test]
    fn endpoint_overrides_listener_overrides_defaults() {
        let seconds = |seconds| Some(Duration::from_secs(seconds));
        let client = ClientSettings {
            handshake_timeout: seconds(8),
            tcp_idle_timeout: seconds(60),
            max_connection_duration: seconds(70),
            keepalive: Some(Keepalive::default()),
            ..ClientSettings::default()
        };
        let mut backend = BackendSettings {
            connect_timeout: seconds(1),
            first_byte_timeout: seconds(2),
            write_stall_timeout: seconds(4),
            user_timeout: seconds(5),
            ..BackendSettings::default()
        };
        let session_settings = SessionSettings::new(&client, &backend, &DEFAULTS);
        let expected = Timeouts {
            handshake: Duration::from_secs(8),
            connect: Duration::from_secs(1),
            first_byte: seconds(2),
            idle: Duration::from_secs(60),
            write_stall: seconds(4),
            duration: seconds(70),
            hears_keepalive: false,
        };
        assert_eq!(session_settings.timeouts, expected);
        assert_eq!(session_settings.tuning.user_timeout, seconds(5));
        backend.tcp_idle_timeout = seconds(3);
        let session_settings = SessionSettings::new(&client, &backend, &DEFAULTS);
        assert_eq!(session_settings.timeouts.idle, Duration::from_secs(3));
    }
}
