//! The thread that writes the log.

use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use guideway_log_file::LogFile;
use tokio::sync::mpsc;

use super::AuditSink;
use super::quota::Quota;
use super::rate_limit::RateLimiter;
use super::record::Record;
use crate::http::metrics::{self, AuditLoss};

/// The window of the [`RateLimiter`] and the [`Quota`].
const WINDOW: Duration = Duration::from_secs(600);

/// Writes queued lines to the file, and the drop counts after each window.
pub(super) struct Writer {
    file: LogFile,
    sink: Option<AuditSink>,
    queue: mpsc::Receiver<String>,
    limiter: Arc<RateLimiter>,
    quota: Arc<Quota>,
    node: String,
    failing: bool,
}

/// Wakes the thread when there is a line.
struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

impl Writer {
    pub(super) fn new(
        file: LogFile,
        sink: Option<AuditSink>,
        queue: mpsc::Receiver<String>,
        (limiter, quota): (Arc<RateLimiter>, Arc<Quota>),
        node: String,
    ) -> Writer {
        Writer {
            file,
            sink,
            queue,
            limiter,
            quota,
            node,
            failing: false,
        }
    }

    /// Runs until all senders are dropped.
    pub(super) fn run(mut self) {
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        let mut context = Context::from_waker(&waker);
        let mut end = Instant::now() + WINDOW;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                self.end_window();
                end = Instant::now() + WINDOW;
                continue;
            }
            match self.queue.poll_recv(&mut context) {
                Poll::Ready(Some(line)) => self.write(&line),
                Poll::Ready(None) => break,
                #[expect(
                    clippy::disallowed_methods,
                    reason = "the queue wakes it; the timeout ends the window"
                )]
                Poll::Pending => thread::park_timeout(left),
            }
        }
        self.end_window();
    }

    fn end_window(&mut self) {
        self.quota.end_window();
        for (key, lines) in self.limiter.end_window() {
            let line = Record::left_out(&key, lines).line(&self.node);
            self.write(&line);
        }
    }

    fn write(&mut self, line: &str) {
        if let Some(sink) = &self.sink {
            sink(line);
        }
        match self.file.append(format!("{line}\n").as_bytes()) {
            Ok(()) => {
                metrics::audit_written(line.lines().count());
                self.failing = false;
            }
            Err(error) => {
                metrics::audit_lost(AuditLoss::Write);
                if !self.failing {
                    tracing::error!(%error, "failed to write the audit log; entries are dropped until writing succeeds");
                }
                self.failing = true;
            }
        }
    }
}
