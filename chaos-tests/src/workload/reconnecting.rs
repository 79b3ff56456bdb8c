//! Clients that hold one connection each, and reconnect when it ends.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::stream::Stream;
use crate::wait;

const POLL_TIMEOUT: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 50_000_000,
};

const PING_INTERVAL: Duration = Duration::from_millis(300);

/// Running clients, on one thread that ends when they are dropped.
#[derive(Debug)]
pub struct Reconnecting {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

/// One client's connection history.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// The label of its connection; `None` while it has none.
    pub label: Option<String>,
    /// How many of its connections have ended.
    pub losses: usize,
}

/// The clients that keep their connections busy. All others stay silent after they have connected.
#[derive(Clone, Copy, Debug, Default)]
pub struct Busy {
    /// So many of the first clients, which have the oldest connections.
    pub clients: usize,
    /// The keep-alive message that each sends several times a second. Replies are discarded.
    pub ping: &'static [u8],
}

#[derive(Debug, Default)]
struct Shared {
    clients: Mutex<Vec<Client>>,
    is_held: AtomicBool,
    is_stopped: AtomicBool,
}

impl Reconnecting {
    /// Starts the clients, and waits until all are connected. `connect` gets a client's index and returns its connection and a label.
    pub fn start(
        count: usize,
        busy: Busy,
        connect: impl FnMut(usize) -> io::Result<(Stream, String)> + Send + 'static,
    ) -> Reconnecting {
        let shared = Arc::new(Shared::default());
        shared.clients().resize(count, Client::default());
        let own = Arc::clone(&shared);
        let thread = Some(std::thread::spawn(move || own.run(count, busy, connect)));
        let clients = Reconnecting { shared, thread };
        clients.connected();
        clients
    }

    /// Makes clients whose connections end wait, or lets them reconnect again.
    pub fn hold(&self, is_held: bool) {
        self.shared.is_held.store(is_held, Ordering::Relaxed);
    }

    /// Waits until all clients are connected, and returns them.
    pub fn connected(&self) -> Vec<Client> {
        wait::until("all clients are connected", || {
            let clients = self.shared.clients().clone();
            match clients.iter().filter(|client| client.label.is_none()).count() {
                0 => Ok(clients),
                missing => Err(format!("{missing} are not")),
            }
        })
    }

    /// The connections that have ended.
    pub fn losses(&self) -> usize {
        self.shared.clients().iter().map(|client| client.losses).sum()
    }

    /// Waits until all clients are connected, and counts those with this label.
    pub fn count(&self, label: &str) -> usize {
        let clients = self.connected();
        clients
            .iter()
            .filter(|client| client.label.as_deref() == Some(label))
            .count()
    }
}

impl Drop for Reconnecting {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        drop(self.thread.take().map(JoinHandle::join));
    }
}

impl Shared {
    fn clients(&self) -> MutexGuard<'_, Vec<Client>> {
        self.clients.lock().expect("no thread panics with the lock")
    }

    fn run(&self, count: usize, busy: Busy, mut connect: impl FnMut(usize) -> io::Result<(Stream, String)>) {
        let mut streams: Vec<Option<Stream>> = (0..count).map(|_| None).collect();
        let mut next_ping = Instant::now();
        while !self.is_stopped.load(Ordering::Relaxed) {
            for (index, stream) in streams.iter_mut().enumerate().filter(|(_, stream)| stream.is_none()) {
                let may_connect = !self.is_held.load(Ordering::Relaxed) && !self.is_stopped.load(Ordering::Relaxed);
                if may_connect && let Ok((connected, label)) = connect(index) {
                    *stream = Some(connected);
                    self.clients()[index].label = Some(label);
                }
            }
            if Instant::now() >= next_ping {
                next_ping = Instant::now() + PING_INTERVAL;
                for mut stream in streams[..busy.clients].iter().flatten() {
                    // The next read finds a connection that has ended.
                    drop(stream.write_all(busy.ping));
                }
            }
            for index in ended(&streams) {
                streams[index] = None;
                let client = &mut self.clients()[index];
                (client.label, client.losses) = (None, client.losses + 1);
            }
        }
    }
}

/// Waits briefly for input, discards it, and returns the connections that have ended.
fn ended(streams: &[Option<Stream>]) -> Vec<usize> {
    let open = streams.iter().enumerate();
    let open: Vec<(usize, &Stream)> = open
        .filter_map(|(index, stream)| Some((index, stream.as_ref()?)))
        .collect();
    let mut polled: Vec<PollFd<'_>> = open
        .iter()
        .map(|(_, stream)| PollFd::new(*stream, PollFlags::IN))
        .collect();
    if poll(&mut polled, Some(&POLL_TIMEOUT)).is_err() {
        return Vec::new();
    }
    let ready = open
        .iter()
        .zip(&polled)
        .filter(|(_, polled)| !polled.revents().is_empty());
    let ended = ready.filter_map(|(&(index, mut stream), _)| match stream.read(&mut [0; 256]) {
        Ok(1..) => None,
        Err(error) if error.kind() == ErrorKind::Interrupted => None,
        Ok(0) | Err(_) => Some(index),
    });
    ended.collect()
}
