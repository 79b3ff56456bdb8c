//! The cluster level that an object's fields need.

use super::{Raise, Row, entries, find, groups};
use crate::object::Object;

/// The lowest cluster level whose binaries keep every field that an object sets.
///
/// A newer field must be omitted from the JSON while it is unset, which the recorded snapshots of older levels also require.
pub fn level_of(object: &Object) -> u32 {
    let kind = object.kind();
    let is_newer = |row: &Row| row.level > kind.level() || !row.values.is_empty() || !row.raises.is_empty();
    let newer = Vec::from_iter(entries(groups(kind)).filter(|(_, row)| is_newer(row)));
    let mut level = kind.level();
    if newer.is_empty() {
        return level;
    }
    let json = object.encode(kind.info().version);
    for (path, row) in newer {
        for found in find(&json, &path) {
            let of_values = (row.values.iter()).filter_map(|(value, level)| (found.value == value).then_some(*level));
            let raised = (row.raises.iter()).filter_map(|Raise(when, level)| when(&found).then_some(*level));
            level = of_values.chain(raised).fold(level.max(row.level), u32::max);
        }
    }
    level
}
