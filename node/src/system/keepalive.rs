//! Detects API and metrics clients that vanish without closing their connections.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};

const IDLE: Duration = Duration::from_secs(20);
const INTERVAL: Duration = Duration::from_secs(5);

/// How long probes or data may stay unacknowledged.
const USER_TIMEOUT: Duration = Duration::from_secs(45);

/// Sets TCP keepalive on a listening socket. Accepted connections inherit it.
pub(crate) fn enable(listener: &impl AsFd) -> io::Result<()> {
    let socket = SockRef::from(listener);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(IDLE).with_interval(INTERVAL))?;
    socket.set_tcp_user_timeout(Some(USER_TIMEOUT))
}
