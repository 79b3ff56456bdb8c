//! Enforces Bans on this node.
//!
//! One task does three things side by side. It gives both data paths the Bans in force whenever one changes or expires, closes the
//! sessions that they cover (`closing.rs`), and on the leader deletes those that have expired (`expiry.rs`). Expiry follows the clocks
//! of the nodes that this one reaches, so it needs no quorum. The task runs until the servers stop, because a node that is shutting down still forwards.

mod closing;
mod expiry;

use std::sync::Arc;
use std::time::Duration;

use guideway_consensus::Consensus;
use guideway_plan::ban::BanTable;
use guideway_resources::Kind;
use guideway_resources::meta::UnixMillis;
use guideway_resources::resource::Ban;
use guideway_state::State;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::data_path::DataPath;
use crate::telemetry::metrics::NodeMetrics;

/// Changes within this time are compiled together.
const MIN_PAUSE: Duration = Duration::from_millis(100);
/// The longest wait for an expiry, because the wall clock may be set meanwhile.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// What the tables of the data paths were compiled from.
#[derive(Clone, Copy)]
struct Source {
    revision: u64,
    /// The latest end of the Bans that are left out.
    last_expiry: Option<UnixMillis>,
    next_expiry: Option<UnixMillis>,
}

/// The Bans in force at a time.
pub(crate) fn table(state: &State, now: UnixMillis) -> Arc<BanTable> {
    Arc::new(state.ban_table(|ban| !ban.has_expired(now)))
}

/// Returns only if compiling panics.
pub(crate) async fn run(consensus: Consensus, data_path: DataPath, metrics: NodeMetrics) {
    let (to_close, closing) = watch::channel(Arc::default());
    tokio::select! {
        () = follow(&consensus, &data_path, &to_close, &metrics) => {}
        () = closing::run(&data_path, closing) => {}
        () = expiry::run(&consensus) => {}
    }
}

async fn follow(
    consensus: &Consensus,
    data_path: &DataPath,
    to_close: &watch::Sender<Arc<BanTable>>,
    metrics: &NodeMetrics,
) {
    let mut applied = consensus.watch();
    let mut source: Option<Source> = None;
    loop {
        if let Some(source) = source {
            sleep(MIN_PAUSE).await;
            let idle = source.last_expiry.map_or(Duration::MAX, |_| MAX_WAIT);
            let wait = source.next_expiry.map_or(idle, |expiry| {
                Duration::from_millis(expiry.0.saturating_sub(consensus.agreed_time().0)).min(MAX_WAIT)
            });
            drop(
                timeout(
                    wait,
                    applied.wait_for(|applied| applied.state.revision() != source.revision),
                )
                .await,
            );
        }
        let (state, now) = (data_path.state(), consensus.agreed_time());
        if let Some(source) = source.as_mut().filter(|source| source.is_current(&state, now)) {
            source.revision = state.revision();
            continue;
        }
        let (data_path, metrics) = (data_path.clone(), metrics.clone());
        let installed = tokio::task::spawn_blocking(move || install(&state, now, &data_path, &metrics));
        let Ok((installed, closing)) = installed.await else {
            return;
        };
        source = Some(installed);
        // Only now, or a client could reconnect between the scan and the refusal.
        to_close.send_replace(Arc::new(closing));
    }
}

/// Gives the Bans in force to both data paths, and returns those that close sessions. Blocks.
fn install(state: &State, now: UnixMillis, data_path: &DataPath, metrics: &NodeMetrics) -> (Source, BanTable) {
    let is_in_force = |ban: &Ban| !ban.has_expired(now);
    let in_force = || state.bans().filter(|ban| is_in_force(ban));
    data_path.set_bans(Arc::new(state.ban_table(is_in_force)));
    metrics.bans(in_force().count(), in_force().map(Ban::entries).sum());
    let source = Source {
        revision: state.revision(),
        last_expiry: (state
            .bans()
            .filter(|ban| !is_in_force(ban))
            .filter_map(|ban| ban.spec.until)
            .max())
        .map(UnixMillis::from),
        next_expiry: in_force().filter_map(|ban| ban.spec.until).min().map(UnixMillis::from),
    };
    (
        source,
        state.ban_table(|ban| is_in_force(ban) && ban.spec.close_sessions),
    )
}

impl Source {
    /// ListenerSets matter because they share the Bans of their Gateway.
    fn is_current(&self, state: &State, now: UnixMillis) -> bool {
        let is_unchanged = state.changes_since(self.revision).is_ok_and(|mut changes| {
            changes.all(|change| !matches!(change.object.kind(), Kind::Ban | Kind::ListenerSet))
        });
        // A clock that was set back brings Bans back that are not deleted yet.
        let is_in_time =
            self.last_expiry.is_none_or(|expiry| expiry <= now) && self.next_expiry.is_none_or(|expiry| now < expiry);
        is_unchanged && is_in_time
    }
}
