//! Pages of sessions in the order of their age or idle time.
//!
//! Both grow between two requests, by an amount that the requester does not know exactly. So a node sorts by the value that they
//! would have at one far point of the wall clock, and a cursor holds that value. Clock skew can misplace a node's sessions in the
//! order, but none is repeated or left out.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use guideway_dataplane::DataPlane;
use guideway_plan::session::{SessionPage, SessionQuery, SessionRow, SortKey, SortValue};
use guideway_plan::{Incarnation, NodeId};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};

/// Since 1970. Its nanoseconds fit into a `u64`.
const FAR_POINT: Duration = Duration::from_secs(1 << 33);
/// A larger change of the offset between the two clocks is a step of the wall clock.
const STEP: Duration = Duration::from_secs(1);

/// A node's page, whose sort key is too large by `shift`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TimedPage {
    page: SessionPage,
    shift: Duration,
}

fn sort_key(row: &mut SessionRow, key: SortKey) -> &mut Duration {
    match key {
        SortKey::Idle => &mut row.idle,
        _ => &mut row.age,
    }
}

/// The query for the nodes; `None` for another order, or for a cursor of another query.
pub(crate) fn query(query: &SessionQuery) -> Option<SessionQuery> {
    let mut query = matches!(query.sort.key, SortKey::Age | SortKey::Idle).then(|| query.clone())?;
    if let Some(after) = &mut query.after {
        let SortValue::Count(nanoseconds) = after.value else {
            return None;
        };
        after.value = SortValue::Time(Duration::from_nanos(nanoseconds));
    }
    Some(query)
}

/// The far point as a time of the monotonic clock, and that clock's present time.
fn far_point() -> (Duration, Duration) {
    static OFFSET: Mutex<Duration> = Mutex::new(Duration::ZERO);
    let now = Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default();
    let measured = UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(now);
    let mut offset = OFFSET.lock().unwrap_or_else(PoisonError::into_inner);
    if measured.abs_diff(*offset) > STEP {
        *offset = measured;
    }
    (FAR_POINT.saturating_sub(*offset), now)
}

/// This node's page; `None` if a worker timed out. Blocks.
pub(super) fn page(data_plane: &DataPlane, query: &SessionQuery, node: (NodeId, Incarnation)) -> Option<TimedPage> {
    let (far, mut page) = (far_point().0, query.builder(node.0, node.1));
    let silent = data_plane.visit_timed_sessions(|mut row, read_at| {
        if query.filter.matches(&row) {
            *sort_key(&mut row, query.sort.key) += far.saturating_sub(read_at);
            page.add(row);
        }
    });
    (silent == 0).then(|| TimedPage {
        page: page.finish(),
        shift: far.saturating_sub(far_point().1),
    })
}

/// Merges the nodes' responses to a [`query`]. The cursor is a count, because the API adds the elapsed time to a time.
pub(crate) fn merge(query: &SessionQuery, pages: Vec<(NodeId, TimedPage)>) -> SessionPage {
    let shifts: BTreeMap<NodeId, Duration> = pages.iter().map(|(node, page)| (*node, page.shift)).collect();
    let mut merged = query.merge(pages.into_iter().map(|(_, timed)| timed.page));
    for session in &mut merged.sessions {
        let value = sort_key(&mut session.row, query.sort.key);
        *value = value.saturating_sub(shifts.get(&session.id.node).copied().unwrap_or_default());
    }
    if let Some(next) = &mut merged.next
        && let SortValue::Time(time) = next.value
    {
        next.value = SortValue::Count(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
    }
    merged
}
