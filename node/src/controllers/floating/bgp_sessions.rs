//! Reports when the host's BGP daemon has no session, so that no router learns the addresses that the node holds.
//!
//! The sign of a session is a TCP connection on the BGP port that lasts from one check to the next: a refused OPEN leaves one only for a
//! moment. A host on which no daemon has been seen may export the addresses in another way, and reports nothing.

use std::io;
use std::time::Duration;

use guideway_model::resource::Announce;
use guideway_netlink::TcpSocket;

use crate::data_path::DataPath;

const BGP_PORT: u16 = 179;
const INTERVAL: Duration = Duration::from_secs(1);
/// Changing from one router's session to another's takes one check.
const FAILED_CHECKS: u32 = 3;
/// Once the problem is reported, or while no daemon is known, the socket table is searched less often.
const SLOW_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Default)]
struct Sessions {
    socket: Option<TcpSocket>,
    has_daemon: bool,
    failed_checks: u32,
}

impl Sessions {
    fn check(self) -> io::Result<Sessions> {
        if self.socket.map_or(Ok(false), |socket| socket.is_connected())? {
            return Ok(Sessions {
                failed_checks: 0,
                ..self
            });
        }
        let socket = TcpSocket::find(BGP_PORT)?;
        Ok(Sessions {
            socket,
            has_daemon: self.has_daemon || socket.is_some(),
            // A daemon that starts after the node gets the full time to connect.
            failed_checks: if self.has_daemon {
                self.failed_checks.saturating_add(1)
            } else {
                0
            },
        })
    }

    fn are_down(self) -> bool {
        self.failed_checks >= FAILED_CHECKS
    }
}

pub(super) async fn follow(data_path: DataPath) {
    let mut sessions = Sessions::default();
    loop {
        let (before, assignments) = (sessions, data_path.state().address_assignments());
        if assignments.iter().any(|address| address.announce == Announce::Bgp) {
            match tokio::task::spawn_blocking(move || before.check()).await {
                Ok(Ok(checked)) => sessions = checked,
                Ok(Err(error)) => tracing::debug!(%error, "failed to look for BGP sessions"),
                Err(_) => return,
            }
        } else {
            sessions = Sessions::default();
        }
        let are_down = sessions.are_down();
        if are_down != before.are_down() {
            (data_path.block_on_forwarder(move |forwarder| forwarder.set_bgp_sessions_down(are_down))).await;
        }
        let is_slow = !sessions.has_daemon || are_down;
        tokio::time::sleep(if is_slow { SLOW_INTERVAL } else { INTERVAL }).await;
    }
}
