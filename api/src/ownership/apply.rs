//! Server-side apply: computes the new object and field ownership, or the conflicts.

use std::collections::BTreeMap;

use guideway_resources::meta::Timestamp;
use guideway_state::command::Part;
use serde_json::Value;

use super::config::part_of;
use super::conflict::{Conflict, Conflicts};
use super::defaults::default_atomic_values;
use super::difference::Difference;
use super::fields::Fields;
use super::fields_of::fields_of;
use super::layout::Layout;
use super::managers::{Manager, Managers, Owned, never_owned};
use super::merge::merge;
use super::prune::{prune, without_null};

/// kubectl's field manager name. It may take over fields from client-side apply.
const KUBECTL: &str = "kubectl";
/// The annotation in which client-side apply stores its last configuration.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Size limit of `metadata.annotations`. The last-applied annotation is dropped if it does not fit.
const MAX_ANNOTATION_BYTES: usize = 256 * 1024;
/// The manager of existing fields when an object without managed fields is first applied.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// The result of an apply.
#[derive(Debug, PartialEq)]
pub(crate) struct Applied {
    /// The merged object or status, before defaulting.
    pub(crate) object: Value,
    pub(crate) managers: Managers,
}

/// Applies `config` to `live`, which may be an empty object.
pub(crate) fn apply(
    live: &Value,
    config: &Value,
    managers: Managers,
    layout: &Layout,
    apply: &Apply<'_>,
) -> Result<Applied, Vec<Conflict>> {
    let live = part_of(live.clone(), apply.part);
    // An apply that owns no fields, such as of a bare Namespace, must leave the object unchanged.
    let managers = match fields_of(config, layout).difference(&never_owned()).is_empty() {
        true => managers,
        false => adopt_unmanaged(managers, &live, layout, apply),
    };
    let managers = match apply.takeover.replace {
        true => adopt_all(managers, apply),
        false => managers,
    };
    let applied = match merged(&live, config, &managers, layout, apply, apply.force) {
        Err(conflicts) if apply.manager.name == KUBECTL => {
            let left = conflicts.except(&client_side_applied(&live, layout));
            if left.0.is_empty() {
                merged(&live, config, &managers, layout, apply, true)
            } else {
                Err(left)
            }
        }
        result => result,
    };
    let mut applied = applied.map_err(Conflicts::list)?;
    if apply.manager.name == KUBECTL {
        renew_last_applied(&mut applied.object, config);
    }
    Ok(applied)
}

/// Options of an apply.
#[derive(Debug)]
pub(crate) struct Apply<'a> {
    pub(crate) manager: Manager,
    /// Group and version of the configuration.
    pub(crate) api_version: &'a str,
    pub(crate) part: Part,
    /// Whether to take ownership of conflicting fields.
    pub(crate) force: bool,
    pub(crate) takeover: &'a Takeover,
    /// Timestamp for new entries.
    pub(crate) now: Timestamp,
}

/// The options of a ChangeSet for fields that other managers own.
#[derive(Clone, Debug, Default)]
pub(crate) struct Takeover {
    /// Whether the fields that the configuration omits are removed.
    pub(crate) replace: bool,
    /// The names of the managers whose fields cause no conflict.
    pub(crate) force_managers: Vec<String>,
}

/// Assigns the fields of every manager of the same part to the applier.
fn adopt_all(managers: Managers, apply: &Apply<'_>) -> Managers {
    let (same_part, mut others): (BTreeMap<_, _>, BTreeMap<_, _>) =
        (managers.0.into_iter()).partition(|(manager, _)| manager.subresource == apply.manager.subresource);
    let owned = Owned {
        api_version: apply.api_version.to_owned(),
        fields: (same_part.values()).fold(Fields::default(), |all, owned| all.union(&owned.fields)),
        time: same_part.get(&apply.manager).and_then(|owned| owned.time),
    };
    others.insert(apply.manager.clone(), owned);
    Managers(others)
}

