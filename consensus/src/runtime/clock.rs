//! The one place in this crate that reads the wall clock.

use std::sync::{Mutex, PoisonError};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use guideway_resources::meta::UnixMillis;

/// The clock that timestamps proposals. It follows the time that it is given, unless an earlier leader's clock put the state
/// ahead. Then it runs at half speed until that time catches up, so that deadlines still expire, only later.
#[derive(Debug, Default)]
pub(crate) struct ClusterClock {
    /// The state's time when it was found ahead, and when that was.
    ahead: Mutex<Option<(UnixMillis, Instant)>>,
}

impl ClusterClock {
    /// The cluster time, given the state's time, the wall clock and the monotonic clock.
    pub(crate) fn read(&self, state: UnixMillis, wall: UnixMillis, now: Instant) -> UnixMillis {
        let mut ahead = self.ahead.lock().unwrap_or_else(PoisonError::into_inner);
        if wall >= state {
            *ahead = None;
            return wall;
        }
        let slewed = ahead.map(|(from, since)| {
            let passed = now.saturating_duration_since(since).as_millis() / 2;
            UnixMillis(from.0.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX)))
        });
        match slewed.filter(|slewed| *slewed >= state) {
            Some(slewed) => slewed,
            None => {
                *ahead = Some((state, now));
                state
            }
        }
    }
}

/// Now. A clock before 1970 counts as 1970: the state never goes back in time.
pub(crate) fn now() -> UnixMillis {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    UnixMillis(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn time_advances_after_leader_with_fast_clock() {
        let clock = ClusterClock::default();
        let (hour, start) = (3_600_000, Instant::now());
        let at = |millis: u64, state: u64| {
            let now = start + Duration::from_millis(millis);
            clock.read(UnixMillis(state), UnixMillis(millis), now).0
        };
        assert_eq!(at(0, 0), 0);
        assert_eq!(at(0, 2 * hour), 2 * hour);
        assert_eq!(at(hour, 2 * hour), 2 * hour + hour / 2);
        // A proposal has advanced the state's time too.
        assert_eq!(at(2 * hour, 3 * hour), 3 * hour);
        assert_eq!(at(4 * hour, 3 * hour + 1), 4 * hour, "this clock has caught up");
        assert_eq!(at(4 * hour + 5, 4 * hour), 4 * hour + 5);
    }
}
