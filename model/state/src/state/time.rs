//! Sets the state's time back after a wrong clock has moved it ahead.
//!
//! Every timestamp that the state machine wrote meanwhile moves back by the same amount, so timers keep their remaining time. Times
//! that users or certificates gave, such as the end of a Ban, were never wrong and stay.

use std::collections::{BTreeMap, BTreeSet};

use guideway_resources::meta::{Timestamp, UnixMillis};
use guideway_resources::object::Object;
use serde_json::Value;

use super::State;
use super::batch::Batch;
use super::snapshot::Shift;

/// The fields of a status that hold a time of the state machine.
const STATUS_TIMES: [&str; 10] = [
    "estimatedEnd",
    "expires",
    "finishedAt",
    "lastErrorTime",
    "lastTransitionTime",
    "nextAttemptTime",
    "reportedAt",
    "startTime",
    "startedAt",
    "time",
];

impl State {
    pub(super) fn set_time_back(&mut self, batch: &mut Batch, to: UnixMillis) {
        let Some(shift) = Shift::between(self.time, to) else {
            return;
        };
        // Cannot fail, since the records come from a valid state.
        let Ok(shifted) = self.with_shifted_timers(shift) else {
            return;
        };
        *self = State {
            changes: std::mem::take(&mut self.changes),
            access_revision: self.access_revision,
            ..shifted
        };
        let created = self.shifted_creation_times(shift);
        for (_, before) in self.objects.clone() {
            let mut object = with_shifted_status(&before, shift).unwrap_or_else(|| before.clone());
            if let Some(time) = before.meta().creation_timestamp.and_then(|time| created.get(&time)) {
                object.meta_mut().creation_timestamp = Some(*time);
            }
            if object != before {
                self.put(batch, object);
            }
        }
        // The index orders objects by creation time, which no other command changes.
        self.rebuild_index();
    }

    /// The new value of each creation time that lies ahead. Their order stays, because the older object wins a conflict.
    fn shifted_creation_times(&self, shift: Shift) -> BTreeMap<Timestamp, Timestamp> {
        let all = self
            .objects
            .values()
            .filter_map(|object| object.meta().creation_timestamp);
        let (mut moved, mut earliest) = (BTreeMap::new(), Timestamp::default());
        for time in BTreeSet::from_iter(all) {
            let new = shift.of_timestamp(time).max(earliest);
            earliest.unix_seconds = new.unix_seconds.saturating_add(1);
            if new != time {
                moved.insert(time, new);
            }
        }
        moved
    }
}

/// `None` if the status has no time that lies ahead.
fn with_shifted_status(object: &Object, shift: Shift) -> Option<Object> {
    let mut json = serde_json::to_value(object).ok()?;
    shift_fields(json.get_mut("status")?, shift).then(|| serde_json::from_value(json).ok())?
}

/// Returns whether a field has changed.
fn shift_fields(value: &mut Value, shift: Shift) -> bool {
    let mut has_changed = false;
    match value {
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| has_changed |= shift_fields(item, shift)),
        Value::Object(fields) => {
            // `since` identifies the open epoch of a single writer, whose leases must go on.
            let has_writer = fields.get("endpoint").is_some_and(|endpoint| !endpoint.is_null());
            for (name, field) in fields {
                let is_time = STATUS_TIMES.contains(&name.as_str()) || (name == "since" && !has_writer);
                match is_time.then(|| serde_json::from_value::<Timestamp>(field.clone())) {
                    Some(Ok(time)) if shift.of_timestamp(time) != time => {
                        *field = Value::from(shift.of_timestamp(time).to_string());
                        has_changed = true;
                    }
                    _ => has_changed |= shift_fields(field, shift),
                }
            }
        }
        _ => {}
    }
    has_changed
}
