//! The audit log: who did what, from where, and what came of it; one JSON line each.
//!
//! Who lives here: one thread, which owns the file. Lines reach it through a bounded queue. A write takes its place in the
//! queue before it is proposed; while the queue is full it waits, and then it is refused, so that nothing is done that
//! could not be written down. What was refused or changed nothing has a bounded number of lines. The thread ends, everything
//! written, when the last [`AuditLog`] is dropped. Whoever reads the log opens the files anew.

mod entry;
mod file;
mod rate_limit;
mod reader;
mod record;
mod writer;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use guideway_model::admin_request::Errand;
use tokio::sync::mpsc;

use self::file::RotatedFile;
use self::rate_limit::RateLimiter;
use self::writer::Writer;
use crate::http::metrics::{self, AuditLoss};
use crate::http::status::Status;
use crate::ports::{AuditPage, AuditQuery};
use crate::request::caller::Caller;

pub(crate) use self::entry::AuditEntry;
pub(crate) use self::record::{Event, Record};

/// Where the audit log goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// The file that is appended to.
    pub path: PathBuf,
    /// Bytes at which it is put aside as `PATH.1`, that as `PATH.2`, and so on.
    pub max_bytes: u64,
    /// Files put aside that are kept; older ones are deleted.
    pub kept_files: u32,
    /// Lines that wait to be written at most; beyond it requests wait for [`AuditConfig::patience`].
    pub queue: usize,
    /// How long a request waits for a place in the queue; then it is refused with 503.
    pub patience: Duration,
    /// Name of the node, in every line.
    pub node: String,
}

/// The audit log cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot open the audit log {}: {source}", path.display())]
pub struct AuditError {
    /// The file.
    pub path: PathBuf,
    /// Why not.
    pub source: io::Error,
}

/// The audit log of one server. Clones write to the same file.
#[derive(Clone, Debug)]
pub struct AuditLog(Option<Arc<Open>>);

#[derive(Debug)]
struct Open {
    node: String,
    path: PathBuf,
    kept_files: u32,
    patience: Duration,
    spare: Arc<RateLimiter>,
    /// `None` only while it is dropped.
    lines: Option<mpsc::Sender<String>>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

/// A place in the queue, for what is said of one request. Of one that has begun something is said in any case.
pub(crate) struct Slot {
    place: Option<(mpsc::OwnedPermit<String>, Arc<Open>)>,
    /// Who has begun what.
    begun: Option<(Arc<Caller>, Vec<Record>)>,
}

impl AuditLog {
    /// Opens the file and starts the thread that writes it.
    ///
    /// # Errors
    /// The file cannot be opened, or no thread can be started.
    pub fn open(config: AuditConfig) -> Result<AuditLog, AuditError> {
        let failed = |source| AuditError {
            path: config.path.clone(),
            source,
        };
        let file = RotatedFile::open(&config.path, config.max_bytes, config.kept_files).map_err(failed)?;
        let (lines, queue) = mpsc::channel(config.queue.max(1));
        let spare = Arc::new(RateLimiter::default());
        let writer = Writer::new(file, queue, Arc::clone(&spare), config.node.clone());
        let writer = std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || writer.run())
            .map_err(failed)?;
        Ok(AuditLog(Some(Arc::new(Open {
            node: config.node,
            path: config.path,
            kept_files: config.kept_files,
            patience: config.patience,
            spare,
            lines: Some(lines),
            writer: Mutex::new(Some(writer)),
        }))))
    }

    /// None: nothing is written.
    pub fn off() -> AuditLog {
        AuditLog(None)
    }

    /// The newest lines that are asked for; `None` if there is no log. It reads files, a few mebibytes at most.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn newest(&self, query: &AuditQuery) -> io::Result<Option<AuditPage>> {
        let Some(open) = &self.0 else { return Ok(None) };
        reader::newest(&open.path, open.kept_files, query).map(Some)
    }

    /// A place for the line of a request that is about to be carried out.
    pub(crate) async fn admit(&self) -> Result<Slot, Status> {
        let place = match &self.0 {
            None => None,
            Some(open) => {
                let permit = open.place().await.ok_or_else(|| {
                    metrics::refused(metrics::Bound::Audit);
                    Status::unavailable(
                        "the audit log queue is full, so the request was rejected; nothing was written, try again, \
                         and check the write latency of the audit log's disk",
                    )
                })?;
                Some((permit, Arc::clone(open)))
            }
        };
        Ok(Slot { place, begun: None })
    }

    /// A place for the line of what a node is asked to do at its peer port, and how to write it; the error says why there is
    /// no place.
    ///
    /// # Errors
    /// The queue stayed full for [`AuditConfig::patience`].
    pub async fn admit_errand(&self) -> Result<Box<dyn FnOnce(Errand) + Send>, String> {
        let slot = self.admit().await.map_err(|status| status.message().to_owned())?;
        Ok(Box::new(move |errand| slot.write(Record::of_errand(&errand))))
    }

    /// Writes a line about a request that is refused anyway; without a place in time, the line is lost and counted.
    pub(crate) async fn note(&self, record: Record) {
        let Some(open) = self.0.as_ref().filter(|open| open.takes(&record)) else {
            return;
        };
        match open.place().await {
            Some(permit) => {
                permit.send(record.line(&open.node));
            }
            None => metrics::audit_lost(AuditLoss::Queue),
        }
    }
}

impl Slot {
    /// What the place is for goes out now. If nobody says what came of it, since whoever asked has gone away or the time was over,
    /// these lines say that it is unknown.
    pub(crate) fn begin(&mut self, caller: &Arc<Caller>, records: impl IntoIterator<Item = Record>) {
        let records = records.into_iter().map(Record::unanswered);
        self.begun = Some((Arc::clone(caller), records.collect()));
    }

    /// Gives the place back: nothing was done.
    pub(crate) fn give_back(mut self) {
        self.begun = None;
    }

    /// Writes the line.
    pub(crate) fn write(self, record: Record) {
        self.write_all([record]);
    }

    /// Writes the lines of what was done at one moment, which stay together.
    pub(crate) fn write_all(mut self, records: impl IntoIterator<Item = Record>) {
        self.begun = None;
        self.send(records.into_iter().collect());
    }

    fn send(&mut self, records: Vec<Record>) {
        let Some((permit, open)) = self.place.take() else {
            return;
        };
        let written = records.into_iter().filter(|record| open.takes(record));
        let lines: Vec<String> = written.map(|record| record.line(&open.node)).collect();
        if !lines.is_empty() {
            permit.send(lines.join("\n"));
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some((caller, records)) = self.begun.take() {
            self.send(records);
            caller.set_audited();
        }
    }
}

impl Open {
    /// Whether a line is written: that of a change, or of what may be one, always is.
    fn takes(&self, record: &Record) -> bool {
        let takes = !record.is_spare() || self.spare.takes(record.whom());
        if !takes {
            metrics::audit_lost(AuditLoss::Limit);
        }
        takes
    }

    async fn place(&self) -> Option<mpsc::OwnedPermit<String>> {
        let lines = self.lines.clone()?;
        tokio::time::timeout(self.patience, lines.reserve_owned())
            .await
            .ok()?
            .ok()
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.lines = None;
        let writer = self.writer.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        if writer.is_some_and(|writer| writer.join().is_err()) {
            tracing::error!("the audit log thread panicked; the last entries may be missing");
        }
    }
}

#[cfg(test)]
mod tests;
