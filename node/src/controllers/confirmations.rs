//! Rolls back the revisions that are not confirmed in time, while this node leads. The deadlines are in the state, so a new leader
//! takes over. Dropping the task is safe, because the command is idempotent.

use std::sync::Arc;
use std::time::Duration;

use guideway_api::AuditLog;
use guideway_consensus::Consensus;
use guideway_plan::node::Role;
use guideway_state::Command;
use guideway_state::state::Applied;

const INTERVAL: Duration = Duration::from_millis(250);

pub(crate) async fn run(consensus: Consensus, audit: AuditLog) {
    let next_due = |applied: &Applied| {
        let pending = applied.state.history().unconfirmed().next_due()?;
        Some((Arc::clone(&pending.revision), pending.deadline))
    };
    let mut applied = consensus.watch();
    while applied.wait_for(|applied| next_due(applied).is_some()).await.is_ok() {
        let due = next_due(&applied.borrow());
        if let Some((undone, deadline)) = due
            && deadline <= consensus.time()
            && consensus.status().role == Role::Leader
        {
            let revision = undone.number;
            match consensus.propose(Command::RollBack { revision }).await {
                Ok(_) => {
                    tracing::warn!(revision, "change was not confirmed in time; rolling it back");
                    let Applied { index, state, .. } = applied.borrow().clone();
                    let left = state.history().unconfirmed().get(revision);
                    audit.log_rollback(&undone, index, left).await;
                }
                Err(error) => tracing::debug!(revision, %error, "failed to roll back an unconfirmed change; retrying"),
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
