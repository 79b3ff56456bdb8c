//! Kernel probes for host checks.

use std::io;
use std::mem::MaybeUninit;
use std::time::Duration;

use crate::io::driver;

/// Checks that io_uring has every feature that the workers need.
///
/// # Errors
/// It is unavailable, forbidden or too old.
pub fn io_uring() -> io::Result<()> {
    driver::probe()
}

/// The clock's synchronization status (adjtimex(2)).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clock {
    /// Whether a time daemon has synchronized the clock recently.
    pub synchronised: bool,
    /// The daemon's estimate of the maximum error.
    pub error_at_most: Duration,
}

/// Reads the clock's synchronization status.
///
/// # Errors
/// The call is forbidden, as in some containers.
pub fn clock() -> io::Result<Clock> {
    let mut state = MaybeUninit::<libc::timex>::zeroed();
    // SAFETY: the pointer is to memory of the right size and alignment, which the call may write; all zeros is a timex
    // whose `modes` ask for no change.
    let answer = unsafe { libc::adjtimex(state.as_mut_ptr()) };
    if answer < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: every field is an integer, so zeros were a value already, and the call has succeeded.
    let state = unsafe { state.assume_init() };
    Ok(Clock {
        synchronised: answer != libc::TIME_ERROR && state.status & libc::STA_UNSYNC == 0,
        error_at_most: Duration::from_micros(u64::try_from(state.maxerror).unwrap_or(0)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_status_is_readable() {
        match clock() {
            // The kernel caps the maximum error at 16 s.
            Ok(clock) => assert!(clock.error_at_most <= Duration::from_secs(16), "{clock:?}"),
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::PermissionDenied, "{error}"),
        }
    }
}
