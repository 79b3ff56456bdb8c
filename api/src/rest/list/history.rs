//! Reconstructs objects at an earlier version by undoing later changes. This reaches as far back as the change ring
//! buffer, and needs no old states.

use std::collections::BTreeMap;

use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;
use guideway_state::state::ChangesExpired;

/// Objects of `kind`, in one namespace or in all, after `after`, as they were at `version`, in the order of lists.
pub(crate) fn objects_at<'a>(
    state: &'a State,
    version: u64,
    kind: Kind,
    namespace: Option<&'a str>,
    after: Option<&ObjectKey>,
) -> Result<impl Iterator<Item = Object>, ChangesExpired> {
    let mut earlier = earlier_versions(state, version, kind, namespace, after)?
        .into_iter()
        .peekable();
    let mut present = state.list(kind, namespace, after).peekable();
    Ok(std::iter::from_fn(move || {
        loop {
            let next_earlier = earlier.peek().map(|(key, _)| key);
            let next_present = present.peek().map(|object| object.key());
            let take_earlier = match (next_earlier, &next_present) {
                (Some(earlier), Some(present)) => earlier <= present,
                (Some(_), None) => true,
                (None, _) => false,
            };
            if !take_earlier {
                return present.next().cloned();
            }
            let (key, before) = earlier.next()?;
            if next_present.is_some_and(|present| present == key) {
                present.next();
            }
            if before.is_some() {
                return before;
            }
        }
    }))
}

/// The value at `version` of each object that changed since; `None` if it did not exist.
fn earlier_versions(
    state: &State,
    version: u64,
    kind: Kind,
    namespace: Option<&str>,
    after: Option<&ObjectKey>,
) -> Result<BTreeMap<ObjectKey, Option<Object>>, ChangesExpired> {
    let mut earlier = BTreeMap::new();
    if state.revision() <= version {
        return Ok(earlier);
    }
    for change in state.changes_since_in(version, namespace)? {
        if change.object.kind() != kind {
            continue;
        }
        let key = change.object.key();
        let in_scope = namespace.is_none_or(|wanted| wanted == key.namespace) && after.is_none_or(|after| key > *after);
        if in_scope {
            earlier.entry(key).or_insert_with(|| change.before.clone());
        }
    }
    Ok(earlier)
}
