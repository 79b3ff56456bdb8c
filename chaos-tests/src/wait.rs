//! Polls for a state, with a deadline that only a broken product reaches.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// How long a state may take on a slow, busy machine. No test measures speed with it.
pub const DEADLINE: Duration = Duration::from_secs(90);

const PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Polls until the probe succeeds, and returns its value.
///
/// Panics at the deadline with `what` and the probe's last error.
pub fn until<T>(what: &str, probe: impl FnMut() -> Result<T, String>) -> T {
    until_within(DEADLINE, what, probe)
}

/// Waits until `observe` gives the expected value.
#[track_caller]
pub fn until_equal<T: std::fmt::Debug + PartialEq>(what: &str, expected: &T, mut observe: impl FnMut() -> T) {
    until(&format!("{what} gives {expected:?}"), || {
        let found = observe();
        (found == *expected).then_some(()).ok_or_else(|| format!("{found:?}"))
    });
}

/// [`until`] with another deadline.
pub fn until_within<T>(deadline: Duration, what: &str, mut probe: impl FnMut() -> Result<T, String>) -> T {
    let start = Instant::now();
    loop {
        match probe() {
            Ok(found) => return found,
            Err(error) if start.elapsed() > deadline => {
                panic!("waited {} s for: {what}; last seen: {error}", deadline.as_secs())
            }
            Err(_) => back_off(start),
        }
    }
}

/// Pauses a poll that began at `start` for a tenth of its time so far, so that a long wait costs few probes.
pub(crate) fn back_off(start: Instant) {
    #[expect(clippy::disallowed_methods, reason = "paces a poll")]
    std::thread::park_timeout((start.elapsed() / 10).clamp(PAUSE, MAX_PAUSE));
}

/// Paces a loop. Do not use it to wait for a state.
pub fn pause() {
    #[expect(clippy::disallowed_methods, reason = "paces a poll")]
    std::thread::park_timeout(PAUSE);
}

/// Sets a stop flag on drop, so that scoped threads also exit when the test panics.
#[derive(Debug)]
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
