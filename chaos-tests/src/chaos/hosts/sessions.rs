//! Long-lived sessions on every route. Each step opens new ones just before its fault, and closes the oldest.
//!
//! Each TCP connection has a thread, which ends when the connection fails or is dropped.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use crate::lab::route::{Mode, Route};
use crate::lab::site::{FAMILIES, Site};
use crate::workload::clients::{self, Connection, Flow};
use crate::workload::preamble::Preamble;
use crate::workload::servers::{Greeting, SMALL};

/// Steps for which a session stays open.
const LIFETIME: usize = 4;
/// A session that waits so long for a reply is lost. TCP's retransmissions may be half as far apart as the outage was long.
const TIMEOUT: Duration = Duration::from_secs(45);
/// The pauses between the echoes of a busy and of an idle connection.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(3600)];

/// Three pulls of the replication stream, which alone carries a connection that was handed over.
const REPLICATION_DELAY: Duration = Duration::from_millis(600);

#[derive(Default)]
pub(super) struct Sessions {
    /// By the step that opened them.
    generations: VecDeque<Vec<Session>>,
    /// The boxes that have left the Backends in this step, whose UDP flows get another endpoint.
    pub(super) removed: BTreeSet<u8>,
    pub(super) opened: u64,
    pub(super) verified: u64,
    pub(super) lost: u64,
    abandoned: u64,
    unpinned: u64,
}

struct Session {
    /// The route and the listener's address.
    group: String,
    /// The client's address and the greeting.
    name: String,
    kind: Kind,
}

enum Kind {
    Connection {
        proxy: Option<u8>,
        requests: SyncSender<()>,
        results: Receiver<io::Result<()>>,
    },
    Flow(Flow),
}

impl Sessions {
    /// Opens the sessions of a step, and describes those that could not be opened.
    pub(super) fn renew(&mut self, site: &Site, routes: &[Route]) -> Vec<String> {
        self.removed.clear();
        if self.generations.len() == LIFETIME {
            self.generations.pop_front();
        }
        let (mut opened, mut failed, mut pending) = (Vec::new(), Vec::new(), Vec::new());
        for (route, family) in routes.iter().flat_map(|route| FAMILIES.map(|family| (route, family))) {
            let group = format!("{} at {}", route.name, route.target(family));
            for pause in PAUSES {
                let session = match route.protocol {
                    "UDP" => Ok(hold_flow(route.flow(family))),
                    _ => route.try_connect(family).map(|connection| {
                        if route.preamble != Preamble::None && Mode::of(connection.greeting.peer.ip()) == Mode::Nat {
                            pending.push((route, connection.client));
                        }
                        hold(connection, pause)
                    }),
                };
                let group = group.clone();
                match session {
                    Ok((name, kind)) => opened.push(Session { group, name, kind }),
                    Err(error) => failed.push(format!("before it: no connection to {group}: {error}")),
                }
            }
        }
        for (route, client) in pending {
            route.handed_over(site, client);
        }
        #[expect(clippy::disallowed_methods, reason = "the promise is about connections of this age")]
        std::thread::park_timeout(REPLICATION_DELAY);
        self.opened += opened.len() as u64;
        self.generations.push_back(opened);
        failed
    }

    /// Closes the connections that a node proxies.
    pub(super) fn abandon(&mut self, node: u8) {
        for sessions in &mut self.generations {
            let is_proxied =
                |session: &mut Session| matches!(session.kind, Kind::Connection { proxy, .. } if proxy == Some(node));
            self.abandoned += sessions.extract_if(.., is_proxied).count() as u64;
        }
    }

    /// Closes the UDP flows that a node proxies to an endpoint. If the node fails while that endpoint is being drained, nobody may be
    /// left to pin them; see the limitations in `docs/concepts/sessions.md`.
    pub(super) fn abandon_flows(&mut self, node: u8, endpoint: u8) {
        let is_affected =
            |greeting: &Greeting| greeting.endpoint == endpoint && Mode::proxy_of(greeting.peer.ip()) == Some(node);
        for sessions in &mut self.generations {
            let flows = sessions.extract_if(
                ..,
                |session| matches!(&session.kind, Kind::Flow(flow) if is_affected(&flow.greeting)),
            );
            self.unpinned += flows.count() as u64;
        }
    }

    /// Gets an echo through every session. Drops those that fail, and describes them by route.
    pub(super) fn verify(&mut self) -> Vec<String> {
        for session in self.generations.iter().flatten() {
            if let Kind::Connection { requests, .. } = &session.kind {
                // A connection that has failed has left its error.
                requests.try_send(()).ok();
            }
        }
        let (deadline, mut losses) = (Instant::now() + TIMEOUT, BTreeMap::<String, Vec<String>>::new());
        for (age, sessions) in self.generations.iter_mut().rev().enumerate() {
            sessions.retain_mut(|session| {
                let Err(error) = session.kind.verify(&self.removed, deadline) else {
                    self.verified += 1;
                    return true;
                };
                let loss = format!("{}, {age} steps old: {error}", session.name);
                losses.entry(session.group.clone()).or_default().push(loss);
                self.lost += 1;
                false
            });
        }
        let describe = |(group, losses): (String, Vec<String>)| {
            format!(
                "{} sessions of {group} were lost; the first: {}",
                losses.len(),
                losses[0]
            )
        };
        losses.into_iter().map(describe).collect()
    }
}

impl fmt::Display for Sessions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} long-lived sessions passed {} checks; {} were lost, {} connections ended with the node that proxied them, \
             and {} proxied flows lost their node while their endpoint was drained",
            self.opened, self.verified, self.lost, self.abandoned, self.unpinned
        )
    }
}

impl Kind {
    fn verify(&mut self, removed: &BTreeSet<u8>, deadline: Instant) -> io::Result<()> {
        let flow = match self {
            Kind::Connection { results, .. } => return results.recv().map_err(io::Error::other)?,
            Kind::Flow(flow) => flow,
        };
        loop {
            match flow.probe() {
                Ok(greeting) if greeting.endpoint == flow.greeting.endpoint => {
                    flow.greeting = greeting;
                    return Ok(());
                }
                Ok(greeting) if removed.contains(&flow.greeting.endpoint) => flow.greeting = greeting,
                Ok(greeting) => return Err(io::Error::other(format!("it moved to {greeting:?}"))),
                Err(error) if Instant::now() > deadline => return Err(error),
                Err(_) => {}
            }
        }
    }
}

fn hold_flow(flow: Flow) -> (String, Kind) {
    (format!("{} {:?}", flow.client, flow.greeting), Kind::Flow(flow))
}

fn hold(mut connection: Connection, pause: Duration) -> (String, Kind) {
    let name = format!("{} {:?}", connection.client, connection.greeting);
    let proxy = Mode::proxy_of(connection.greeting.peer.ip());
    let ((requests, requested), (report, results)) = (sync_channel(1), sync_channel(1));
    connection
        .stream
        .set_read_timeout(Some(TIMEOUT))
        .expect("it is not zero");
    std::thread::spawn(move || {
        for number in 0.. {
            let request = requested.recv_timeout(pause);
            if request == Err(RecvTimeoutError::Disconnected) {
                return;
            }
            let result = clients::echo(&mut connection.stream, number % 1000, SMALL.bytes);
            let has_failed = result.is_err();
            let is_dropped = (request.is_ok() || has_failed) && report.send(result).is_err();
            if has_failed || is_dropped {
                return;
            }
        }
    });
    let kind = Kind::Connection {
        proxy,
        requests,
        results,
    };
    (name, kind)
}
