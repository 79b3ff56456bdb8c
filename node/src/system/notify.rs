//! The sd_notify(3) protocol. Without `NOTIFY_SOCKET` nothing is sent.

use std::ffi::OsStr;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Names the process that must feed the watchdog; a successor must not inherit it.
pub(crate) const WATCHDOG_PID: &str = "WATCHDOG_PID";

/// How long a full queue of the service manager may block a notification.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// The node serves: after its start, and after an upgrade, whatever its outcome.
pub(crate) fn ready() {
    send("READY=1");
}

/// Sets the line that `systemctl status` shows; an empty one clears it.
pub(crate) fn status(line: &str) {
    send(&format!("STATUS={line}"));
}

pub(crate) fn reloading() {
    let now = clock_gettime(ClockId::Monotonic);
    let micros = now.tv_sec * 1_000_000 + now.tv_nsec / 1000;
    send(&format!("RELOADING=1\nMONOTONIC_USEC={micros}"));
}

pub(crate) fn stopping() {
    send("STOPPING=1");
}

/// Tells systemd that `pid` is now the main process.
pub(crate) fn main_pid(pid: u32) {
    send(&format!("MAINPID={pid}"));
}

pub(crate) fn feed_watchdog() {
    send("WATCHDOG=1");
}

/// The unit's `WatchdogSec`, if it applies to this process.
pub(crate) fn watchdog_timeout() -> Option<Duration> {
    if std::env::var(WATCHDOG_PID).is_ok_and(|pid| pid != std::process::id().to_string()) {
        return None;
    }
    let micros: u64 = std::env::var("WATCHDOG_USEC").ok()?.parse().ok()?;
    (micros > 0).then(|| Duration::from_micros(micros))
}

fn send(state: &str) {
    if let Some(socket) = std::env::var_os("NOTIFY_SOCKET")
        && let Err(error) = send_to(&socket, state)
    {
        tracing::warn!(%error, state, "failed to notify the service manager");
    }
}

fn send_to(name: &OsStr, state: &str) -> io::Result<usize> {
    let address = match name.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.set_write_timeout(Some(SEND_TIMEOUT))?;
    socket.send_to_addr(state.as_bytes(), &address)
}
