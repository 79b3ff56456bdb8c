//! Sets the state's time back if a wrong clock has moved it far ahead.
//!
//! One task, [`run`], runs on every node, and idles unless it is the leader. It owns nothing and ends when the node stops.

use std::sync::Arc;
use std::time::{Duration, Instant};

use guideway_resources::meta::Timestamp;
use guideway_state::Command;

use crate::raft::context::Context;
use crate::raft::propose::Proposer;
use crate::raft::time;
use crate::runtime::agreed_clock::STEP_DELAY;

const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn run(context: Arc<Context>, proposer: Arc<Proposer>) {
    let mut since = None;
    while !context.shutdown.pause(INTERVAL).await {
        let to = time::behind_state(&context).filter(|_| context.raft.leader() == Some(context.id()));
        let state = context.applied.current().state;
        let Some(to) = to else {
            since = None;
            continue;
        };
        // Hosts that have just booted may all be waiting for NTP.
        if since.get_or_insert_with(Instant::now).elapsed() < STEP_DELAY {
            continue;
        }
        let [from, time] = [state.time(), to].map(Timestamp::from);
        match proposer.propose(&Command::SetTimeBack { to }).await {
            Ok(_) => {
                tracing::warn!(%from, to = %time, "the cluster's time was ahead of the members' clocks, and has been set back")
            }
            Err(error) => tracing::debug!(%error, "failed to set the cluster's time back; retrying"),
        }
    }
}
