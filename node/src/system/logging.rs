//! The process log, on standard error.
//!
//! Levels: `error` needs an operator now, `warn` needs one soon, `info` records normal operation, `debug` explains
//! decisions, and `trace` may follow single sessions.

use std::io::{self, IsTerminal, StderrLock, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use guideway_config::{Log, LogFormat};
use guideway_system::text::terminal;
use tracing::{Level, Metadata};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::fmt::writer::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};

use crate::system::recent_log;

/// Read and set under the lock of standard error.
static HAS_ENDED: AtomicBool = AtomicBool::new(false);

/// Starts the log for the whole process. A second start is an error and changes nothing.
pub(crate) fn start(log: &Log) -> Result<(), TryInitError> {
    // kube logs every failed request, which the source's conditions report. It also turns on rustls's logging of bad
    // handshakes, with which any client could fill the log.
    let silenced = ["kube_client", "rustls"].map(|target| (target, tracing::level_filters::LevelFilter::OFF));
    let registry = tracing_subscriber::registry().with(log.level.clone().with_targets(silenced));
    match log.format {
        LogFormat::Json => registry
            .with(
                fmt::layer()
                    .json()
                    .flatten_event(true)
                    .with_current_span(false)
                    .with_span_list(false)
                    .with_writer(Output),
            )
            .try_init(),
        LogFormat::Text => {
            let terminal = io::stderr().is_terminal();
            registry
                .with(
                    fmt::layer()
                        .fmt_fields(EscapedFields)
                        .with_ansi(terminal)
                        .with_writer(Output),
                )
                .try_init()
        }
    }
}

/// Ends the log: when this returns no thread writes another line of it.
pub(crate) fn end() {
    let _stderr = io::stderr().lock();
    HAS_ENDED.store(true, Ordering::Relaxed);
}

/// Message and fields with control characters escaped: a name that a user chose can neither forge a line nor drive the
/// terminal.
struct EscapedFields;

impl<'a> FormatFields<'a> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'a>, fields: R) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&terminal::field(&text))
    }
}

/// Standard error, and the copy for support bundles.
struct Output;

/// The writer for one line; discards it after [`end`].
struct Line {
    stderr: StderrLock<'static>,
    is_copied: bool,
}

impl MakeWriter<'_> for Output {
    type Writer = Line;

    fn make_writer(&self) -> Line {
        Line {
            stderr: io::stderr().lock(),
            is_copied: false,
        }
    }

    /// The verbose levels of libraries print Raft entries and HTTP headers, so support bundles go without them.
    fn make_writer_for(&self, metadata: &Metadata<'_>) -> Line {
        Line {
            is_copied: metadata.target().starts_with("guideway") || *metadata.level() <= Level::WARN,
            ..self.make_writer()
        }
    }
}

impl Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_copied {
            recent_log::append(bytes);
        }
        if !HAS_ENDED.load(Ordering::Relaxed) {
            self.stderr.write_all(bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stderr.flush()
    }
}
