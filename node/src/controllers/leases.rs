//! Renews and releases this node's leases on single writers, and on the leader ends expired leases and abandoned switchovers.
//!
//! One task runs the loops below, which idle while no Backend has `singleWriter`. It is a server, because the sessions of a node that is
//! shutting down still need their leases.

mod fencing;

use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use guideway_consensus::Consensus;
use guideway_plan::node::Role;
use guideway_state::Command;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use self::fencing::Fence;
use crate::data_path::DataPath;

/// A quarter of the shortest lease.
const RENEW_INTERVAL: Duration = Duration::from_millis(250);

/// Reads overlap, so that one that waits for a lost leader does not delay the next. Beyond this many, a renewal is skipped.
const MAX_READS: usize = 32;

/// How often releases are looked for while an epoch is ending or a switchover runs.
const RELEASE_INTERVAL: Duration = Duration::from_millis(50);

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) async fn run(consensus: Consensus, data_path: DataPath) {
    let changed = Notify::new();
    tokio::select! {
        () = Box::pin(renew(&consensus, &data_path, &changed)) => {}
        () = update_kernel(&data_path, &changed) => {}
        () = Box::pin(release(&consensus, &data_path)) => {}
    }
}

async fn renew(consensus: &Consensus, data_path: &DataPath, changed: &Notify) {
    let (publisher, mut applied) = (data_path.leases(), consensus.watch());
    let (mut reads, mut ticks) = (FuturesUnordered::new(), interval(RENEW_INTERVAL));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    applied.mark_changed();
    loop {
        let is_used = publisher.leases().is_used();
        let is_published = tokio::select! {
            result = applied.changed() => {
                if result.is_err() {
                    return;
                }
                let applied = applied.borrow_and_update().clone();
                let is_published = publisher.update(|leases| leases.follow(&applied, Instant::now()));
                if publisher.leases().lacks_first_lease() && reads.is_empty() {
                    ticks.reset_immediately();
                }
                is_published
            }
            _ = ticks.tick(), if is_used => {
                if reads.len() < MAX_READS {
                    let asked = Instant::now();
                    reads.push(async move { (asked, consensus.linearizable().await) });
                }
                // Without renewals, the data paths still end the waits whose time is up.
                reads.len() > 1 && publisher.update(|_| true)
            }
            Some((asked, read)) = reads.next() => {
                publisher.set_read_error(read.as_ref().err().map(ToString::to_string));
                publisher.update(|leases| {
                    if let Ok(read) = &read {
                        leases.renew(asked, read, Instant::now());
                    }
                    true
                })
            }
        };
        if is_published {
            changed.notify_one();
        }
    }
}

/// A separate loop, because the forwarder is locked while it loads its program.
async fn update_kernel(data_path: &DataPath, changed: &Notify) {
    loop {
        changed.notified().await;
        let publisher = data_path.leases().clone();
        data_path.block_on_forwarder(move |_| publisher.update_kernel()).await;
    }
}

async fn release(consensus: &Consensus, data_path: &DataPath) {
    let (publisher, mut applied, mut fence) = (data_path.leases(), consensus.watch(), Fence::default());
    loop {
        let latest = applied.borrow_and_update().clone();
        publisher.update(|leases| leases.follow(&latest, Instant::now()));
        let (state, mut commands) = {
            let leases = publisher.leases();
            (leases.state().clone(), leases.releases(Instant::now()))
        };
        let is_fenced = fence.close_sessions(data_path, &state).await;
        if !is_fenced {
            commands.clear();
        }
        let has_timers = publisher.leases().has_timers();
        if has_timers && consensus.status().role == Role::Leader {
            commands.extend(publisher.leases().expiries(Instant::now()));
        }
        join_all(commands.into_iter().map(|command| propose(consensus, command))).await;
        tokio::select! {
            result = applied.changed() => if result.is_err() { return },
            () = sleep(RELEASE_INTERVAL), if has_timers || !is_fenced => {}
        }
    }
}

async fn propose(consensus: &Consensus, command: Command) {
    if let Ok(Err(error)) = timeout(consensus.timeout(PROPOSE_TIMEOUT), consensus.propose(command)).await {
        tracing::debug!(%error, "failed to release a lease; retrying");
    }
}
