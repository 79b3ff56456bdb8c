//! The cluster level that an object's fields need.

use std::collections::BTreeMap;

use super::{Row, entries, find, groups};
use crate::kind::Kind;
use crate::object::Object;

/// The cluster level that an object needs, so that no binary that serves at that level drops one of its fields.
///
/// A newer field must be omitted from the JSON while it is unset, which the recorded snapshots of older levels also require.
pub fn level_of(object: &Object) -> u32 {
    let kind = object.kind();
    let is_newer = |row: &Row| row.level > kind.level() || !row.values.is_empty();
    let newer = Vec::from_iter(entries(groups(kind)).filter(|(_, row)| is_newer(row)));
    let mut level = kind.level();
    if newer.is_empty() {
        return level;
    }
    let json = object.encode(kind.info().version);
    for (path, row) in newer {
        for found in find(&json, &path) {
            let of_values = (row.values.iter()).filter_map(|(value, level)| (found.value == value).then_some(*level));
            level = of_values.fold(level.max(row.level), u32::max);
        }
    }
    let parents = parent_levels(kind).into_iter();
    let set = parents.filter(|(path, since)| *since > level && !find(&json, path).is_empty());
    set.map(|(_, since)| since).max().unwrap_or(level)
}

/// The level of each object and list that has fields: that of its oldest. It can be set although none of them is.
fn parent_levels(kind: Kind) -> BTreeMap<String, u32> {
    let mut levels = BTreeMap::new();
    for (path, row) in entries(groups(kind)) {
        for (end, _) in path.match_indices('.') {
            let level = levels
                .entry(path[..end].trim_end_matches("[]").to_owned())
                .or_insert(row.level);
            *level = row.level.min(*level);
        }
    }
    levels
}
