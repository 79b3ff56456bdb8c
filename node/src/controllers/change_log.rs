//! Logs configuration changes, endpoints that go UP or DOWN, and routes that have no endpoint available.
//!
//! One task compares successive applied states with [`Tracker`] on a blocking thread, and has nothing to clean up when
//! it is dropped. States that arrive during a comparison or the pause after it are coalesced, so an endpoint that goes
//! down and comes back within one pause is not logged.

mod tracker;

use std::time::Duration;

use guideway_state::state::Applied;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::watch;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::sleep;

use self::tracker::Tracker;
use crate::telemetry::readiness::Readiness;

/// Minimum pause between two comparisons.
const MIN_PAUSE: Duration = Duration::from_millis(100);

/// Maximum pause between two comparisons.
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// The pause as a multiple of the last comparison's CPU time, which grows with the number of endpoints: about 5% of a
/// CPU. Elapsed time would include scheduling delays, and hide short outages on a busy host.
const PAUSE_FACTOR: u32 = 20;

/// Logs changes until it is dropped. The log entries that a node replays to catch up are not logged.
pub(crate) async fn run(applied: watch::Receiver<Applied>, readiness: Readiness) {
    while !readiness.is_caught_up() {
        sleep(MIN_PAUSE).await;
    }
    if let Err(error) = follow(applied).await {
        tracing::error!(%error, "change logging failed; configuration and endpoint changes are no longer logged");
    }
    // A task that returns stops the node.
    std::future::pending::<()>().await;
}

async fn follow(mut applied: watch::Receiver<Applied>) -> Result<(), JoinError> {
    let state = applied.borrow_and_update().state.clone();
    let mut tracker = spawn_blocking(move || Tracker::new(state)).await?;
    while applied.changed().await.is_ok() {
        let state = applied.borrow_and_update().state.clone();
        let compare = move || {
            let started = thread_cpu_time();
            let lines = tracker.advance(state);
            (tracker, lines, thread_cpu_time().saturating_sub(started))
        };
        let (advanced, lines, cpu_time) = spawn_blocking(compare).await?;
        tracker = advanced;
        let pause = (cpu_time * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE);
        for line in lines {
            tracing::info!("{line}");
        }
        sleep(pause).await;
    }
    Ok(())
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
