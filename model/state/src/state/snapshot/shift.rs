//! Moves the timers of a state back in time. It goes through the snapshot records, whose reader rebuilds every index by time.

use std::sync::Arc;

use guideway_resources::meta::{Timestamp, UnixMillis};

use super::{Reader, Record};
use crate::state::State;

/// A step of the state's time to an earlier one.
#[derive(Clone, Copy, Debug)]
pub(in crate::state) struct Shift {
    to: UnixMillis,
    by_ms: u64,
}

impl Shift {
    /// `None` unless `to` is the earlier time.
    pub(in crate::state) fn between(from: UnixMillis, to: UnixMillis) -> Option<Shift> {
        (to < from).then(|| Shift {
            to,
            by_ms: from.0 - to.0,
        })
    }

    /// A time that is not ahead of the new one was written before the clock went wrong, and stays.
    pub(super) fn of(self, time: UnixMillis) -> UnixMillis {
        if time > self.to {
            UnixMillis(time.0.saturating_sub(self.by_ms))
        } else {
            time
        }
    }

    pub(in crate::state) fn of_timestamp(self, time: Timestamp) -> Timestamp {
        self.of(time.into()).into()
    }

    pub(super) fn apply<'a>(self, times: impl IntoIterator<Item = &'a mut UnixMillis>) {
        for time in times {
            *time = self.of(*time);
        }
    }
}

impl State {
    /// This state as after a snapshot, with its time and all timers outside the objects moved.
    pub(in crate::state) fn with_shifted_timers(&self, shift: Shift) -> Result<State, String> {
        let mut reader = Reader::default();
        for mut record in self.records() {
            match &mut record {
                Record::Header(header) => {
                    header.time = shift.to;
                    header.health.shift(shift);
                }
                Record::Node { record, .. } => shift.apply([&mut record.joined, &mut record.since]),
                Record::Name(entry) => entry.shift(shift),
                Record::Phases(phases) => phases.shift(shift),
                Record::Pool(pool) => pool.shift(shift),
                Record::Verdict(verdict) => verdict.shift(shift),
                Record::Revision(revision) => shift.apply([&mut Arc::make_mut(revision).time]),
                Record::PendingRevision(pending) => {
                    shift.apply([&mut pending.deadline, &mut Arc::make_mut(&mut pending.revision).time]);
                }
                Record::RemovedFrontend(removed) => shift.apply([&mut removed.until]),
                Record::Binds { .. }
                | Record::JoinToken { .. }
                | Record::Resolved(_)
                | Record::Object(_)
                | Record::LastGood(..)
                | Record::Holds(_)
                | Record::AutoAssigned(_)
                | Record::HeldBack(_) => {}
            }
            reader.insert(record)?;
        }
        reader.finish()
    }
}
