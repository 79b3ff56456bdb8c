//! Passes the engine's reports to the observer, outside the lock.
//!
//! While very many flows come, a sweep has a thread of its own for that, which ends with the sweep. The sweep waits when that thread is
//! behind, so no report is lost.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use super::Shared;
use crate::engine::Engine;
use crate::session::{Observer, Report};

/// A sweep gathers so many reports before it passes them on, because each batch has a fixed cost for each endpoint.
const BATCH: usize = 1024;
/// The batches that may wait for the thread.
const QUEUED: usize = 8;

pub(super) struct Reporter<'a> {
    observer: &'a dyn Observer,
    /// Fewer reports are left for a later call.
    least: usize,
    thread: Option<Channels>,
}

struct Channels {
    batches: SyncSender<Vec<Report>>,
    emptied: Receiver<Vec<Report>>,
}

/// Returns once the observer has every batch. The reports that did not fill one are still in the engine.
pub(super) fn in_batches(observer: &dyn Observer, is_parallel: bool, work: impl FnOnce(&Reporter<'_>)) {
    thread::scope(|scope| {
        let start = || {
            let (batches, queue) = sync_channel::<Vec<Report>>(QUEUED);
            let (returned, emptied) = sync_channel(QUEUED);
            let report = move || {
                for mut reports in queue {
                    observer.report(&reports);
                    reports.clear();
                    let _has_enough = returned.try_send(reports).is_err();
                }
            };
            let builder = thread::Builder::new().name("forward-reports".to_owned());
            builder.spawn_scoped(scope, report).ok()?;
            Some(Channels { batches, emptied })
        };
        work(&Reporter {
            observer,
            least: BATCH,
            thread: if is_parallel { start() } else { None },
        });
    });
}

impl Reporter<'_> {
    /// Returns an empty buffer. Growing a new one would cost copies and page faults.
    fn deliver(&self, mut reports: Vec<Report>) -> Vec<Report> {
        let Some(thread) = &self.thread else {
            self.observer.report(&reports);
            reports.clear();
            return reports;
        };
        let capacity = reports.capacity();
        // The scope passes its panic on.
        let _has_panicked = thread.batches.send(reports).is_err();
        (thread.emptied.try_recv()).unwrap_or_else(|_| Vec::with_capacity(capacity))
    }
}

impl Shared {
    /// Does some work under the lock, then hands its reports to the observer.
    pub(super) fn with_reports<T>(&self, observer: &dyn Observer, work: impl FnOnce(&mut Engine) -> T) -> T {
        let reporter = Reporter {
            observer,
            least: 1,
            thread: None,
        };
        self.report_to(&reporter, work)
    }

    pub(super) fn report_to<T>(&self, reporter: &Reporter<'_>, work: impl FnOnce(&mut Engine) -> T) -> T {
        let mut engine = self.engine();
        let result = work(&mut engine);
        let (mut reports, mut pin_moves, mut sessions) = (Vec::new(), Vec::new(), 0);
        if let Some(running) = &mut engine.running {
            if running.flows.reports.len() >= reporter.least {
                reports = std::mem::take(&mut running.flows.reports);
            }
            pin_moves = std::mem::take(&mut running.flows.affinity_pins.moves);
            sessions = running.flows.carried();
        }
        self.sessions.store(sessions, Ordering::Relaxed);
        drop(engine);
        if !reports.is_empty() {
            let buffer = reporter.deliver(reports);
            // The next census frees it.
            if let Some(running) = &mut self.engine().running
                && running.flows.reports.is_empty()
            {
                running.flows.reports = buffer;
            }
        }
        reporter.observer.move_pins(&pin_moves);
        result
    }
}
