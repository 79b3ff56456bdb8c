//! Ends the process when a thread of the data plane panics.

/// Ends the process if the thread that holds it unwinds: half a data plane must not stay behind.
#[derive(Debug)]
pub(crate) struct AbortOnPanic;

impl Drop for AbortOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!("a data plane thread panicked; aborting the process");
            std::process::abort();
        }
    }
}
