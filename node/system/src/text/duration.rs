//! Formats durations for messages.

use std::time::Duration;

/// Whole seconds as `5s`, less than a millisecond as `250us`, anything else as `1500ms`.
pub fn format(duration: Duration) -> String {
    if duration.subsec_nanos() == 0 {
        format!("{}s", duration.as_secs())
    } else if duration < Duration::from_millis(1) {
        format!("{}us", duration.as_micros())
    } else {
        format!("{}ms", duration.as_millis())
    }
}
