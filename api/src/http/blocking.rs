//! Offloads work that would block the async executor.

use crate::http::status::Status;

/// Runs `work` on the blocking thread pool.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|failure| Status::internal(format!("request processing failed: {failure}")))
}
