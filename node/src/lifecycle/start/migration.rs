//! Holds the start up while the cluster's level is too old to be served. Only consensus runs, whose leader raises the level.

use std::time::Duration;

use guideway_consensus::Consensus;
use guideway_resources::level;

use crate::system::notify;

/// How often the watchdog is fed meanwhile.
const INTERVAL: Duration = Duration::from_secs(1);

/// Returns at once if the stored state has a level that is served, or if there is none yet.
pub(super) async fn wait(consensus: &Consensus) {
    let mut states = consensus.watch();
    let stored = states.borrow().state.level();
    if !(level::OLDEST..level::PREVIOUS).contains(&stored) {
        return;
    }
    let waiting = format!(
        "the cluster is at level {stored}, so this node serves nothing until it is at level {}; start a majority of the nodes on this \
         version, or run `guideway cluster finalize` on version {}",
        level::PREVIOUS,
        level::release(level::PREVIOUS).version,
    );
    tracing::warn!("{waiting}");
    // A script that starts the nodes one by one must get to the next.
    notify::status(&waiting);
    notify::ready();
    while states.borrow_and_update().state.level() < level::PREVIOUS {
        notify::feed_watchdog();
        tokio::time::timeout(INTERVAL, states.changed()).await.ok();
    }
    notify::status("");
}
