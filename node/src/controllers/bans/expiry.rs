//! Deletes the Bans that have expired, while this node leads.

use std::time::Duration;

use guideway_consensus::Consensus;
use guideway_plan::node::Role;
use guideway_resources::resource::Ban;
use guideway_resources::{Kind, ObjectKey};
use guideway_state::Command;
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(1);

/// How long to wait for a proposal before the next pass retries it.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Bans that one pass deletes; the rest wait for the next.
const BATCH: usize = 256;

/// Never returns.
pub(super) async fn run(consensus: &Consensus) {
    let mut applied = consensus.watch();
    loop {
        drop(
            applied
                .wait_for(|applied| applied.state.bans().any(|ban| ban.spec.until.is_some()))
                .await,
        );
        sleep(INTERVAL).await;
        if consensus.status().role != Role::Leader {
            continue;
        }
        let now = consensus.agreed_time();
        let state = consensus.state();
        let expired = state.bans().filter(|ban| ban.has_expired(now));
        let deletions: Vec<Command> = expired.take(BATCH).map(deletion).collect();
        if deletions.is_empty() {
            continue;
        }
        let proposal = consensus.propose(Command::Together(deletions));
        if !matches!(timeout(consensus.timeout(PROPOSE_TIMEOUT), proposal).await, Ok(Ok(_))) {
            tracing::debug!("failed to delete expired Bans; retrying");
        }
    }
}

/// The precondition spares a Ban that has just been extended.
fn deletion(ban: &Ban) -> Command {
    Command::Delete {
        key: ObjectKey {
            kind: Kind::Ban,
            namespace: String::new(),
            name: ban.metadata.name.clone(),
        },
        expected: Some(ban.metadata.resource_version),
        uid: None,
    }
}
