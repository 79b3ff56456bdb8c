//! Clients with a chosen source address.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use guideway_plan::plan::{BackendSettings, ClientSettings, GuardSettings, Listener, Rate, SourceFilter};
use rustix::net::{AddressFamily, SocketType};

use crate::bed::plans::{self, Share};
use crate::bed::recorder::recorded;
use crate::bed::{TIMEOUT, dial_by, eventually};
use guideway_plan::node::SocketKey;

/// The outcome of an echo attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EchoOutcome {
    Served,
    Reset,
}

/// 127.0.`third`.`fourth`.
pub(crate) fn source(third: u8, fourth: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, third, fourth)
}

/// Connects from an address of this machine.
pub(crate) fn dial_from(source: Ipv4Addr, to: SocketAddr) -> TcpStream {
    let socket = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None).expect("socket");
    rustix::net::bind(&socket, &SocketAddr::from((source, 0))).expect("bind");
    dial_by(socket, to)
}

/// Sends one byte to an echo endpoint and waits for the outcome.
pub(crate) fn try_echo(client: &mut TcpStream) -> EchoOutcome {
    if let Err(error) = client.write_all(b"x") {
        assert!(is_reset(&error), "{error}");
        return EchoOutcome::Reset;
    }
    match client.read(&mut [0]) {
        Ok(1) => EchoOutcome::Served,
        Err(error) if is_reset(&error) => EchoOutcome::Reset,
        other => panic!("neither served nor reset: {other:?}"),
    }
}

/// Whether an error means a reset. A write gets `EPIPE` if the reset was already reported.
pub(crate) fn is_reset(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe)
}

/// Waits until a client is reset that sends nothing.
pub(crate) fn expect_reset(client: &mut TcpStream) {
    match client.read(&mut [0]) {
        Err(error) if is_reset(&error) => {}
        other => panic!("expected a reset, got {other:?}"),
    }
}

/// Asserts that nothing arrives within a short timeout. Later checks catch anything late.
pub(crate) fn expect_silence(client: &mut TcpStream) {
    client
        .set_read_timeout(Some(Duration::from_millis(50)))
        .expect("timeout");
    match client.read(&mut [0]) {
        Err(error) if error.kind() == ErrorKind::WouldBlock => {}
        other => panic!("expected silence, got {other:?}"),
    }
    client.set_read_timeout(Some(TIMEOUT)).expect("timeout");
}

/// An ACL with a default action.
pub(crate) fn filter(default: bool, networks: &[(&str, bool)]) -> std::sync::Arc<SourceFilter> {
    let networks = networks.iter();
    let read = networks.map(|(network, admits)| (network.parse().expect("a network"), *admits));
    std::sync::Arc::new(SourceFilter::new(default, read))
}

/// A rate with this burst and negligible refill.
pub(crate) fn at_once(burst: u64) -> Option<Rate> {
    Some(Rate {
        amount: 1,
        period: Duration::from_secs(3600),
        burst,
    })
}

pub(crate) fn settings(guard: GuardSettings) -> ClientSettings {
    ClientSettings {
        guard,
        ..ClientSettings::default()
    }
}

/// A TCP listener with these admission settings.
pub(crate) fn listener(key: SocketKey, shares: &[Share], guard: &GuardSettings) -> Listener {
    plans::listener_with(key, Some(shares), &settings(guard.clone()), &BackendSettings::default())
}

/// Waits until a listener has closed this many sessions for a reason.
pub(crate) fn expect_closed(port: u16, reason: &str, count: f64) {
    let reason = format!("reason={reason}}}");
    eventually(&format!("{count} closed sessions with {reason}"), || {
        let values = recorded().values(&format!("listener=port-{port},"));
        let closed = |name: &str| name.starts_with("sessions_closed_total") && name.ends_with(&reason);
        let found: f64 = values
            .iter()
            .filter(|(name, _)| closed(name))
            .map(|(_, value)| *value)
            .sum();
        if found == count {
            Ok(())
        } else {
            Err(format!("{found}: {values:?}"))
        }
    });
}
