//! The entries of `metadata.managedFields`, and how writes update them.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use guideway_resources::meta::{FieldsType, FieldsV1, ManagedFieldsEntry, ManagedFieldsOperation, Timestamp};
use guideway_state::command::Part;
use serde_json::{Value, json};

use super::config::part_of;
use super::difference::Difference;
use super::fields::Fields;
use super::layout::Layout;
use super::path::PathElement;

/// Maximum Update managers. At the limit, the oldest are merged into [`ANCIENT`].
const MAX_UPDATERS: usize = 10;
/// Maximum Apply managers. An apply by a further one is rejected.
const MAX_APPLIERS: usize = 64;
/// Maximum size of an object's field sets. Above it all Update managers are merged into [`ANCIENT`], and if that is not
/// enough the write is rejected.
const MAX_BYTES: usize = 512 * 1024;
/// The manager that old Update entries are merged into.
const ANCIENT: &str = "ancient-changes";

/// Identifies a `managedFields` entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Manager {
    pub(crate) operation: ManagedFieldsOperation,
    pub(crate) name: String,
    /// Sub-resource that it writes; empty for the object itself.
    pub(crate) subresource: &'static str,
    /// The group and version of an Update manager. Empty for an Apply manager, whose identity spans versions.
    pub(super) api_version: String,
}

/// A manager's field set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Owned {
    /// Group and version in which the fields are named.
    pub(super) api_version: String,
    pub(super) fields: Fields,
    pub(super) time: Option<Timestamp>,
}

/// Every manager of one object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Managers(pub(super) BTreeMap<Manager, Owned>);

/// An exceeded `managedFields` limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TooLarge {
    /// Too many Apply managers.
    #[error(
        "this object already has {MAX_APPLIERS} apply managers, which is the limit; remove an unused one by applying \
         only the object's name as that manager, or reuse its name"
    )]
    Appliers,
    /// The field sets are too large.
    #[error(
        "metadata.managedFields would have {bytes} bytes; the limit is {MAX_BYTES}: use fewer managers, or clear it by a \
         patch that sets it to [{{}}]"
    )]
    Bytes { bytes: usize },
}

impl Manager {
    /// A manager with the Update operation.
    pub(crate) fn updater(name: &str, part: Part, api_version: &str) -> Manager {
        Manager {
            operation: ManagedFieldsOperation::Update,
            name: name.to_owned(),
            subresource: subresource(part),
            api_version: api_version.to_owned(),
        }
    }

    /// A manager with the Apply operation.
    pub(crate) fn applier(name: &str, part: Part) -> Manager {
        Manager {
            operation: ManagedFieldsOperation::Apply,
            name: name.to_owned(),
            subresource: subresource(part),
            api_version: String::new(),
        }
    }
}

fn subresource(part: Part) -> &'static str {
    match part {
        Part::Main => "",
        Part::Status => "status",
    }
}

impl Managers {
    /// Decodes stored or client-supplied entries; `None` if they are invalid.
    pub(crate) fn decode(entries: &[ManagedFieldsEntry]) -> Option<Managers> {
        let mut managers = BTreeMap::new();
        for entry in entries {
            let subresource = match entry.subresource.as_str() {
                "" => "",
                "status" => "status",
                _ => return None,
            };
            if entry.api_version.is_empty() {
                return None;
            }
            let manager = Manager {
                operation: entry.operation,
                name: entry.manager.clone(),
                subresource,
                api_version: match entry.operation {
                    ManagedFieldsOperation::Apply => String::new(),
                    ManagedFieldsOperation::Update => entry.api_version.clone(),
                },
            };
            let owned = Owned {
                api_version: entry.api_version.clone(),
                fields: Fields::from_json(&entry.fields.to_json()).ok()?,
                time: entry.time,
            };
            managers.insert(manager, owned);
        }
        Some(Managers(managers))
    }

    /// The entries that a write starts from: those in the body if valid, otherwise the stored ones. A single empty
    /// entry clears them.
    pub(crate) fn before(stored: &[ManagedFieldsEntry], sent: Option<Value>) -> Managers {
        let kept = || Managers::decode(stored).unwrap_or_default();
        match sent {
            Some(Value::Array(entries)) if entries == [json!({})] => Managers::default(),
            Some(Value::Array(entries)) if !entries.is_empty() => {
                let entries: Option<Vec<ManagedFieldsEntry>> = serde_json::from_value(Value::Array(entries)).ok();
                entries.as_deref().and_then(Managers::decode).unwrap_or_else(kept)
            }
            _ => kept(),
        }
    }

