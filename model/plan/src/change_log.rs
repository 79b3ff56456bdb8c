//! A bounded log of changes, from which each peer reads at its own position. A reader that falls behind starts again with a snapshot.

use std::collections::VecDeque;

/// It keeps the last `CAPACITY` changes at most.
#[derive(Debug)]
pub struct ChangeLog<T: Clone, const CAPACITY: usize> {
    /// A `VecDeque` would leave its smaller buffers in the heap as it grows.
    changes: imbl::Vector<T>,
    /// The position of the first change.
    first: u64,
    /// Times, each with the end of the log then.
    marks: VecDeque<(i64, u64)>,
}

impl<T: Clone, const CAPACITY: usize> Default for ChangeLog<T, CAPACITY> {
    fn default() -> Self {
        ChangeLog {
            changes: imbl::Vector::new(),
            first: 0,
            marks: VecDeque::new(),
        }
    }
}

impl<T: Clone, const CAPACITY: usize> ChangeLog<T, CAPACITY> {
    /// Adds a change, and drops the oldest if the log is full.
    pub fn push(&mut self, change: T) {
        if self.changes.len() == CAPACITY {
            self.changes.pop_front();
            self.first += 1;
        }
        self.changes.push_back(change);
    }

    /// The position of the next change.
    pub fn end(&self) -> u64 {
        self.first + self.changes.len() as u64
    }

    /// Whether a reader can go on from this position.
    pub fn has(&self, position: u64) -> bool {
        (self.first..=self.end()).contains(&position)
    }

    /// At most `most` changes from a position on; none unless the log [has](ChangeLog::has) it.
    pub fn since(&self, position: u64, most: usize) -> Vec<T> {
        let skipped = position
            .checked_sub(self.first)
            .and_then(|skipped| usize::try_from(skipped).ok());
        let mut changes = self.changes.focus();
        let indexes = skipped.unwrap_or(usize::MAX)..self.changes.len();
        indexes.take(most).map(|index| changes.index(index).clone()).collect()
    }

    /// Notes the time of the changes so far, in any unit.
    pub fn mark(&mut self, now: i64) {
        while self.marks.pop_front_if(|(_, end)| *end <= self.first).is_some() {}
        if self.marks.back().map_or(self.first, |(_, end)| *end) < self.end() {
            self.marks.push_back((now, self.end()));
        }
    }

    /// Drops the changes that were marked up to this time.
    pub fn drop_until(&mut self, time: i64) {
        while let Some((_, end)) = self.marks.pop_front_if(|(marked, _)| *marked <= time) {
            while self.first < end && self.changes.pop_front().is_some() {
                self.first += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_that_falls_behind_is_told_so() {
        let mut log = ChangeLog::<i64, 4>::default();
        let read = |log: &ChangeLog<i64, 4>, position| log.has(position).then(|| log.since(position, 2));
        for time in 0..5 {
            log.push(time);
            log.mark(time);
        }
        assert_eq!(
            [0, 1, 4, 5, 6].map(|position| read(&log, position)),
            [None, Some(vec![1, 2]), Some(vec![4]), Some(vec![]), None]
        );
        log.drop_until(2);
        assert_eq!([2, 3].map(|position| read(&log, position)), [None, Some(vec![3, 4])]);
    }
}
