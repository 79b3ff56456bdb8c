//! The wait that a server's last response has asked for (RFC 9110, section 10.2.3; RFC 8555, sections 6.6, 7.4 and 7.5.1).

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use hyper::header::{DATE, RETRY_AFTER};
use hyper::http::response::Parts;
use tokio::time::{Instant, sleep};

/// A longer wait ends the attempt, and goes into its stored back-off.
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// A longer `Retry-After` is cut to this.
const MAX_WAIT: Duration = Duration::from_secs(24 * 3600);

/// Clones share their state: the end of the wait, and whether the response was an error.
#[derive(Clone, Default)]
pub(crate) struct RetryAfter(Arc<Mutex<Option<(Instant, bool)>>>);

/// The wait is too long for one attempt.
#[derive(Debug, thiserror::Error)]
#[error("the ACME server asks to wait for {0} s")]
pub(crate) struct Deferred(u32);

impl RetryAfter {
    pub(crate) fn note(&self, response: &Parts) {
        let until =
            requested(response).map(|wait| (Instant::now() + wait.min(MAX_WAIT), !response.status.is_success()));
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = until;
    }

    /// The remaining `Retry-After` delay in seconds, rounded up.
    pub(crate) fn seconds(&self) -> u32 {
        let left = self
            .last()
            .map(|(until, _)| until.saturating_duration_since(Instant::now()));
        u32::try_from(left.unwrap_or_default().as_millis().div_ceil(1000)).unwrap_or(u32::MAX)
    }

    pub(crate) fn is_long(&self) -> bool {
        u64::from(self.seconds()) > MAX_PAUSE.as_secs()
    }

    /// Waits before the first poll of a resource that is being processed.
    pub(crate) async fn wait(&self) -> Result<(), Deferred> {
        if self.is_long() {
            return Err(Deferred(self.seconds()));
        }
        if self.seconds() > 0 {
            sleep(Duration::from_secs(self.seconds().into())).await;
        }
        Ok(())
    }

    /// Waits before any request, if the last one has failed.
    pub(crate) async fn wait_after_error(&self) -> Result<(), Deferred> {
        match self.last() {
            Some((_, true)) => self.wait().await,
            Some((_, false)) | None => Ok(()),
        }
    }

    fn last(&self) -> Option<(Instant, bool)> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A date is compared with the response's own, because the clocks may differ.
fn requested(response: &Parts) -> Option<Duration> {
    let header = |name| Some(response.headers.get(name)?.to_str().ok()?.trim());
    let value = header(RETRY_AFTER)?;
    value.parse().ok().map(Duration::from_secs).or_else(|| {
        let now = header(DATE).and_then(|date| httpdate::parse_http_date(date).ok());
        httpdate::parse_http_date(value)
            .ok()?
            .duration_since(now.unwrap_or_else(SystemTime::now))
            .ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn seconds_and_dates_defer_requests_after_errors_and_polls_after_successes() {
        for (status, value, seconds) in [
            (503, "3600", 3600),
            (429, "Thu, 01 Jan 2026 00:10:00 GMT", 600),
            (200, "99999999999", 86_400),
            (503, "soon", 0),
        ] {
            let response = hyper::Response::builder().status(status).header(RETRY_AFTER, value);
            let response = response.header(DATE, "Thu, 01 Jan 2026 00:00:00 GMT").body(()).unwrap();
            let retry_after = RetryAfter::default();
            retry_after.note(&response.into_parts().0);
            assert!((seconds * 9 / 10..=seconds).contains(&retry_after.seconds()), "{value}");
            assert_eq!(retry_after.wait().await.is_err(), seconds > 0);
            assert_eq!(
                retry_after.wait_after_error().await.is_err(),
                seconds > 0 && status != 200
            );
        }
    }
}
