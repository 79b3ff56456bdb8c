//! The audit log: one JSON line per action, with its user, source address and outcome.
//!
//! One writer thread owns the file and reads a bounded queue. A write request reserves a queue slot before it is
//! proposed, and is rejected if none frees up in time, so no change goes unaudited. Entries that record no change are
//! rate limited. The thread drains the queue and exits when the last [`AuditLog`] is dropped. Readers open the files
//! separately.

mod entry;
mod quota;
mod rate_limit;
mod reader;
mod record;
mod writer;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use guideway_log_file::{Limits, LogFile, Readers};
use guideway_state::admin_request::AdminRequest;
use guideway_state::history::{PendingRevision, Revision};
use guideway_status::condition::enumerate;
use tokio::sync::mpsc;

use self::quota::Quota;
use self::rate_limit::RateLimiter;
use self::writer::Writer;
use crate::http::metrics::{self, AuditLoss};
use crate::http::status::Status;
use crate::ports::{AuditPage, AuditQuery};
use crate::request::caller::Caller;

pub(crate) use self::entry::AuditEntry;
pub(crate) use self::record::{Event, Record};

/// Audit log configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditConfig {
    /// The file that is appended to.
    pub path: PathBuf,
    /// Size at which the file is rotated to `PATH.1`, that to `PATH.2`, and so on.
    pub max_bytes: u64,
    /// Number of rotated files to keep.
    pub kept_files: u32,
    /// Queue capacity. When the queue is full, requests wait for up to [`AuditConfig::timeout`].
    pub queue: usize,
    /// How long a request waits for a queue slot before it fails with 503.
    pub timeout: Duration,
    /// Name of the node, in every line.
    pub node: String,
}

/// Gets a copy of what is written to the file: one or more lines, separated by newlines. It runs on the writer thread,
/// and must not block.
pub type AuditSink = Box<dyn Fn(&str) + Send>;

/// The audit log cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot open the audit log {}: {source}", path.display())]
pub struct AuditError {
    /// The file.
    pub path: PathBuf,
    /// The cause.
    pub source: io::Error,
}

/// The audit log of one server. Clones write to the same file.
#[derive(Clone, Debug)]
pub struct AuditLog(Option<Arc<Inner>>);

#[derive(Debug)]
struct Inner {
    node: String,
    path: PathBuf,
    kept_files: u32,
    timeout: Duration,
    limiter: Arc<RateLimiter>,
    quota: Arc<Quota>,
    /// `None` only during `drop`.
    lines: Option<mpsc::Sender<String>>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

/// A queue slot reserved for one request. After [`Slot::begin`], it logs an entry even if it is dropped.
pub(crate) struct Slot {
    reservation: Option<(mpsc::OwnedPermit<String>, Arc<Inner>)>,
    /// The caller, and the records to write on drop.
    on_drop: Option<(Arc<Caller>, Vec<Record>)>,
    /// The tenant whose quota is charged.
    tenant: Option<String>,
}

impl AuditLog {
    /// Opens the file and starts the thread that writes it.
    ///
    /// # Errors
    /// The file cannot be opened, or no thread can be started.
    pub fn open(config: AuditConfig) -> Result<AuditLog, AuditError> {
        AuditLog::open_with_sink(config, None)
    }

    /// [`AuditLog::open`], with a further destination such as syslog.
    ///
    /// # Errors
    /// The file cannot be opened, or no thread can be started.
    pub fn open_with_sink(config: AuditConfig, sink: Option<AuditSink>) -> Result<AuditLog, AuditError> {
        let failed = |source| AuditError {
            path: config.path.clone(),
            source,
        };
        let limits = Limits {
            max_bytes: config.max_bytes,
            kept_files: config.kept_files,
            reserved_bytes: 0,
        };
        let file = LogFile::open(&config.path, limits, Readers::Owner).map_err(failed)?;
        let (lines, queue) = mpsc::channel(config.queue.max(1));
        let limiter = Arc::new(RateLimiter::default());
        let capacity = config.max_bytes.saturating_mul(u64::from(config.kept_files) + 1);
        let quota = Arc::new(Quota::new(capacity));
        let limits = (Arc::clone(&limiter), Arc::clone(&quota));
        let writer = Writer::new(file, sink, queue, limits, config.node.clone());
        let writer = std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || writer.run())
            .map_err(failed)?;
        Ok(AuditLog(Some(Arc::new(Inner {
            node: config.node,
            path: config.path,
            kept_files: config.kept_files,
            timeout: config.timeout,
            limiter,
            quota,
            lines: Some(lines),
            writer: Mutex::new(Some(writer)),
        }))))
    }

    /// A disabled audit log.
    pub fn off() -> AuditLog {
        AuditLog(None)
    }

