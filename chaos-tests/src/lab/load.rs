//! Long-lived sessions of every kind, which verify each byte and must all survive.
//!
//! Each TCP connection has a thread. It ends when the connection fails, or closes it once the [`Load`] is finished or dropped.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::net::Shutdown;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;
use std::time::Duration;

use super::route::Route;
use super::site::FAMILIES;
use crate::wait;
use crate::workload::clients::{self, Connection, Flow};
use crate::workload::servers::{BULK, Pace, SMALL};
use crate::workload::stream::Stream;

/// UDP flows that [`Load::add`] opens for each route and family.
const FLOWS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Request and reply.
    Echo(Pace),
    /// Only the server sends.
    Push(Pace),
    /// Silent until the end.
    Idle,
}

#[derive(Debug, Default)]
struct Progress {
    blocks: AtomicUsize,
    stop: AtomicBool,
    outcome: OnceLock<io::Result<()>>,
}

#[derive(Debug)]
struct Client {
    /// The route, the family and the kind.
    group: String,
    addresses: String,
    kind: Kind,
    progress: Arc<Progress>,
    thread: Thread,
}

/// TCP connections and UDP flows.
#[derive(Debug)]
pub struct Load {
    clients: Vec<Client>,
    flows: Vec<Flow>,
    timeout: Duration,
}

impl Load {
    /// An empty one. A connection that waits for `timeout` is lost.
    pub fn new(timeout: Duration) -> Load {
        Load {
            clients: Vec::new(),
            flows: Vec::new(),
            timeout,
        }
    }

    /// Spreads so many connections over the TCP routes and both families, and opens a few flows on the UDP routes.
    pub fn add(&mut self, routes: &[Route], connections: usize) {
        let targets = routes.iter().flat_map(|route| FAMILIES.map(|family| (route, family)));
        let (udp, tcp): (Vec<_>, Vec<_>) = targets.partition(|(route, _)| route.protocol == "UDP");
        for (route, family) in udp {
            self.flows.extend((0..FLOWS).map(|_| route.flow(family)));
        }
        for (route, family) in tcp.iter().cycle().take(connections) {
            let kind = match self.clients.len() / tcp.len() {
                0 | 1 => Kind::Echo(BULK),
                2 | 3 => Kind::Push(BULK),
                turn => [Kind::Echo(SMALL), Kind::Push(SMALL), Kind::Idle][turn % 3],
            };
            let connection = route.connect(*family);
            connection
                .stream
                .set_read_timeout(Some(self.timeout))
                .expect("it is not zero");
            let addresses = format!("{} {:?}", connection.client, connection.greeting);
            let progress = Arc::new(Progress::default());
            let shared = Arc::clone(&progress);
            let thread = std::thread::spawn(move || {
                shared.outcome.set(run(connection, kind, &shared)).ok();
            });
            self.clients.push(Client {
                group: format!("{} at {}, {kind:?}", route.name, route.target(*family)),
                addresses,
                kind,
                progress,
                thread: thread.thread().clone(),
            });
        }
    }

    /// Waits until every connection that is not idle has completed a new block, and every flow is answered. Takes at least
    /// the interval of [`SMALL`].
    pub fn assert_progress(&mut self, when: &str) {
        let blocks = |client: &Client| client.progress.blocks.load(Ordering::Relaxed);
        // The first block may have been under way.
        let goals: Vec<usize> = self.clients.iter().map(|client| blocks(client) + 2).collect();
        self.wait_for_clients(when, |index, client| {
            client.kind == Kind::Idle || blocks(client) >= goals[index]
        });
        self.flows.iter_mut().for_each(|flow| flow.assert_kept(SMALL.bytes));
    }

    /// Closes every connection with a FIN from each side, which proves both directions, also of idle and push connections.
    pub fn finish(self) {
        self.stop();
        self.wait_for_clients("at the end", |_, _| false);
    }

    /// The lost connections by route, address and kind: how many, and the first one's error.
    pub fn losses(&self) -> BTreeMap<&str, (usize, String)> {
        let mut losses: BTreeMap<&str, (usize, String)> = BTreeMap::new();
        for client in &self.clients {
            if let Some(Err(error)) = client.progress.outcome.get() {
                let first = || (0, format!("{}: {error}", client.addresses));
                losses.entry(client.group.as_str()).or_insert_with(first).0 += 1;
            }
        }
        losses
    }

    /// Waits until each connection is done or has ended, so that a failure lists all losses.
    fn wait_for_clients(&self, when: &str, is_done: impl Fn(usize, &Client) -> bool) {
        wait::until(&format!("the connections {when}"), || {
            let mut clients = self.clients.iter().enumerate();
            match clients.find(|(index, client)| client.progress.outcome.get().is_none() && !is_done(*index, client)) {
                Some((_, client)) => Err(format!("{client:?} is stalled")),
                None => Ok(()),
            }
        });
        let losses = self.losses();
        assert!(losses.is_empty(), "connections were lost {when}: {losses:#?}");
    }

    fn stop(&self) {
        for client in &self.clients {
            client.progress.stop.store(true, Ordering::Relaxed);
            client.thread.unpark();
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop();
    }
}

fn run(mut connection: Connection, kind: Kind, progress: &Progress) -> io::Result<()> {
    let goes_on = || !progress.stop.load(Ordering::Relaxed);
    let stream = &mut connection.stream;
    let transfer = |stream: &mut Stream| -> io::Result<()> {
        let number = progress.blocks.load(Ordering::Relaxed);
        match kind {
            Kind::Echo(pace) => clients::echo(stream, number, pace.bytes)?,
            Kind::Push(pace) => clients::receive(stream, number, pace.bytes)?,
            Kind::Idle => clients::echo(stream, number, SMALL.bytes)?,
        }
        progress.blocks.store(number + 1, Ordering::Relaxed);
        Ok(())
    };
    match kind {
        Kind::Echo(pace) => {
            while goes_on() {
                transfer(stream)?;
                #[expect(clippy::disallowed_methods, reason = "paces a client")]
                std::thread::park_timeout(pace.interval);
            }
        }
        Kind::Push(pace) => {
            stream.write_all(&[pace.command])?;
            while goes_on() {
                transfer(stream)?;
            }
            stream.shutdown(Shutdown::Write)?;
            while stream.peek(&mut [0])? > 0 {
                transfer(stream)?;
            }
            return Ok(());
        }
        Kind::Idle => {
            while goes_on() {
                std::thread::park();
            }
            transfer(stream)?;
        }
    }
    connection.close()
}
