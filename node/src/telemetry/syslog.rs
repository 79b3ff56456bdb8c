//! Sends the access log and the audit log to syslog collectors (RFC 5424).
//!
//! Each log has a bounded queue and a thread, `syslog`, that owns the connection. Only that thread waits for the
//! collector: a log's writer adds to the queue, or drops the message and counts it. The thread exits after
//! [`SyslogSinks::flush`] or when its [`SyslogSink`] is dropped. The process does not wait for one that is blocked.

mod connection;
mod message;
mod metrics;
mod queue;
mod tls;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_config::{Config, Syslog, SyslogCollector, SyslogTransport};
use guideway_dataplane::AccessLogSink;
use guideway_system::clock;

use self::connection::Connection;
use self::message::Header;
use self::metrics::SyslogMetrics;
use self::queue::Queue;
use self::tls::SyslogTlsError;

pub(crate) use self::metrics::describe;

/// The pause after a failure, which doubles up to [`MAX_BACKOFF`].
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// A connection that has lasted this long ends an outage.
const STABLE_AFTER: Duration = Duration::from_secs(10);

/// How long a stopping node waits for its queues to empty.
const FLUSH_DEADLINE: Duration = Duration::from_secs(2);

/// Severities of RFC 5424, 6.2.1.
const NOTICE: u8 = 5;
const INFORMATIONAL: u8 = 6;

/// Why syslog could not be started.
#[derive(Debug, thiserror::Error)]
pub enum SyslogError {
    /// A TLS file is unusable.
    #[error(transparent)]
    Tls(#[from] SyslogTlsError),
    /// The thread could not be spawned.
    #[error("failed to create the syslog thread: {0}")]
    Spawn(io::Error),
}

/// The sinks of the logs that go to syslog.
#[derive(Clone, Debug)]
pub(crate) struct SyslogSinks {
    pub(crate) access: Option<Arc<SyslogSink>>,
    pub(crate) audit: Option<Arc<SyslogSink>>,
}

/// One log's way to its collector.
#[derive(Debug)]
pub(crate) struct SyslogSink {
    header: Header,
    queue: Arc<Queue>,
}

/// The thread's state.
struct Sender {
    log: &'static str,
    collector: SyslogCollector,
    settings: Syslog,
    queue: Arc<Queue>,
    metrics: SyslogMetrics,
}

impl SyslogSinks {
    /// Starts a thread for each log that has a collector. No collector needs to be reachable.
    pub(crate) fn start(config: &Config) -> Result<SyslogSinks, SyslogError> {
        let start = |collector: Option<&SyslogCollector>, log, severity| {
            let sink = collector.map(|collector| SyslogSink::start(config, collector, log, severity));
            sink.transpose()
        };
        Ok(SyslogSinks {
            access: start(config.access_log.syslog.as_ref(), "access", INFORMATIONAL)?,
            audit: start(config.audit.syslog.as_ref(), "audit", NOTICE)?,
        })
    }

    /// Waits briefly for the queued messages to be sent, logs how many were not, and closes the connections.
    pub(crate) async fn flush(self) {
        let deadline = Instant::now() + FLUSH_DEADLINE;
        for sink in [self.audit, self.access].into_iter().flatten() {
            let left = tokio::task::spawn_blocking(move || {
                let left = sink.queue.wait_until_empty(deadline);
                sink.queue.close();
                sink.queue.wait_until_disconnected(deadline);
                left
            });
            if let Ok(messages @ 1..) = left.await {
                tracing::warn!(messages, "exiting with messages that were not sent to syslog");
            }
        }
    }
}

impl SyslogSink {
    fn start(
        config: &Config,
        collector: &SyslogCollector,
        log: &'static str,
        severity: u8,
    ) -> Result<Arc<SyslogSink>, SyslogError> {
        if collector.transport == SyslogTransport::Tls {
            tls::client_config(&config.syslog)?;
        }
        let metrics = SyslogMetrics::register(log);
        let capacity = usize::try_from(config.syslog.queue).unwrap_or(usize::MAX);
        let queue = Arc::new(Queue::new(capacity, metrics.clone()));
        let sender = Sender {
            log,
            collector: collector.clone(),
            settings: config.syslog.clone(),
            queue: queue.clone(),
            metrics,
        };
        let thread = std::thread::Builder::new().name("syslog".to_owned());
        thread.spawn(move || sender.run()).map_err(SyslogError::Spawn)?;
        let priority = config.syslog.facility * 8 + severity;
        let header = Header::new(priority, &config.name, std::process::id(), log);
        Ok(Arc::new(SyslogSink { header, queue }))
    }
}

impl AccessLogSink for SyslogSink {
    fn send(&self, lines: &[u8]) {
        let start = self.header.at(clock::now());
        for line in lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty()) {
            self.queue.push(namespace_of(line).unwrap_or_default(), |sequence| {
                message::format(&start, sequence, line)
            });
        }
    }
}

/// The namespace of an access log line's listener, or of an audited object. JSON escapes the quotes within a value, so none can match.
fn namespace_of(line: &[u8]) -> Option<&str> {
    let line = std::str::from_utf8(line).ok()?;
    let (_, rest) = (line.split_once(r#","listener":""#)).or_else(|| line.split_once(r#","namespace":""#))?;
    rest.split(['/', '"']).next()
}

impl Drop for SyslogSink {
    fn drop(&mut self) {
        self.queue.close();
    }
}

impl Sender {
    fn run(self) {
        let mut backoff = MIN_BACKOFF;
        while self.queue.wait_for_messages() {
            let mut connected = None;
            let sent = Connection::open(&self.collector, &self.settings).and_then(|connection| {
                connected = Some(Instant::now());
                self.queue.set_connected(true);
                self.send_on(connection)
            });
            self.queue.set_connected(false);
            if connected.is_some_and(|since| since.elapsed() >= STABLE_AFTER) {
                backoff = MIN_BACKOFF;
            }
            let Err(error) = sent else { continue };
            self.metrics.connection_failures.increment(1);
            if backoff == MIN_BACKOFF {
                let (log, collector) = (self.log, &self.collector);
                tracing::warn!(log, %collector, %error, "cannot send to syslog; queueing messages and retrying");
            }
            self.queue.pause(backoff);
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Sends until the connection fails or is due for renewal, or the queue is closed.
    fn send_on(&self, mut connection: Connection) -> io::Result<()> {
        while self.queue.wait_for_messages() && !connection.is_expired() {
            // A write to a connection that the collector has closed would succeed, and its messages be lost.
            connection.check()?;
            let batch = self.queue.take(connection.batch_size());
            let sent = connection.send(&batch);
            self.queue.finish(batch.len(), sent.is_ok());
            sent?;
        }
        Ok(())
    }
}
