//! Rate limit on audit lines that record no change.
//!
//! The limiter has no clock; the writer thread ends each window.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use guideway_plan::fair;

/// Maximum lines per window for one user and address. Further ones are only counted.
pub(super) const MAX_LINES_PER_CALLER: u32 = 50;
/// Maximum lines per window for all callers. One user gets four fifths of what the others leave, whatever their addresses.
pub(super) const MAX_LINES: u32 = 500;
/// Maximum callers tracked per window. Further ones share an overflow bucket, unless they get a line.
const MAX_CALLERS: usize = 256;

/// The rate limit key: a user and source address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CallerKey {
    /// Empty for the overflow bucket.
    pub(super) user: String,
    /// Aggregated as in the login throttle.
    pub(super) address: Option<IpAddr>,
}

/// Counts written and dropped lines in the current window.
#[derive(Debug, Default)]
pub(super) struct RateLimiter(Mutex<Window>);

#[derive(Debug, Default)]
struct Window {
    written: u32,
    callers: BTreeMap<CallerKey, Count>,
}

#[derive(Debug, Default)]
struct Count {
    written: u32,
    dropped: u64,
}

impl RateLimiter {
    /// Whether another line is allowed for this caller. If not, counts it as dropped.
    pub(super) fn allows(&self, key: &CallerKey) -> bool {
        let mut window = self.lock();
        let Window { written, callers } = &mut *window;
        let of_user = callers.iter().filter(|(other, _)| other.user == key.user);
        let held: u32 = of_user.map(|(_, count)| count.written).sum();
        let allowed = callers
            .get(key)
            .is_none_or(|count| count.written < MAX_LINES_PER_CALLER)
            && fair::admits(held as usize, (MAX_LINES - *written) as usize);
        let tracked = allowed || callers.contains_key(key) || callers.len() < MAX_CALLERS;
        let count = callers
            .entry(if tracked { key.clone() } else { CallerKey::default() })
            .or_default();
        if allowed {
            count.written += 1;
            *written += 1;
        } else {
            count.dropped += 1;
        }
        allowed
    }

    /// Ends the window. Returns the number of dropped lines per caller.
    pub(super) fn end_window(&self) -> Vec<(CallerKey, u64)> {
        let window = std::mem::take(&mut *self.lock());
        let callers = window.callers.into_iter();
        let dropped = callers.filter(|(_, count)| count.dropped > 0);
        dropped.map(|(key, count)| (key, count.dropped)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Window> {
        // Nothing under the lock panics.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u32) -> CallerKey {
        CallerKey {
            user: "jane".to_owned(),
            address: Some(IpAddr::from(number.to_be_bytes())),
        }
    }

    fn taken(lines: &RateLimiter, number: u32, tries: u32) -> usize {
        (0..tries).filter(|_| lines.allows(&key(number))).count()
    }

    #[test]
    fn limit_is_per_caller() {
        let lines = RateLimiter::default();
        assert_eq!(
            taken(&lines, 1, MAX_LINES_PER_CALLER + 7),
            MAX_LINES_PER_CALLER as usize
        );
        assert_eq!(taken(&lines, 2, 3), 3);
        assert_eq!(lines.end_window(), [(key(1), 7)]);
        assert_eq!(taken(&lines, 1, 1), 1, "a new window resets the limit");
        assert_eq!(lines.end_window(), []);
    }

    #[test]
    fn total_lines_and_callers_are_bounded() {
        let lines = RateLimiter::default();
        let callers = u32::try_from(MAX_CALLERS).expect("fits in u32") * 4;
        let written: usize = (0..callers)
            .map(|number| taken(&lines, number, MAX_LINES_PER_CALLER))
            .sum();
        let share = MAX_LINES / 5 * 4;
        assert_eq!(written, share as usize);
        let other = CallerKey {
            user: "joe".to_owned(),
            address: None,
        };
        assert!(lines.allows(&other), "one user's addresses leave lines for others");
        let dropped = lines.end_window();
        assert!(dropped.len() <= MAX_CALLERS + 1, "{}", dropped.len());
        let sum: u64 = dropped.iter().map(|(_, count)| count).sum();
        assert_eq!(
            sum,
            u64::from(callers * MAX_LINES_PER_CALLER - share),
            "every dropped line is counted"
        );
        assert!(dropped.iter().any(|(key, _)| *key == CallerKey::default()));
    }
}
