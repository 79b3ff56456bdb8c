//! Sends the probes that only connect, which is the default check, in batches.
//!
//! A task, its timer and its registration with epoll cost as much as the handshake itself. On a local network most handshakes of a batch
//! are complete by the time that the last has been started, and one `poll` finds them. Only the others need a task.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use guideway_plan::health::CheckTarget;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Failure, Sockets};
use crate::core::schedule::Found;

/// A connect that has been started.
pub(crate) struct Handshake {
    socket: std::net::TcpStream,
    target: SocketAddr,
    timeout_ms: u64,
}

impl Handshake {
    /// Sends the SYN. The error is the probe's result.
    pub(crate) fn start(watched: &CheckTarget, sockets: &Sockets) -> Result<Handshake, Found> {
        let (target, check) = (watched.target(), &watched.check);
        let local = |source| Failure::Local { target, source }.into_result();
        let socket = sockets.for_target(target).map_err(local)?;
        // The reset then replaces the handshake's final ACK, so the server process never sees the connection.
        SockRef::from(&socket).set_tcp_quickack(false).map_err(local)?;
        match rustix::net::connect(&socket, &target) {
            Ok(()) | Err(Errno::INPROGRESS) => Ok(Handshake {
                socket,
                target,
                timeout_ms: check.options.connect_timeout_ms.unwrap_or(check.timeout_ms),
            }),
            Err(errno) => Err(Failure::of_connect(target, errno.into()).into_result()),
        }
    }

    /// Whether each of these connections is established. It does not wait.
    pub(crate) fn are_established<'a>(handshakes: impl Iterator<Item = &'a Handshake>) -> Vec<bool> {
        let mut sockets = Vec::from_iter(handshakes.map(|handshake| PollFd::new(&handshake.socket, PollFlags::OUT)));
        let has_events = poll(&mut sockets, Some(&Timespec::default())).is_ok();
        Vec::from_iter(
            sockets
                .iter()
                .map(|socket| has_events && socket.revents() == PollFlags::OUT),
        )
    }

    /// Ends a probe whose connection is established.
    pub(crate) fn pass(self, sockets: &Sockets) -> Found {
        sockets.release(self.socket, self.target);
        Found::Passed
    }

    /// Waits for the result, up to the check's timeout.
    pub(crate) async fn finish(self, sockets: &Sockets) -> Found {
        let (target, ms) = (self.target, self.timeout_ms);
        let established = async {
            let local = |source: io::Error| Failure::Local { target, source };
            let stream = TcpStream::from_std(self.socket).map_err(local)?;
            stream.writable().await.map_err(local)?;
            match stream.take_error().map_err(local)? {
                Some(source) => Err(Failure::of_connect(target, source)),
                None => stream.into_std().map_err(local),
            }
        };
        match timeout(Duration::from_millis(ms), established).await {
            Ok(Ok(socket)) => Handshake { socket, ..self }.pass(sockets),
            Ok(Err(failure)) => failure.into_result(),
            Err(_) => Failure::Timeout { target, ms }.into_result(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::sync::Arc;

    use guideway_plan::health::{Check, Probe};
    use socket2::{Domain, Socket, Type};

    use super::*;
    use crate::probe::Sources;

    #[tokio::test]
    async fn handshakes_that_are_left_to_a_task_get_their_results() {
        let listening = TcpListener::bind("127.0.0.1:0").expect("a port");
        let closed = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        (closed.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())).expect("a port");
        let closed_address = closed.local_addr().ok().and_then(|address| address.as_socket());
        let sockets = Sockets::new(Sources::default());
        let check = Arc::new(Check {
            timeout_ms: 60_000,
            probe: Probe::Tcp(Vec::new()),
            ..Check::passive()
        });
        assert!(check.is_only_handshake());
        let [open, refused] = [listening.local_addr().ok(), closed_address].map(|endpoint| {
            let (endpoint, check) = (endpoint.expect("an address"), Arc::clone(&check));
            Handshake::start(&CheckTarget { endpoint, check }, &sockets).expect("a SYN")
        });
        assert_eq!(Handshake::are_established([&refused].into_iter()), [false]);
        assert_eq!(open.finish(&sockets).await, Found::Passed);
        let found = refused.finish(&sockets).await;
        assert!(
            matches!(&found, Found::Unreachable(reason) if reason.contains("refused")),
            "{found:?}"
        );
    }
}
