//! The wall clock.

use std::time::{SystemTime, UNIX_EPOCH};

use guideway_resources::meta::Timestamp;

/// The wall-clock time. Writes are ordered by resource version, never by this.
pub(crate) fn now() -> Timestamp {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp {
        unix_seconds: i64::try_from(elapsed.as_secs()).unwrap_or(i64::MAX),
    }
}
