//! Polling with a deadline.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Far more than anything takes on a machine that is busy with other tests.
pub(crate) const DEADLINE: Duration = Duration::from_secs(90);

/// Polls until the condition succeeds; panics with its last error at the deadline.
pub(crate) async fn until<T>(what: &str, mut poll: impl AsyncFnMut() -> Result<T, String>) -> T {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match poll().await {
            Ok(found) => return found,
            Err(reason) if Instant::now() > deadline => panic!("{what}: not within {DEADLINE:?}; last: {reason}"),
            Err(_) => sleep(Duration::from_millis(20)).await,
        }
    }
}
