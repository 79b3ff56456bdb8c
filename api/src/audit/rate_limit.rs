//! Rate limit on audit lines that record no change.
//!
//! It knows no time: whoever writes the log says when a span is over.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Lines in one span about one caller from one address; further ones are counted.
pub(super) const LINES: u32 = 50;
/// Lines in one span about all of them.
pub(super) const LINES_IN_ALL: u32 = 500;
/// Callers that are told apart in one span; further ones share a place.
const CALLERS: usize = 256;

/// Whom a line is about: a user, and the address they come from.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Whom {
    /// Name; empty for those that share a place.
    pub(super) user: String,
    /// As failed sign-ins are counted by.
    pub(super) address: Option<IpAddr>,
}

/// What is written and what is left out in this span.
#[derive(Debug, Default)]
pub(super) struct RateLimiter(Mutex<Span>);

#[derive(Debug, Default)]
struct Span {
    written: u32,
    callers: BTreeMap<Whom, Count>,
}

#[derive(Debug, Default)]
struct Count {
    written: u32,
    left_out: u64,
}

impl RateLimiter {
    /// Whether one more line about someone is written; if not, it is counted.
    pub(super) fn takes(&self, whom: &Whom) -> bool {
        let mut span = self.lock();
        let Span { written, callers } = &mut *span;
        let apart = callers.contains_key(whom) || callers.len() < CALLERS;
        let count = callers
            .entry(if apart { whom.clone() } else { Whom::default() })
            .or_default();
        let takes = count.written < LINES && *written < LINES_IN_ALL;
        if takes {
            count.written += 1;
            *written += 1;
        } else {
            count.left_out += 1;
        }
        takes
    }

    /// Ends the span, and says about whom how many lines were left out in it.
    pub(super) fn end_span(&self) -> Vec<(Whom, u64)> {
        let span = std::mem::take(&mut *self.lock());
        let callers = span.callers.into_iter();
        let left_out = callers.filter(|(_, count)| count.left_out > 0);
        left_out.map(|(whom, count)| (whom, count.left_out)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Span> {
        // Nothing under the lock panics.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn whom(number: u32) -> Whom {
        Whom {
            user: "jane".to_owned(),
            address: Some(IpAddr::from(number.to_be_bytes())),
        }
    }

    fn taken(lines: &RateLimiter, number: u32, tries: u32) -> usize {
        (0..tries).filter(|_| lines.takes(&whom(number))).count()
    }

    #[test]
    fn one_caller_has_so_many_lines_and_leaves_those_of_others_alone() {
        let lines = RateLimiter::default();
        assert_eq!(taken(&lines, 1, LINES + 7), LINES as usize);
        assert_eq!(taken(&lines, 2, 3), 3);
        assert_eq!(lines.end_span(), [(whom(1), 7)]);
        assert_eq!(taken(&lines, 1, 1), 1, "the next span is a new one");
        assert_eq!(lines.end_span(), []);
    }

    #[test]
    fn many_callers_have_no_more_lines_and_places_than_there_are() {
        let lines = RateLimiter::default();
        let callers = u32::try_from(CALLERS).expect("few") * 4;
        let written: usize = (0..callers).map(|number| taken(&lines, number, LINES)).sum();
        assert_eq!(written, LINES_IN_ALL as usize);
        let left_out = lines.end_span();
        assert!(left_out.len() <= CALLERS + 1, "{}", left_out.len());
        let sum: u64 = left_out.iter().map(|(_, count)| count).sum();
        assert_eq!(sum, u64::from(callers * LINES - LINES_IN_ALL), "each is counted");
        assert!(left_out.iter().any(|(whom, _)| *whom == Whom::default()));
    }
}
