//! Every acknowledged write is there, once, and no read that began after it misses it.
//!
//! Source: docs/correctness.md: writes are acknowledged after a majority has synced them, reads are linearizable. Objects are
//! counters that writers raise by one through compare-and-set (`resourceVersion`), each through a node of its own. For such an
//! object linearizability is plain arithmetic: no value is acknowledged twice; a read gives at least the highest value that
//! was acknowledged before it began; and in the end the value is the number of acknowledged writes plus at most as many as had
//! no answer.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// What became of one write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// It was made.
    Acknowledged,
    /// It was not made, and will not be.
    Refused,
    /// Nobody knows.
    Unknown,
}

/// What is known of one counter.
#[derive(Clone, Debug, Default)]
struct Counter {
    acknowledged: BTreeSet<u64>,
    unknown: u64,
}

/// All counters, shared by the writers.
#[derive(Debug, Default)]
pub struct Ledger {
    counters: Mutex<Vec<Counter>>,
    faults: Mutex<Vec<String>>,
}

/// What a run comes to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Writes {
    /// Writes that were acknowledged.
    pub acknowledged: u64,
    /// Writes without an answer.
    pub unknown: u64,
    /// Acknowledged writes that are not there.
    pub lost: u64,
    /// Everything else that is wrong, for people.
    pub faults: Vec<String>,
}

impl Ledger {
    /// Of so many counters, all 0.
    pub fn new(counters: usize) -> Ledger {
        Ledger {
            counters: Mutex::new(vec![Counter::default(); counters]),
            faults: Mutex::default(),
        }
    }

    /// How many writes were acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        let counters = self.counters.lock().unwrap_or_else(PoisonError::into_inner);
        let all = counters.iter().map(|counter| counter.acknowledged.len()).sum::<usize>();
        u64::try_from(all).expect("fits")
    }

    /// What a read that begins now must give at least.
    pub fn least(&self, counter: usize) -> u64 {
        self.with(counter, |counter| {
            counter.acknowledged.last().copied().unwrap_or_default()
        })
    }

    /// A read that began when [`Ledger::least`] said `least` gave `value`.
    pub fn read(&self, counter: usize, least: u64, value: u64) {
        if value < least {
            self.fault(format!(
                "counter {counter}: a read gave {value} after {least} was acknowledged"
            ));
        }
    }

    /// A write that would make the value `value` had this outcome.
    pub fn wrote(&self, counter: usize, value: u64, written: Written) {
        match written {
            Written::Acknowledged => {
                if !self.with(counter, |counter| counter.acknowledged.insert(value)) {
                    self.fault(format!("counter {counter}: {value} was acknowledged twice"));
                }
            }
            Written::Refused => {}
            Written::Unknown => self.with(counter, |counter| counter.unknown += 1),
        }
    }

    /// Judges everything by the values that the counters have in the end.
    pub fn judge(&self, values: &[u64]) -> Writes {
        let counters = self.counters.lock().unwrap_or_else(PoisonError::into_inner);
        let mut writes = Writes {
            faults: self.faults.lock().unwrap_or_else(PoisonError::into_inner).clone(),
            ..Writes::default()
        };
        for (number, (counter, value)) in counters.iter().zip(values).enumerate() {
            let made = u64::try_from(counter.acknowledged.len()).expect("fits");
            let highest = counter.acknowledged.last().copied().unwrap_or_default();
            writes.acknowledged += made;
            writes.unknown += counter.unknown;
            writes.lost += made.saturating_sub(*value).max(highest.saturating_sub(*value));
            if *value > made + counter.unknown {
                writes.faults.push(format!(
                    "counter {number} is {value}, with {made} writes acknowledged and {} unknown",
                    counter.unknown
                ));
            }
        }
        writes
    }

    fn with<T>(&self, counter: usize, work: impl FnOnce(&mut Counter) -> T) -> T {
        let mut counters = self.counters.lock().unwrap_or_else(PoisonError::into_inner);
        work(&mut counters[counter])
    }

    fn fault(&self, fault: String) {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner).push(fault);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ledger(acknowledged: &[u64], unknown: u64) -> Ledger {
        let ledger = Ledger::new(1);
        acknowledged
            .iter()
            .for_each(|value| ledger.wrote(0, *value, Written::Acknowledged));
        (0..unknown).for_each(|_| ledger.wrote(0, 99, Written::Unknown));
        ledger.wrote(0, 77, Written::Refused);
        ledger
    }

    #[test]
    fn what_was_acknowledged_must_be_there() {
        let whole = ledger(&[1, 2, 3], 0).judge(&[3]);
        assert_eq!((whole.acknowledged, whole.lost, whole.faults.len()), (3, 0, 0));
        assert_eq!(ledger(&[1, 2, 3], 0).judge(&[2]).lost, 1);
        assert_eq!(ledger(&[1, 3], 1).judge(&[3]).lost, 0, "the unknown one was made");
    }

    #[test]
    fn nothing_is_made_twice_or_by_nobody() {
        assert_eq!(ledger(&[1, 2], 0).judge(&[3]).faults.len(), 1);
        assert_eq!(ledger(&[1, 1], 0).judge(&[1]).faults.len(), 1);
    }

    #[test]
    fn a_read_does_not_go_back() {
        let ledger = ledger(&[1, 2], 0);
        let least = ledger.least(0);
        ledger.read(0, least, 2);
        ledger.read(0, least, 1);
        assert_eq!(
            ledger.judge(&[2]).faults,
            ["counter 0: a read gave 1 after 2 was acknowledged"]
        );
    }
}
