//! Proposes this node's observations to the cluster, with retries.
//!
//! How what this node finds becomes part of the state: proposed, waited for, and tried again where it was not committed. Who
//! reports is level-triggered: it compares anew after each of these.

use std::time::Duration;

use guideway_consensus::Consensus;
use guideway_model::{Command, Outcome};
use metrics::Counter;

/// First wait after a report that was not committed; doubles up to [`MAX_BACKOFF`].
const MIN_BACKOFF: Duration = Duration::from_millis(100);

/// Longest wait between two tries.
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// How long a committed report may take to be applied here before the comparison is made anew.
const APPLY_WAIT: Duration = Duration::from_secs(2);

/// Reports of one kind.
pub(crate) struct Reporter {
    consensus: Consensus,
    /// As a log line names one.
    what: &'static str,
    committed: Counter,
    failed: Counter,
    backoff: Duration,
}

impl Reporter {
    /// `what` is a report as a log line names it; the counters tell those that were committed from those that were not.
    pub(crate) fn new(consensus: Consensus, what: &'static str, committed: Counter, failed: Counter) -> Reporter {
        Reporter {
            consensus,
            what,
            committed,
            failed,
            backoff: MIN_BACKOFF,
        }
    }

    /// There is nothing to report.
    pub(crate) fn settled(&mut self) {
        self.backoff = MIN_BACKOFF;
    }

    /// Has a report committed and waits until it is applied here; if it is not committed, waits a while.
    pub(crate) async fn report(&mut self, command: Command) {
        let Some(index) = self.propose(command).await else {
            tokio::time::sleep(self.backoff).await;
            self.backoff = (self.backoff * 2).min(MAX_BACKOFF);
            return;
        };
        let mut applied = self.consensus.watch();
        let seen = applied.wait_for(|applied| applied.index >= index);
        if tokio::time::timeout(APPLY_WAIT, seen).await.is_ok() {
            return self.settled();
        }
        tracing::warn!(
            index,
            what = self.what,
            "committed report is not yet applied on this node"
        );
        // Until it is, the comparison finds the same again.
        tokio::time::sleep(self.backoff).await;
        self.backoff = (self.backoff * 2).min(MAX_BACKOFF);
    }

    /// Log index of a report, or `None` if it was not committed and must be tried again.
    pub(crate) async fn propose(&self, command: Command) -> Option<u64> {
        let what = self.what;
        match self.consensus.propose(command).await {
            Ok(committed) => {
                if let Outcome::Refused(refusal) = committed.outcome {
                    self.failed.increment(1);
                    tracing::warn!(reason = %self.consensus.named(&refusal), what, "report rejected by the cluster; retrying");
                    return None;
                }
                self.committed.increment(1);
                Some(committed.index)
            }
            Err(error) => {
                self.failed.increment(1);
                tracing::debug!(error = %self.consensus.named(&error), what, "failed to commit report; retrying");
                None
            }
        }
    }
}
