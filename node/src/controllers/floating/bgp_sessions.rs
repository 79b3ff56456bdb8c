//! Reports whether the host's BGP daemon has a session, and advertises the addresses that the node holds.
//!
//! A daemon whose socket is configured is asked (`bgp_daemon.rs`). Otherwise the sign of a session is a TCP connection on the BGP port
//! that lasts from one check to the next: a refused OPEN leaves one only for a moment. A host on which no daemon has been seen
//! may export the addresses in another way, and reports nothing.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use guideway_config::BgpDaemon;
use guideway_netlink::TcpSocket;
use guideway_plan::floating::BgpState;
use guideway_resources::resource::Announce;
use guideway_vip::View;
use tokio::sync::watch;

use super::bgp_daemon::{self, Advertisements};
use crate::data_path::DataPath;

const BGP_PORT: u16 = 179;
const INTERVAL: Duration = Duration::from_secs(1);
/// Changing from one router's session to another's takes one check.
const FAILED_CHECKS: u32 = 3;
/// Once the problem is reported, or while no daemon is known, the socket table is searched less often.
const SLOW_INTERVAL: Duration = Duration::from_secs(3);

/// By BGP address. Empty while no daemon is known.
pub(super) type BgpStates = BTreeMap<IpAddr, BgpState>;

#[derive(Clone, Copy, Default)]
struct Sessions {
    socket: Option<TcpSocket>,
    has_daemon: bool,
    /// Whether the connection has lasted since the previous check.
    has_lasted: bool,
    failed_checks: u32,
}

impl Sessions {
    fn check(self) -> io::Result<Sessions> {
        if self.socket.map_or(Ok(false), |socket| socket.is_connected())? {
            return Ok(Sessions {
                has_lasted: true,
                failed_checks: 0,
                ..self
            });
        }
        let socket = TcpSocket::find(BGP_PORT)?;
        Ok(Sessions {
            socket,
            has_lasted: false,
            has_daemon: self.has_daemon || socket.is_some(),
            // A daemon that starts after the node gets the full time to connect.
            failed_checks: if self.has_daemon {
                self.failed_checks.saturating_add(1)
            } else {
                0
            },
        })
    }

    /// `last` stands while the checks are inconclusive.
    fn state(self, last: Option<&BgpState>) -> Option<BgpState> {
        match self.failed_checks {
            FAILED_CHECKS.. => Some(BgpState::SessionsDown),
            0 if self.has_lasted => Some(BgpState::Connected),
            _ => last.cloned(),
        }
    }
}

/// The state of an address according to the daemon. `misses` counts the consecutive checks in which the node held it unadvertised.
fn queried_state(found: &Result<Advertisements, String>, address: IpAddr, is_held: bool, misses: &mut u32) -> BgpState {
    let is_advertised = (found.iter().flat_map(|found| &found.prefixes)).any(|prefix| prefix.contains(address));
    let is_missing = is_held && !is_advertised && found.as_ref().is_ok_and(|found| found.sessions > 0);
    *misses = if is_missing { misses.saturating_add(1) } else { 0 };
    match found {
        Err(cause) => BgpState::QueryFailed(cause.clone()),
        Ok(found) if found.sessions == 0 => BgpState::SessionsDown,
        Ok(_) if is_advertised => BgpState::Advertised,
        Ok(_) if *misses > FAILED_CHECKS => BgpState::NotAdvertised,
        Ok(_) => BgpState::Pending,
    }
}

pub(super) async fn follow(
    data_path: DataPath,
    daemon: Option<BgpDaemon>,
    views: watch::Receiver<View>,
    publisher: watch::Sender<BgpStates>,
) {
    let (mut sessions, mut misses, mut were_down) = (Sessions::default(), BTreeMap::<IpAddr, u32>::new(), false);
    loop {
        let assignments = data_path.state().address_assignments().into_iter();
        let routed = assignments.filter(|assignment| assignment.announce == Announce::Bgp);
        let addresses: Vec<IpAddr> = routed.map(|assignment| assignment.address).collect();
        let mut states = BgpStates::new();
        if addresses.is_empty() {
            sessions = Sessions::default();
        } else if let Some(daemon) = &daemon {
            let (found, before) = (bgp_daemon::query(daemon).await, std::mem::take(&mut misses));
            for address in addresses {
                let is_held = (views.borrow().reports.get(&address)).is_some_and(|report| report.owner.is_some());
                let count = misses
                    .entry(address)
                    .or_insert(before.get(&address).copied().unwrap_or_default());
                states.insert(address, queried_state(&found, address, is_held, count));
            }
        } else {
            match tokio::task::spawn_blocking(move || sessions.check()).await {
                Ok(Ok(checked)) => sessions = checked,
                Ok(Err(error)) => tracing::debug!(%error, "failed to look for BGP sessions"),
                Err(_) => return,
            }
            let state = sessions.state(publisher.borrow().values().next());
            states.extend(
                addresses
                    .into_iter()
                    .filter_map(|address| Some((address, state.clone()?))),
            );
        }
        let are_down = states.values().any(|state| *state == BgpState::SessionsDown);
        if *publisher.borrow() != states {
            publisher.send_replace(states);
        }
        if std::mem::replace(&mut were_down, are_down) != are_down {
            (data_path.block_on_forwarder(move |forwarder| forwarder.set_bgp_sessions_down(are_down))).await;
        }
        let is_slow = daemon.is_none() && (!sessions.has_daemon || are_down);
        tokio::time::sleep(if is_slow { SLOW_INTERVAL } else { INTERVAL }).await;
    }
}
