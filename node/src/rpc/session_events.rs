//! Buffers session open and close events for watches on any node.
//!
//! Workers buffer events until [`LEASE`] after the last request. One task ends the lease. It owns only the watch, so
//! dropping it with the runtime is safe.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use guideway_dataplane::{DataPlane, SessionEvent as WorkerEvent, SessionWatch};
use guideway_plan::session::{SessionEvent, SessionEventQuery, SessionEvents};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};

/// How long buffering continues after a request; also the maximum gap between a list and the watch that resumes it.
const LEASE: Duration = Duration::from_secs(60);

/// Maximum events per request. Workers wait for the lock while they are copied.
const MAX_EVENTS: usize = 1024;

/// Buffers events while the lease is renewed. Clones share the buffer.
#[derive(Clone, Default)]
pub(super) struct EventBuffer {
    lease: Arc<Mutex<Option<Lease>>>,
}

struct Lease {
    watch: SessionWatch,
    renewed: Instant,
}

impl EventBuffer {
    /// Starts or renews buffering, and returns the next event's sequence number.
    pub(super) fn keep(&self, data_plane: &DataPlane) -> u64 {
        let mut lease = self.lease();
        self.renew(&mut lease, data_plane).watch.end()
    }

    /// The events after a cursor of this incarnation.
    pub(super) fn since(&self, data_plane: &DataPlane, query: &SessionEventQuery) -> SessionEvents {
        let mut lease = self.lease();
        let watch = &self.renew(&mut lease, data_plane).watch;
        let (from, end) = (query.after.next, watch.end());
        if from > end {
            // The cursor was never issued.
            return SessionEvents::Lost;
        }
        let Some((numbered, next)) = watch.numbered(from, MAX_EVENTS, query.filter.namespace()) else {
            return SessionEvents::Lost;
        };
        drop(lease);
        let events = numbered.into_iter().filter_map(|(number, event)| {
            let (row, closed) = match event {
                WorkerEvent::Opened(row) => (row, None),
                WorkerEvent::Closed(row, reason) => (row, Some(reason.as_str().to_owned())),
            };
            query
                .filter
                .matches(&row)
                .then_some(SessionEvent { number, row, closed })
        });
        SessionEvents::Told {
            events: events.collect(),
            next,
            more: next < end,
        }
    }

    fn renew<'a>(&self, lease: &'a mut Option<Lease>, data_plane: &DataPlane) -> &'a Lease {
        let renewed = Instant::now();
        if lease.is_none() {
            Handle::current().spawn(self.clone().end_with_lease());
        }
        let lease = lease.get_or_insert_with(|| Lease {
            watch: data_plane.watch_sessions(),
            renewed,
        });
        lease.renewed = renewed;
        lease
    }

    async fn end_with_lease(self) {
        while let Some(until) = self.leased_until() {
            sleep_until(until).await;
        }
    }

    /// The lease's expiry. Once that has passed, drops the buffer and returns `None`.
    fn leased_until(&self) -> Option<Instant> {
        let mut lease = self.lease();
        let until = lease.as_ref()?.renewed + LEASE;
        if until <= Instant::now() {
            *lease = None;
            return None;
        }
        Some(until)
    }

    /// Ignores poisoning, because the value is never left half updated.
    fn lease(&self) -> MutexGuard<'_, Option<Lease>> {
        self.lease.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
