//! Refuses a change that no rollback could undo, because the earlier versions of its objects are too large.

use std::sync::Arc;

use guideway_resources::{Object, parts};
use guideway_state::State;
use guideway_state::history::{History, is_recorded};

use super::MAX_OBJECTS;
use super::check::OVERRIDE;
use crate::http::blocking::blocking;
use crate::http::status::Status;

/// The most that a rollback can write, with the parts of its services. It must fit into one log entry of 16 MiB.
const MAX_RESTORED_BYTES: usize = 15 << 20;

/// More than a revision needs to name one object.
const BYTES_PER_NAME: usize = 200;

/// Judges the predicted states before and after a change.
pub(super) async fn check(before: &Arc<State>, after: &Arc<State>) -> Result<(), Status> {
    let (before, after) = (Arc::clone(before), Arc::clone(after));
    match blocking(move || excess(&before, &after)).await? {
        None => Ok(()),
        Some(excess) => Err(Status::collision(format!(
            "this change could not be rolled back, because {excess}; make it in several smaller steps\n{OVERRIDE}"
        ))),
    }
}

/// The limit that a rollback would exceed.
fn excess(before: &State, after: &State) -> Option<String> {
    let (mut objects, mut in_history, mut restored) = (0, 0, 0);
    for (earlier, later) in after.configuration_changes_since(before) {
        if !earlier.into_iter().chain(later).all(is_recorded) {
            continue;
        }
        let is_part = earlier
            .into_iter()
            .chain(later)
            .all(|version| parts::owner(version).is_some());
        let bytes = earlier.map_or(0, |earlier| written_bytes(earlier, is_part));
        objects += usize::from(!is_part);
        in_history += BYTES_PER_NAME
            + if is_part && !after.history_has_parts() {
                0
            } else {
                bytes
            };
        restored += bytes;
    }
    let mebibytes = |bytes: usize| bytes.div_ceil(1 << 20);
    if objects > MAX_OBJECTS {
        Some(format!(
            "it changes {objects} objects, and a rollback at most {MAX_OBJECTS}"
        ))
    } else if in_history > History::BYTES_KEPT {
        let [needed, kept] = [in_history, History::BYTES_KEPT].map(mebibytes);
        Some(format!(
            "it replaces or deletes {needed} MiB, and the history holds {kept}"
        ))
    } else if restored > MAX_RESTORED_BYTES {
        let [needed, limit] = [restored, MAX_RESTORED_BYTES].map(mebibytes);
        Some(format!(
            "it replaces or deletes {needed} MiB, and a rollback writes at most {limit}"
        ))
    } else {
        None
    }
}

/// The length of an object as a rollback writes it.
fn written_bytes(object: &Object, is_part: bool) -> usize {
    let mut json = object.encode("");
    json["status"].take();
    if is_part {
        json["metadata"]["managedFields"].take();
    }
    json.to_string().len()
}