    /// The newest matching entries, or `None` if the log is disabled. Blocks while it reads up to a few MiB.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn newest(&self, query: &AuditQuery) -> io::Result<Option<AuditPage>> {
        let Some(inner) = &self.0 else { return Ok(None) };
        reader::newest(&inner.path, inner.kept_files, query).map(Some)
    }

    /// Reserves a queue slot for a request that is about to run.
    pub(crate) async fn admit(&self) -> Result<Slot, Status> {
        let reservation = match &self.0 {
            None => None,
            Some(inner) => {
                let permit = inner.reservation().await.ok_or_else(|| {
                    metrics::refused(metrics::Bound::Audit);
                    Status::unavailable(
                        "the audit log queue is full, so the request was rejected; nothing was written, try again, \
                         and check the write latency of the audit log's disk",
                    )
                })?;
                Some((permit, Arc::clone(inner)))
            }
        };
        Ok(Slot {
            reservation,
            on_drop: None,
            tenant: None,
        })
    }

    /// As [`AuditLog::admit`], for a write that counts toward the quota of a group `tenant:NAME`.
    pub(crate) async fn admit_write(&self, tenant: Option<&str>) -> Result<Slot, Status> {
        if let Some((inner, tenant)) = self.0.as_ref().zip(tenant)
            && inner.quota.is_spent(tenant)
        {
            metrics::refused(metrics::Bound::Audit);
            let message = format!(
                "the group {tenant:?} has used up its share of this node's audit log; nothing was written, try again \
                 within ten minutes, or have audit.max_bytes raised"
            );
            return Err(Status::too_many_requests(message).retry_after(Duration::from_secs(60)));
        }
        let mut slot = self.admit().await?;
        slot.tenant = tenant.map(str::to_owned);
        Ok(slot)
    }

    /// Reserves a queue slot for an admin RPC on the peer port. Returns the function that writes its entry.
    ///
    /// # Errors
    /// The queue stayed full for [`AuditConfig::timeout`].
    pub async fn admit_admin_request(&self) -> Result<Box<dyn FnOnce(AdminRequest) + Send>, String> {
        let slot = self.admit().await.map_err(|status| status.message().to_owned())?;
        Ok(Box::new(move |request| slot.write(Record::of_admin_request(&request))))
    }

    /// Logs that this node has rolled back a revision that was not confirmed. `left` is what it could not restore.
    /// Each restored object gets an entry too, as in a user's rollback.
    pub async fn log_rollback(&self, revision: &Revision, index: u64, left: Option<&PendingRevision>) {
        let changes = Vec::from_iter(revision.changes.iter().filter(|change| change.part_of.is_none()));
        let objects = enumerate(&Vec::from_iter(changes.iter().map(|change| &change.key)), ", ");
        let failure = left.and_then(|left| left.failure.clone());
        self.log(Record::of_rollback(revision.number, &objects, index, failure))
            .await;
        for change in changes {
            if left.is_none_or(|left| left.revision.position_of(&change.key).is_none()) {
                self.log(Record::of_restored(revision.number, change, index)).await;
            }
        }
    }

    /// Logs a rejected request. If the queue stays full, the entry is dropped and counted.
    pub(crate) async fn log(&self, record: Record) {
        let Some(inner) = self.0.as_ref().filter(|inner| inner.allows(&record)) else {
            return;
        };
        match inner.reservation().await {
            Some(permit) => {
                permit.send(record.line(&inner.node));
            }
            None => metrics::audit_lost(AuditLoss::Queue),
        }
    }
}

impl Slot {
    /// Marks the operation as started. If the client disconnects or the request times out, `records` are logged with an
    /// unknown outcome.
    pub(crate) fn begin(&mut self, caller: &Arc<Caller>, records: impl IntoIterator<Item = Record>) {
        let records = records.into_iter().map(Record::unknown_outcome);
        self.on_drop = Some((Arc::clone(caller), records.collect()));
    }

    /// Releases the slot without logging.
    pub(crate) fn cancel(mut self) {
        self.on_drop = None;
    }

    /// Writes the line.
    pub(crate) fn write(self, record: Record) {
        self.write_all([record]);
    }

    /// Writes the entries of one atomic operation on adjacent lines.
    pub(crate) fn write_all(mut self, records: impl IntoIterator<Item = Record>) {
        self.on_drop = None;
        self.send(records.into_iter().collect());
    }

    fn send(&mut self, records: Vec<Record>) {
        let Some((permit, inner)) = self.reservation.take() else {
            return;
        };
        let written = records.into_iter().filter(|record| inner.allows(record));
        let lines: Vec<String> = written.map(|record| record.line(&inner.node)).collect();
        if let Some(tenant) = self.tenant.take() {
            inner.quota.charge(tenant, lines.iter().map(String::len).sum());
        }
        if !lines.is_empty() {
            permit.send(lines.join("\n"));
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        if let Some((caller, records)) = self.on_drop.take() {
            self.send(records);
            caller.set_audited();
        }
    }
}

impl Inner {
    /// Applies the rate limit. Entries for changes, or possible changes, are exempt.
    fn allows(&self, record: &Record) -> bool {
        let allowed = !record.is_droppable() || self.limiter.allows(record.key());
        if !allowed {
            metrics::audit_lost(AuditLoss::Limit);
        }
        allowed
    }

    async fn reservation(&self) -> Option<mpsc::OwnedPermit<String>> {
        let lines = self.lines.clone()?;
        tokio::time::timeout(self.timeout, lines.reserve_owned())
            .await
            .ok()?
            .ok()
    }
}

impl Drop for Inner {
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
