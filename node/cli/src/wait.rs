//! Polls the API until a change has taken effect, and reports progress on standard error.

use std::io::Write;
use std::time::{Duration, Instant};

use guideway_client::RequestError;
use guideway_resources::meta::{Condition, ConditionStatus};
use guideway_system::text::{duration, terminal};

const INTERVAL: Duration = Duration::from_millis(200);

/// The result of one poll.
pub(super) enum Progress<T> {
    Done(T),
    /// A description of the pending step.
    Pending(String),
}

/// Why waiting ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum WaitError {
    #[error("timed out after {}: {last}", duration::format(*timeout))]
    TimedOut { timeout: Duration, last: String },
    #[error(transparent)]
    Request(RequestError),
}

/// Polls until it is done, and prints each new state. Transient errors, as during an election, are retried.
pub(super) async fn until<T, F>(timeout: Option<Duration>, poll: impl Fn() -> F) -> Result<T, WaitError>
where
    F: Future<Output = Result<Progress<T>, RequestError>>,
{
    until_every(INTERVAL, timeout, poll).await
}

/// [`until`] with another interval.
pub(super) async fn until_every<T, F>(
    interval: Duration,
    timeout: Option<Duration>,
    poll: impl Fn() -> F,
) -> Result<T, WaitError>
where
    F: Future<Output = Result<Progress<T>, RequestError>>,
{
    let (start, mut last) = (Instant::now(), String::new());
    loop {
        let state = match poll().await {
            Ok(Progress::Done(done)) => return Ok(done),
            Ok(Progress::Pending(state)) => state,
            Err(error) if error.is_transient() => error.to_string(),
            Err(error) => return Err(WaitError::Request(error)),
        };
        if state != last {
            report(&state);
            last = state;
        }
        if let Some(timeout) = timeout.filter(|timeout| start.elapsed() >= *timeout) {
            return Err(WaitError::TimedOut { timeout, last });
        }
        tokio::time::sleep(interval).await;
    }
}

/// Writes a line of progress.
pub(super) fn report(line: &str) {
    // Progress is optional, so a closed standard error is no failure.
    drop(writeln!(std::io::stderr().lock(), "{}", terminal::field(line)));
}

/// The status of the condition of this type, and its message. One that is missing is Unknown.
pub(super) fn condition<'a>(conditions: &'a [Condition], name: &str) -> (ConditionStatus, &'a str) {
    match conditions.iter().find(|condition| condition.condition_type == name) {
        Some(condition) => (condition.status, &condition.message),
        None => (ConditionStatus::Unknown, "no status is reported yet"),
    }
}

/// Parses the value of a flag such as `--timeout`.
pub(super) fn positive_duration(text: &str) -> Result<Duration, String> {
    let parsed = guideway_resources::duration::parse(text).filter(|duration| !duration.is_zero());
    parsed.ok_or_else(|| "must be a duration above zero, such as 30s, 10m or 1h30m".to_owned())
}

/// Checks a duration for an object's field. The API converts the text to its own form.
pub(super) fn duration_text(text: &str) -> Result<String, String> {
    positive_duration(text).map(|_| text.trim().to_owned())
}