/// Assigns the fields of an unmanaged object to [`BEFORE_FIRST_APPLY`].
fn adopt_unmanaged(managers: Managers, live: &Value, layout: &Layout, apply: &Apply<'_>) -> Managers {
    let exists = live.as_object().is_some_and(|fields| !fields.is_empty());
    if !managers.0.is_empty() || !exists || apply.part == Part::Status {
        return managers;
    }
    let owner = Manager::updater(BEFORE_FIRST_APPLY, apply.part, apply.api_version);
    let fields = fields_of(live, layout).difference(&never_owned());
    let owned = Owned {
        api_version: apply.api_version.to_owned(),
        fields,
        time: Some(apply.now),
    };
    Managers([(owner, owned)].into())
}

fn merged(
    live: &Value,
    config: &Value,
    managers: &Managers,
    layout: &Layout,
    apply: &Apply<'_>,
    force: bool,
) -> Result<Applied, Conflicts> {
    let mut managers = managers.clone();
    let last = managers.0.remove(&apply.manager);
    let set_now = fields_of(config, layout);
    let fields = set_now.difference(&never_owned());
    // Include never-owned fields such as the name, or they would be pruned with the rest of the metadata.
    let owned = managers.0.values();
    let owned_by_any = owned.fold(set_now, |all, owned| all.union(&owned.fields));
    let no_fields = Fields::default();
    let last_fields = last.as_ref().map_or(&no_fields, |last| &last.fields);
    let pruned = prune(&merge(live, config, layout), last_fields, &owned_by_any, layout);
    // Pruning removes an object with its last field, although an empty one in the configuration is a setting.
    let object = merge(&pruned, config, layout);
    let difference = Difference::between(live, &object, layout);
    let set = difference.set();
    let mut conflicts = Conflicts::default();
    for (manager, owned) in &managers.0 {
        if !apply.takeover.force_managers.contains(&manager.name) {
            conflicts.add(manager, owned, owned.fields.intersection(&set));
        }
    }
    if !force && !conflicts.0.is_empty() {
        return Err(conflicts);
    }
    for owned in managers.0.values_mut() {
        owned.fields = owned.fields.difference(&set).difference(&difference.removed);
    }
    let unchanged = last
        .as_ref()
        .filter(|last| last.fields == fields && difference == Difference::default());
    let time = unchanged.map_or(Some(apply.now), |last| last.time);
    let owned = Owned {
        api_version: apply.api_version.to_owned(),
        fields,
        time,
    };
    managers.0.insert(apply.manager.clone(), owned);
    managers.drop_empty();
    Ok(Applied {
        object: without_null(object),
        managers,
    })
}

/// Fields that kubectl's client-side apply set and nobody has changed since: kubectl may take them over.
fn client_side_applied(live: &Value, layout: &Layout) -> Fields {
    let last = live["metadata"]["annotations"][LAST_APPLIED].as_str();
    let last: Option<Value> = last.and_then(|text| serde_json::from_str(text).ok());
    let Some(mut last) = last.filter(|last| last["apiVersion"] == live["apiVersion"]) else {
        return Fields::default();
    };
    default_atomic_values(&mut last, layout);
    let difference = Difference::between(&last, live, layout);
    fields_of(&last, layout)
        .difference(&difference.set())
        .difference(&difference.removed)
}

/// Updates the last-applied annotation, so that users can return to client-side apply.
fn renew_last_applied(object: &mut Value, config: &Value) {
    let Some(Value::Object(annotations)) = object.pointer_mut("/metadata/annotations") else {
        return;
    };
    if annotations.get(LAST_APPLIED).is_none_or(|last| last == "") {
        return;
    }
    let mut config = config.clone();
    if let Some(Value::Object(own)) = config.pointer_mut("/metadata/annotations") {
        own.shift_remove(LAST_APPLIED);
    }
    let text = format!("{config}\n");
    annotations.shift_remove(LAST_APPLIED);
    let bytes = |(key, value): (&String, &Value)| key.len() + value.as_str().map_or(0, str::len);
    let others: usize = annotations.iter().map(bytes).sum();
    if others + LAST_APPLIED.len() + text.len() <= MAX_ANNOTATION_BYTES {
        annotations.insert(LAST_APPLIED.to_owned(), Value::from(text));
    }
}
