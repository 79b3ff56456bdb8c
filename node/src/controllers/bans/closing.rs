//! Closes this node's sessions that a Ban with `closeSessions` covers, in both data paths and in old processes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use guideway_plan::ban::BanTable;
use guideway_plan::session::{LocalSessionId, SessionRow, SessionState};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::data_path::DataPath;
use crate::system::old_processes::{AllSessions, Close, Process};

/// Scans after the last change. Later ones find the sessions that this node has taken over from a lost node or an old process.
const SCANS: u32 = 10;
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after each scan, which bounds their cost while Bans change all the time.
const MIN_PAUSE: Duration = Duration::from_millis(250);

/// Scans after each change of `tables`, until that channel closes.
pub(super) async fn run(data_path: &DataPath, mut tables: watch::Receiver<Arc<BanTable>>) {
    let mut scans = 0;
    loop {
        tokio::select! {
            changed = tables.changed() => if changed.is_ok() { scans = SCANS } else { return },
            () = sleep(SCAN_INTERVAL), if scans > 0 => {}
        }
        let table = Arc::clone(&tables.borrow_and_update());
        if table.is_empty() {
            scans = 0;
            continue;
        }
        scans -= 1;
        let closed = data_path.block_on_all_sessions(move |sessions| close(sessions, &table));
        if let Some(sessions) = closed.await.filter(|sessions| *sessions > 0) {
            tracing::info!(sessions, "closed the sessions of banned clients");
        }
        sleep(MIN_PAUSE).await;
    }
}

fn close(sessions: AllSessions<'_>, table: &BanTable) -> usize {
    let mut banned: BTreeMap<Process, Vec<LocalSessionId>> = BTreeMap::new();
    sessions.visit(|process, row| {
        if !is_unread(&row) && table.is_banned(&row.listener, row.client.ip()) {
            banned.entry(process).or_default().push(row.id);
        }
    });
    banned
        .iter()
        .map(|(process, ids)| sessions.close(*process, Close::Ban(ids)))
        .sum()
}

/// Such a session may be waiting for a PROXY header that names another client. Admission control is still ahead of it.
fn is_unread(row: &SessionRow) -> bool {
    row.state == SessionState::Greeting && row.peer.is_none() && row.sni.is_none()
}
