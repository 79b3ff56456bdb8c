//! Fair shares of the flow table and of NAT ports, and when a listener is under pressure. Pure.
//!
//! Namespaces have equal shares, and so have the listeners of one namespace. Capacity that they do not use may be borrowed, except for a
//! reserve.
//!
//! ```text
//!  normal ── a first packet finds no room ──▶ under pressure ◀─┐ enough attempts without success
//!     ▲──────────────── HOLD passes ──────────────┴────────────┘
//! ```
//!
//! A listener that has room only because its half-open flows expire early counts as having none.

use std::collections::BTreeMap;

use crate::abi::PortSpan;
use crate::lifetime::SECOND;

/// At most one part in this many is kept for the listeners that are below their share.
const RESERVE: i64 = 4;

/// How long pressure lasts; as long as a half-open flow.
const HOLD: i64 = 10 * SECOND;

/// The unit of [`reserved_ports`].
const WHOLE: u32 = 1 << 16;

/// For each listener, given by its namespace, the number by which a capacity is divided to get its share.
pub(crate) fn divisors(namespaces: &[&str]) -> Vec<u32> {
    let mut listeners: BTreeMap<&str, u32> = BTreeMap::new();
    for namespace in namespaces {
        *listeners.entry(namespace).or_default() += 1;
    }
    let count = u32::try_from(listeners.len()).unwrap_or(u32::MAX);
    let divisor = |namespace| count.saturating_mul(listeners[namespace]);
    namespaces.iter().map(divisor).collect()
}

/// Each listener's part of the reserve of NAT ports, in 65 536ths.
pub(crate) fn reserved_ports(namespaces: &[&str]) -> Vec<PortSpan> {
    let mut next = 0;
    let span = |divisor: u32| {
        let count = (WHOLE / divisor).max(1);
        let first = next.min(WHOLE - count);
        next += count;
        PortSpan { first, count }
    };
    divisors(namespaces).into_iter().map(span).collect()
}

/// The free part of a budget.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Room {
    /// What only one listener may take.
    pub(crate) own: Vec<i64>,
    /// What any may take.
    pub(crate) spare: i64,
}

/// `listeners` has the divisor and the use of each. Each first gets what it lacks of its share of the reserve. The rest of the reserve goes
/// to those below their share of the whole, so a borrower's flows are not replaced while another listener grows.
pub(crate) fn divide(capacity: i64, used: i64, listeners: &[(u32, i64)]) -> Room {
    let free = (capacity - used).max(0);
    let (mut own, mut reserve) = (vec![0; listeners.len()], free.min(capacity / RESERVE));
    for whole in [capacity / RESERVE, capacity] {
        let lacking = listeners.iter().zip(&own);
        let lacking: Vec<i64> = lacking
            .map(|((divisor, used), own)| (whole / i64::from(*divisor) - used - own).max(0))
            .collect();
        let wanted: i64 = lacking.iter().sum();
        let granted = wanted.min(reserve);
        for (own, lacking) in own.iter_mut().zip(lacking) {
            *own += lacking * granted / wanted.max(1);
        }
        reserve -= granted;
    }
    Room {
        spare: free - own.iter().sum::<i64>(),
        own,
    }
}

/// Whether a listener is under pressure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pressure {
    until: Option<i64>,
    /// Attempts without success since `until` was set.
    excess: i64,
}

impl Pressure {
    pub(crate) fn is_on(self) -> bool {
        self.until.is_some()
    }

    /// Takes the first packets that met pressure since the last call, and those that proved real. A flood that fills little of the budget
    /// is not held off by cookies, so pressure goes on only if `threshold` attempts fail within [`HOLD`].
    pub(crate) fn observe(&mut self, now: i64, attempts: i64, successes: i64, threshold: i64) {
        let excess = (self.excess + attempts - successes).max(0);
        let renewed = (Some(now + HOLD), 0);
        (self.until, self.excess) = match self.until {
            None if attempts > 0 => renewed,
            Some(_) if excess >= threshold => renewed,
            Some(until) if now < until => (Some(until), excess),
            Some(_) | None => (None, 0),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_listeners_do_not_raise_the_share_of_a_namespace() {
        let namespaces = ["a", "a", "a", "a", "b"];
        assert_eq!(divisors(&namespaces), [8, 8, 8, 8, 2]);
        let spans = reserved_ports(&namespaces);
        assert_eq!((spans[3].first, spans[3].count), (24_576, 8192));
        assert_eq!((spans[4].first, spans[4].count), (32_768, 32_768));
    }

    #[test]
    fn capacity_is_borrowed_up_to_the_reserve() {
        for (listeners, own, spare) in [
            (vec![(1, 0)], vec![200], 600),
            (vec![(1, 799)], vec![1], 0),
            (vec![(2, 0), (2, 0)], vec![100, 100], 600),
            (vec![(2, 500), (2, 0)], vec![0, 200], 100),
            (vec![(2, 700), (2, 0)], vec![0, 100], 0),
            (vec![(4, 650), (4, 50), (2, 0)], vec![0, 0, 100], 0),
            // What the borrower frees goes to the other listener, until that has its share.
            (vec![(2, 450), (2, 300)], vec![0, 50], 0),
            (vec![(2, 350), (2, 400)], vec![50, 0], 0),
        ] {
            let used = listeners.iter().map(|(_, used)| used).sum();
            assert_eq!(divide(800, used, &listeners), Room { own, spare }, "{listeners:?}");
        }
    }

    #[test]
    fn pressure_lasts_while_attempts_fail() {
        let mut pressure = Pressure::default();
        for (second, attempts, successes, is_on) in [
            (0, 0, 50, false),
            (1, 1, 0, true),
            (9, 60, 0, true),
            (10, 40, 0, true),
            (19, 5000, 4990, true),
            (20, 5000, 4990, false),
        ] {
            pressure.observe(second * SECOND, attempts, successes, 100);
            assert_eq!(pressure.is_on(), is_on, "{second} s");
        }
    }
}
