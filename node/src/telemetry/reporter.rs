//! Proposes this node's observations to the cluster, with retries.
//!
//! Callers are level-triggered: after each attempt they compare with the state again.

use std::time::Duration;

use guideway_consensus::Consensus;
use guideway_state::{Command, Outcome};
use metrics::Counter;

/// First wait after a report that was not committed; doubles up to [`MAX_BACKOFF`].
const MIN_BACKOFF: Duration = Duration::from_millis(100);

/// Longest wait between two tries.
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// How long a committed report may take to be applied here before the caller compares again.
const APPLY_WAIT: Duration = Duration::from_secs(2);

/// Reports of one kind.
pub(crate) struct Reporter {
    consensus: Consensus,
    /// The report's name in log lines.
    what: &'static str,
    committed: Counter,
    failed: Counter,
    backoff: Duration,
}

impl Reporter {
    /// `what` names the report in log lines.
    pub(crate) fn new(consensus: Consensus, what: &'static str, committed: Counter, failed: Counter) -> Reporter {
        Reporter {
            consensus,
            what,
            committed,
            failed,
            backoff: MIN_BACKOFF,
        }
    }

    /// Resets the backoff.
    pub(crate) fn settled(&mut self) {
        self.backoff = MIN_BACKOFF;
    }

    /// Proposes a report and waits until it is applied locally. Backs off on failure.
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
        // Back off, or the caller would propose the same difference again.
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
                    tracing::warn!(reason = %refusal, what, "report rejected by the cluster; retrying");
                    return None;
                }
                self.committed.increment(1);
                Some(committed.index)
            }
            Err(error) => {
                self.failed.increment(1);
                tracing::debug!(%error, what, "failed to commit report; retrying");
                None
            }
        }
    }
}
