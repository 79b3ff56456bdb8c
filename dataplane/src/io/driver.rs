//! Selects the I/O driver.

use std::io;

use crate::config::Driver;
use crate::io::uring::Ring;

/// The selected driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Running {
    /// [`Driver::Epoll`] or [`Driver::IoUring`].
    pub driver: Driver,
    /// A human-readable reason for the selection.
    pub reason: String,
}

/// Resolves the configured driver. Fails only if io_uring is required and unavailable.
pub(crate) fn resolve(asked: Driver) -> io::Result<Running> {
    let (driver, reason) = match asked {
        Driver::Epoll => (Driver::Epoll, "asked for".to_owned()),
        Driver::IoUring => (probe().map(|()| Driver::IoUring)?, "asked for".to_owned()),
        Driver::Auto => match probe() {
            Ok(()) => (Driver::IoUring, "the kernel has all it needs".to_owned()),
            Err(error) => (Driver::Epoll, format!("io_uring cannot be had: {error}")),
        },
    };
    Ok(Running { driver, reason })
}

/// Checks that a ring can be created. Uses a separate thread, because closing a ring interrupts the creating thread's
/// blocking calls.
pub(crate) fn probe() -> io::Result<()> {
    let made = std::thread::Builder::new()
        .name("probe".into())
        .spawn(|| Ring::new().map(drop))?
        .join();
    made.unwrap_or_else(|_panic| Err(io::Error::other("the probe panicked")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn driver_resolution_matches_availability() {
        assert_eq!(resolve(Driver::Epoll).expect("always").driver, Driver::Epoll);
        let auto = resolve(Driver::Auto).expect("always");
        match resolve(Driver::IoUring) {
            Ok(running) => {
                assert_eq!(running.driver, Driver::IoUring);
                assert_eq!(auto.driver, Driver::IoUring);
            }
            Err(error) => {
                assert_eq!(auto.driver, Driver::Epoll);
                assert!(auto.reason.contains(&error.to_string()), "{}", auto.reason);
            }
        }
    }
}
