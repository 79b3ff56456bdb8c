//! Listening sockets for test servers that take bursts of connections.

use std::io;
use std::net::{TcpListener, ToSocketAddrs};

/// The default of `net.core.somaxconn`.
const BACKLOG: i32 = 4096;

/// [`TcpListener::bind`] with a larger backlog than the standard library's 128.
///
/// Beyond the backlog the kernel answers with SYN cookies, and keeps no state for a handshake whose ACK finds the accept
/// queue full. A client that waits for the server's greeting then waits forever.
///
/// # Errors
/// A socket call failed.
pub fn bind(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    rustix::net::listen(&listener, BACKLOG)?;
    Ok(listener)
}
