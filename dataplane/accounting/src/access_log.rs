//! The access log: workers queue lines in batches, and one thread formats and writes them.
//!
//! The thread `access-log` owns the output. It exits when every [`Batch`] is dropped and the queue is empty, so
//! shutdown loses no queued line. If the queue is full or a write fails, lines are dropped and counted; a worker never
//! waits.
//!
//! A queued batch is charged to the namespace with the most lines in it. Beyond that namespace's share, only its lines are
//! dropped.

pub(crate) mod config;
mod json;
pub(crate) mod line;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::iter;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use guideway_log_file::{LogFile, Readers};
use metrics::Counter;

use crate::access_log::config::{AccessLogConfig, AccessLogTarget};
use crate::access_log::json::JsonLines;
use crate::access_log::line::Line;
use crate::shares::Shares;
use crate::traffic::lock;

/// Lines per batch. A full batch is flushed at once, others a few times a second.
const BATCH: usize = 64;
/// Batches of one namespace that may wait for the writer: 65 536 lines. Beyond them its lines are dropped and counted.
const QUEUE: usize = 1024;
/// The writer gathers queued batches up to this size, because each write also checks the file and its disk.
const WRITE_BYTES: usize = 128 * 1024;
/// How soon an idle writer notices that its file has been renamed.
const REOPEN_INTERVAL: Duration = Duration::from_secs(1);

/// Lines, and the namespace that is charged for them.
type Queued = (String, Vec<Line>);

/// Why the access log could not be started.
#[derive(Debug, thiserror::Error)]
pub enum AccessLogError {
    /// The file could not be opened.
    #[error("failed to open the access log {}: {source}", path.display())]
    Open {
        /// The configured path.
        path: PathBuf,
        /// The OS error.
        source: io::Error,
    },
    /// The writer thread could not be spawned.
    #[error("failed to create the access log thread: {0}")]
    Spawn(io::Error),
}

/// The handle of the writer thread.
#[derive(Debug)]
pub(crate) struct AccessLog {
    queue: Mutex<Option<SyncSender<Queued>>>,
    shares: Arc<Mutex<Shares>>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

impl AccessLog {
    /// Opens the output and starts the writer; `None` if the log is off.
    pub(crate) fn open(config: &AccessLogConfig, dropped: Counter) -> Result<Option<AccessLog>, AccessLogError> {
        let output = match &config.target {
            AccessLogTarget::Off if config.sink.is_none() => return Ok(None),
            AccessLogTarget::Off => Output::None,
            AccessLogTarget::Stdout => Output::Stdout(io::stdout()),
            AccessLogTarget::File(path) => {
                Output::File(LogFile::open(path, config.limits, Readers::Umask).map_err(|source| {
                    AccessLogError::Open {
                        path: path.clone(),
                        source,
                    }
                })?)
            }
        };
        let config = config.clone();
        // The shares bound the queue; the channel has room for all of them.
        let (sender, receiver) = sync_channel(2 * QUEUE);
        let shares = Arc::new(Mutex::new(Shares::new("access_log", QUEUE)));
        let released = Arc::clone(&shares);
        let writer = std::thread::Builder::new()
            .name("access-log".into())
            .spawn(move || write_lines(&receiver, &released, output, &config, &dropped))
            .map_err(AccessLogError::Spawn)?;
        Ok(Some(AccessLog {
            queue: Mutex::new(Some(sender)),
            shares,
            writer: Mutex::new(Some(writer)),
        }))
    }

    /// Creates one worker's line buffer.
    pub(crate) fn batch(&self, dropped: Counter) -> Batch {
        Batch {
            queue: self.queue.lock().ok().and_then(|queue| queue.clone()),
            shares: Arc::clone(&self.shares),
            lines: Vec::with_capacity(BATCH),
            dropped,
        }
    }

    /// Waits until all lines are written. Call after the workers have exited.
    pub(crate) fn finish(&self) {
        if let Ok(mut queue) = self.queue.lock() {
            queue.take();
        }
        let writer = self.writer.lock().ok().and_then(|mut writer| writer.take());
        if writer.is_some_and(|writer| writer.join().is_err()) {
            tracing::error!("the access log writer panicked; its last lines are lost");
        }
    }
}

/// One worker's buffered access log lines.
#[derive(Debug)]
pub struct Batch {
    queue: Option<SyncSender<Queued>>,
    shares: Arc<Mutex<Shares>>,
    lines: Vec<Line>,
    dropped: Counter,
}

impl Batch {
    /// Buffers a line, and flushes the batch when it is full.
    pub fn push(&mut self, line: Line) {
        self.lines.push(line);
        if self.lines.len() >= BATCH {
            self.send();
        }
    }

    /// Whether no line is buffered.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.lines.is_empty()
    }

    /// Passes the lines to the writer, or drops and counts them if its queue is full.
    pub fn flush(&mut self) {
        while !self.lines.is_empty() {
            self.send();
        }
    }

