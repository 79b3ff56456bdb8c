//! A busy connection pool, whose requests each have a number that a server can record.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, ErrorKind, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::wait;

/// How long each connection lies in the pool between two requests.
const REST: Duration = Duration::from_millis(200);

/// A protocol whose answers end with a known line.
#[derive(Clone, Copy, Debug)]
pub struct Dialogue {
    /// The request with a number.
    pub request: fn(u64) -> String,
    /// The last line of an answer, without its line break.
    pub last_line: &'static str,
}

/// Its connections send requests in turns with rests, and are replaced when they fail. It stops when dropped.
#[derive(Debug)]
pub struct Pool {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Shared {
    is_stopping: AtomicBool,
    requests: AtomicU64,
    failures: Mutex<BTreeMap<u64, ErrorKind>>,
}

impl Pool {
    /// Starts `size` connections.
    pub fn start(
        size: usize,
        dialogue: Dialogue,
        connect: impl Fn() -> io::Result<TcpStream> + Send + Sync + 'static,
    ) -> Pool {
        let (shared, connect) = (Arc::new(Shared::default()), Arc::new(connect));
        let start = |_| {
            let (shared, connect) = (Arc::clone(&shared), Arc::clone(&connect));
            std::thread::spawn(move || {
                while !shared.is_stopping.load(Ordering::Relaxed) {
                    match connect() {
                        Ok(stream) => shared.use_connection(&stream, dialogue),
                        Err(_) => wait::pause(),
                    }
                }
            })
        };
        let threads = (0..size).map(start).collect();
        Pool { shared, threads }
    }

    /// The requests that got no answer, and why. A FIN is [`ErrorKind::UnexpectedEof`].
    pub fn failures(&self) -> BTreeMap<u64, ErrorKind> {
        self.shared.failures.lock().expect("no panic").clone()
    }
}

impl Shared {
    fn use_connection(&self, stream: &TcpStream, dialogue: Dialogue) {
        let mut reader = BufReader::new(stream);
        while !self.is_stopping.load(Ordering::Relaxed) {
            let number = self.requests.fetch_add(1, Ordering::Relaxed);
            if let Err(error) = exchange(&mut reader, dialogue, number) {
                self.failures.lock().expect("no panic").insert(number, error.kind());
                return;
            }
            #[expect(clippy::disallowed_methods, reason = "paces a client")]
            std::thread::park_timeout(REST);
        }
    }
}

fn exchange(reader: &mut BufReader<&TcpStream>, dialogue: Dialogue, number: u64) -> io::Result<()> {
    reader.get_mut().write_all((dialogue.request)(number).as_bytes())?;
    for line in reader.lines() {
        if line? == dialogue.last_line {
            return Ok(());
        }
    }
    Err(ErrorKind::UnexpectedEof.into())
}

impl Drop for Pool {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}