    /// Encodes as `metadata.managedFields`: Apply entries first, then by time.
    pub(crate) fn encode(&self) -> Vec<ManagedFieldsEntry> {
        let mut entries: Vec<ManagedFieldsEntry> = self
            .0
            .iter()
            .map(|(manager, owned)| ManagedFieldsEntry {
                manager: manager.name.clone(),
                operation: manager.operation,
                api_version: owned.api_version.clone(),
                time: owned.time,
                fields_type: FieldsType::FieldsV1,
                fields: FieldsV1::from(&owned.fields.to_json()),
                subresource: manager.subresource.to_owned(),
            })
            .collect();
        entries.sort_by(|one, other| {
            one.operation
                .cmp(&other.operation)
                .then_with(|| by_time(one.time, other.time))
        });
        entries
    }

    /// Compares ownership, ignoring timestamps.
    pub(crate) fn same_ownership(&self, other: &Managers) -> bool {
        self.0.len() == other.0.len()
            && self.0.iter().all(|(manager, owned)| {
                other
                    .0
                    .get(manager)
                    .is_some_and(|found| found.fields == owned.fields && found.api_version == owned.api_version)
            })
    }

    /// Records an Update, which transfers ownership of the changed fields to the writer.
    pub(crate) fn updated(
        mut self,
        before: Value,
        after: Value,
        layout: &Layout,
        (writer, part): (Manager, Part),
        now: Timestamp,
    ) -> Result<Managers, TooLarge> {
        let difference = Difference::between(&part_of(before, part), &part_of(after, part), layout);
        let set = difference.set();
        for owned in self.0.values_mut() {
            owned.fields = owned.fields.difference(&set).difference(&difference.removed);
        }
        let own = set.difference(&never_owned());
        if !own.is_empty() {
            let api_version = writer.api_version.clone();
            let owned = self.0.entry(writer).or_insert_with(|| Owned {
                api_version,
                fields: Fields::default(),
                time: None,
            });
            owned.fields = owned.fields.union(&own);
            owned.time = Some(now);
        }
        self.drop_empty();
        self.bounded()
    }

    pub(super) fn drop_empty(&mut self) {
        self.0.retain(|_, owned| !owned.fields.is_empty());
    }

    /// Enforces the limits, merging the oldest Update entries if necessary.
    pub(crate) fn bounded(mut self) -> Result<Managers, TooLarge> {
        let appliers = self.0.keys().filter(|manager| !is_updater(manager)).count();
        if appliers > MAX_APPLIERS {
            return Err(TooLarge::Appliers);
        }
        self.merge_oldest(MAX_UPDATERS);
        if self.bytes() > MAX_BYTES {
            self.merge_oldest(1);
        }
        match self.bytes() {
            bytes if bytes > MAX_BYTES => Err(TooLarge::Bytes { bytes }),
            _ => Ok(self),
        }
    }

    fn bytes(&self) -> usize {
        self.0
            .values()
            .map(|owned| owned.fields.to_json().to_string().len())
            .sum()
    }

    /// Merges the oldest Update entries into one per API version, until at most `max` remain.
    fn merge_oldest(&mut self, max: usize) {
        while self.0.keys().filter(|manager| is_updater(manager)).count() > max {
            let unmerged = self
                .0
                .iter()
                .filter(|(manager, _)| is_updater(manager) && manager.name != ANCIENT);
            let oldest = unmerged.min_by(|(_, one), (_, other)| by_time(one.time, other.time));
            let Some(oldest) = oldest.map(|(manager, _)| manager.clone()) else {
                return;
            };
            let Some(owned) = self.0.remove(&oldest) else { return };
            let bucket = Manager::updater(ANCIENT, Part::Main, &oldest.api_version);
            match self.0.get_mut(&bucket) {
                Some(ancient) => {
                    ancient.fields = ancient.fields.union(&owned.fields);
                    ancient.time = owned.time;
                }
                None => {
                    self.0.insert(bucket, owned);
                }
            }
        }
    }
}

fn is_updater(manager: &Manager) -> bool {
    manager.operation == ManagedFieldsOperation::Update
}

fn by_time(one: Option<Timestamp>, other: Option<Timestamp>) -> Ordering {
    let seconds = |time: Option<Timestamp>| time.map_or(0, |time| time.unix_seconds);
    seconds(one).cmp(&seconds(other))
}

/// Identifying and server-populated fields, which have no owner.
pub(super) fn never_owned() -> Fields {
    let mut fields = Fields::default();
    for name in ["apiVersion", "kind", "metadata"] {
        fields.insert(&[PathElement::field(name)]);
    }
    for name in [
        "name",
        "namespace",
        "creationTimestamp",
        "selfLink",
        "uid",
        "generation",
        "managedFields",
        "resourceVersion",
    ] {
        fields.insert(&[PathElement::field("metadata"), PathElement::field(name)]);
    }
    fields
}