    /// Passes the lines to the writer, or drops those of the namespace with the most and keeps the others.
    fn send(&mut self) {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for run in self.lines.chunk_by(|one, other| Arc::ptr_eq(&one.names, &other.names)) {
            *counts.entry(run[0].names.namespace()).or_default() += run.len() as u64;
        }
        let Some((namespace, own)) = counts.into_iter().max_by_key(|(_, count)| *count) else {
            return;
        };
        let namespace = namespace.to_owned();
        if !lock(&self.shares).take(&namespace) {
            self.lines.retain(|line| line.names.namespace() != namespace);
            return self.dropped.increment(own);
        }
        let lines = std::mem::replace(&mut self.lines, Vec::with_capacity(BATCH));
        let count = lines.len() as u64;
        if (self.queue.as_ref()).is_none_or(|queue| queue.try_send((namespace, lines)).is_err()) {
            self.dropped.increment(count);
        }
    }
}

enum Output {
    None,
    Stdout(io::Stdout),
    File(LogFile),
}

impl Output {
    fn write(&mut self, text: &[u8]) -> io::Result<()> {
        match self {
            Output::None => Ok(()),
            Output::Stdout(stdout) => stdout.write_all(text).and_then(|()| stdout.flush()),
            Output::File(file) => file.append(text),
        }
    }
}

/// The server names of one write, by endpoint and route. A lookup in the configuration is linear in the route's endpoints.
#[derive(Default)]
struct KnownServers(BTreeMap<(SocketAddr, Arc<str>), Option<String>>);

impl KnownServers {
    fn name_of(&mut self, line: &Line, config: &AccessLogConfig) -> Option<&str> {
        let (servers, endpoint) = config.servers.as_ref().zip(line.endpoint)?;
        let known = self.0.entry((endpoint, Arc::clone(&line.names.route)));
        (known.or_insert_with(|| servers.name(&line.names.route, endpoint))).as_deref()
    }
}

fn write_lines(
    queue: &Receiver<Queued>,
    shares: &Mutex<Shares>,
    mut output: Output,
    config: &AccessLogConfig,
    dropped: &Counter,
) {
    let mut json = JsonLines::default();
    let mut failing = false;
    loop {
        let first = match (queue.recv_timeout(REOPEN_INTERVAL), &mut output) {
            (Ok(queued), _) => queued,
            (Err(RecvTimeoutError::Disconnected), _) => return,
            (Err(RecvTimeoutError::Timeout), Output::File(file)) => {
                file.reopen();
                continue;
            }
            (Err(RecvTimeoutError::Timeout), Output::None | Output::Stdout(_)) => continue,
        };
        json.text.clear();
        let (mut servers, mut count) = (KnownServers::default(), 0);
        for (namespace, lines) in iter::once(first).chain(queue.try_iter()) {
            lock(shares).release(&namespace);
            count += lines.len() as u64;
            for line in &lines {
                json.push(line, servers.name_of(line, config));
            }
            if json.text.len() >= WRITE_BYTES {
                break;
            }
        }
        if let Some(sink) = &config.sink {
            sink.send(&json.text);
        }
        match output.write(&json.text) {
            Ok(()) => failing = false,
            Err(error) => {
                dropped.increment(count);
                if !failing {
                    tracing::error!(%error, "failed to write the access log; lines are dropped and counted");
                }
                failing = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use guideway_plan::node::Protocol;

    use super::*;
    use crate::traffic::tests::names_of;

    pub(super) fn line(route: &str) -> Line {
        Line {
            time: SystemTime::UNIX_EPOCH,
            id: None,
            protocol: Protocol::Tcp,
            names: names_of(route),
            client: ([192, 0, 2, 1], 9).into(),
            peer: None,
            local: ([192, 0, 2, 2], 9).into(),
            source: None,
            endpoint: None,
            tries: 0,
            connect_errno: None,
            hello: None,
            identity: None,
            closing: None,
        }
    }

    #[test]
    fn flood_of_one_namespace_drops_only_its_lines() {
        let (sender, receiver) = sync_channel(2 * QUEUE);
        let mut batch = Batch {
            queue: Some(sender),
            shares: Arc::new(Mutex::new(Shares::new("access_log", QUEUE))),
            lines: Vec::new(),
            dropped: Counter::noop(),
        };
        for _ in 0..3 * QUEUE {
            (0..BATCH).for_each(|_| batch.push(line("greedy/a")));
            batch.push(line("calm/a"));
        }
        batch.flush();
        let queued = || receiver.try_iter().flat_map(|(_, lines)| lines);
        let (calm, greedy): (Vec<Line>, Vec<Line>) = queued().partition(|line| line.names.namespace() == "calm");
        assert_eq!(calm.len(), 3 * QUEUE);
        assert!(greedy.len() < 2 * QUEUE * BATCH);
    }
}
