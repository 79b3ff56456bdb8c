//! The bounded ring of changes that lets a watch resume exactly.

use guideway_plan::fair::Reserve;
use guideway_resources::meta::UnixMillis;
use guideway_resources::object::Object;
use imbl::Vector;
use serde::Serialize;

use super::State;

/// A change to one object, as a watch delivers it.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// `resourceVersion` of the change; rises by one from change to change.
    pub revision: u64,
    /// The type of change.
    pub kind: ChangeKind,
    /// The object after the change; for a delete, as it last was, with `revision` as its version.
    pub object: Object,
    /// The object before the change; `None` for a create. Lets a watch with a selector see objects enter and leave.
    pub before: Option<Object>,
}

/// The type of a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// It was created.
    Added,
    /// It was changed.
    Modified,
    /// It was deleted.
    Deleted,
}

/// The changes a watcher asked for are no longer kept: it must list again (HTTP 410 `Expired`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("resourceVersion {asked} is too old: changes are kept from {oldest} on")]
pub struct ChangesExpired {
    /// The requested revision.
    pub asked: u64,
    /// The oldest revision that a watch can resume from.
    pub oldest: u64,
}

/// Changes this young stay until the ring takes [`BURST_BYTES`], so that a burst of writes does not end every open watch.
const BURST_MS: u64 = 2_000;
const BURST_BYTES: usize = 2 * State::CHANGES_BYTES;
/// The same after a single write of at least half the usual limit, which a watch cannot begin to read before it is complete.
const LARGE_WRITE_BYTES: usize = 8 * State::CHANGES_BYTES;

/// The latest changes, with contiguous revisions. Beyond the count or size limit, the oldest is dropped and `floor`
/// rises; watchers behind it get [`ChangesExpired`].
///
/// The size is that of the versions which only the ring keeps in memory. An object can be large and change often: a Gateway with many
/// listeners has 100 kB of status, and each attached route creates another version.
#[derive(Clone, Debug, Default)]
pub(super) struct ChangeRing {
    kept: Vector<Kept>,
    /// Total size of the retained changes.
    bytes: usize,
    /// The time of the last change, and the size of those with that time.
    last_write: (UnixMillis, usize),
    /// The time of the last large write.
    large_write: Option<UnixMillis>,
    /// Revision right before the oldest kept change.
    floor: u64,
    /// So that a burst in one namespace does not end the watches of another.
    displaced: Reserve<Change>,
}

/// A change with its time and size.
#[derive(Clone, Debug)]
struct Kept {
    change: Change,
    time: UnixMillis,
    bytes: usize,
}

impl ChangeRing {
    /// A ring without history: watches resume from `revision` on.
    pub(super) fn starting_after(revision: u64) -> ChangeRing {
        ChangeRing {
            floor: revision,
            displaced: Reserve::starting_at(revision + 1),
            ..ChangeRing::default()
        }
    }

    /// Appends the change with the next revision.
    pub(super) fn push(&mut self, change: Change, time: UnixMillis) {
        // The new version is in the state, or is counted as the `before` of a later change.
        let copies = if change.kind == ChangeKind::Deleted { 2 } else { 1 };
        let bytes = copies * change.before.as_ref().map_or(0, memory_bytes);
        self.bytes += bytes;
        let (last, written) = self.last_write;
        self.last_write = (time, if time == last { written + bytes } else { bytes });
        if self.last_write.1 >= State::CHANGES_BYTES / 2 {
            self.large_write = Some(time);
        }
        self.kept.push_back(Kept { change, time, bytes });
        while self.is_over_limit(time) {
            let Some(dropped) = self.kept.pop_front() else {
                return;
            };
            self.bytes -= dropped.bytes;
            self.floor = dropped.change.revision;
            let namespace = dropped.change.object.meta().namespace.clone();
            // At their full size, a namespace could keep only five changes.
            (self.displaced).push(&namespace, self.floor, dropped.bytes / 4, dropped.change);
        }
    }

    fn is_over_limit(&self, now: UnixMillis) -> bool {
        let is_young = |time: UnixMillis| time.0.abs_diff(now.0) < BURST_MS;
        let limit = match (self.kept.front()).is_some_and(|oldest| is_young(oldest.time)) {
            true if self.large_write.is_some_and(is_young) => LARGE_WRITE_BYTES,
            true => BURST_BYTES,
            false => State::CHANGES_BYTES,
        };
        self.kept.len() > State::CHANGES_KEPT || self.bytes > limit
    }

    pub(super) fn since_in<'a>(
        &'a self,
        revision: u64,
        namespace: Option<&str>,
    ) -> Result<impl Iterator<Item = &'a Change> + use<'a>, ChangesExpired> {
        let displaced = namespace.and_then(|namespace| self.displaced.since(namespace, revision.saturating_add(1)));
        let kept = self.since(displaced.as_ref().map_or(revision, |_| revision.max(self.floor)))?;
        Ok(displaced.into_iter().flatten().map(|(_, change)| change).chain(kept))
    }

    pub(super) fn since(&self, revision: u64) -> Result<impl Iterator<Item = &Change>, ChangesExpired> {
        let Some(seen) = revision.checked_sub(self.floor) else {
            return Err(ChangesExpired {
                asked: revision,
                oldest: self.floor,
            });
        };
        // Revisions have no gap, so the number of changes already seen is also the position of the next one.
        let next = usize::try_from(seen).unwrap_or(usize::MAX).min(self.kept.len());
        let kept = self.kept.focus().narrow(next..).into_iter();
        Ok(kept.map(|kept| &kept.change))
    }
}

/// An estimate from above of an object's memory. JSON leaves out the fields that have their defaults and the spare capacity of maps and
/// lists, which make up most of a small object and of a Backend's endpoint.
fn memory_bytes(object: &Object) -> usize {
    let items = match object {
        Object::Backend(backend) => size_of_val(backend.spec.endpoints.as_slice()),
        Object::Ban(ban) => size_of_val(ban.spec.cidrs.as_slice()),
        _ => 0,
    };
    (8 << 10) + 3 * json_bytes(object) + 2 * items
}

/// Length of an object as JSON.
pub(super) fn json_bytes(object: &impl Serialize) -> usize {
    // Another writer type would compile every kind's serializer again.
    serde_json::to_vec(object).map_or(0, |json| json.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = UnixMillis(1);

    fn change(revision: u64) -> Change {
        Change {
            revision,
            kind: ChangeKind::Added,
            object: Object::Namespace(std::sync::Arc::default()),
            before: None,
        }
    }

    fn revisions(ring: &ChangeRing, since: u64) -> Vec<u64> {
        ring.since(since)
            .expect("not expired")
            .map(|change| change.revision)
            .collect()
    }

    #[test]
    fn returns_changes_after_revision() {
        let mut ring = ChangeRing::starting_after(7);
        for revision in 8..=10 {
            ring.push(change(revision), NOW);
        }
        assert_eq!(revisions(&ring, 7), [8, 9, 10]);
        assert_eq!(revisions(&ring, 9), [10]);
        assert_eq!(revisions(&ring, 10), [0; 0]);
        assert_eq!(revisions(&ring, 99), [0; 0]);
        assert_eq!(ring.since(6).err(), Some(ChangesExpired { asked: 6, oldest: 7 }));
    }

    #[test]
    fn a_burst_in_another_namespace_expires_no_watch() {
        let mut ring = ChangeRing::default();
        for revision in 1..=2 * State::CHANGES_KEPT as u64 {
            let mut change = change(revision);
            change.object.meta_mut().namespace = if revision == 3 { "calm" } else { "busy" }.to_owned();
            ring.push(change, NOW);
        }
        let first = |namespace| Some(ring.since_in(1, namespace).ok()?.next()?.revision);
        assert_eq!([Some("calm"), Some("busy"), None].map(first), [Some(3), None, None]);
    }

    /// A change of an object whose earlier version had this many bytes.
    fn update(revision: u64, bytes: usize) -> Change {
        let mut before = change(revision).object;
        before
            .meta_mut()
            .annotations
            .insert("text".to_owned(), "x".repeat(bytes));
        Change {
            kind: ChangeKind::Modified,
            before: Some(before),
            ..change(revision)
        }
    }

    #[test]
    fn replaced_versions_count_with_their_memory() {
        for (bytes, kept) in [(0, 1_900..2_100), (1 << 20, 5..6)] {
            let (mut ring, last) = (ChangeRing::default(), 2 * kept.end as u64);
            for revision in 1..=last {
                ring.push(update(revision, bytes), UnixMillis(revision * BURST_MS));
            }
            assert!(kept.contains(&ring.kept.len()), "{} of {bytes} bytes", ring.kept.len());
            assert!(ring.bytes <= State::CHANGES_BYTES && ring.since(1).is_err());
        }
    }

    #[test]
    fn a_stream_of_small_writes_takes_at_most_twice_the_limit() {
        let mut ring = ChangeRing::default();
        (1..=10_000).for_each(|revision| ring.push(update(revision, 0), UnixMillis(revision / 10)));
        assert!((State::CHANGES_BYTES..=BURST_BYTES).contains(&ring.bytes));
    }

    #[test]
    fn a_burst_stays_until_a_later_change() {
        let mut ring = ChangeRing::default();
        (1..=5_000).for_each(|revision| ring.push(update(revision, 0), NOW));
        assert_eq!(revisions(&ring, 0).len(), 5_000);
        ring.push(change(5_001), UnixMillis(NOW.0 + BURST_MS));
        assert!(ring.bytes <= State::CHANGES_BYTES);
    }

    #[test]
    fn drops_the_oldest_when_full() {
        let mut ring = ChangeRing::default();
        let last = State::CHANGES_KEPT as u64 + 5;
        for revision in 1..=last {
            ring.push(change(revision), NOW);
        }
        assert_eq!(ring.since(4).err(), Some(ChangesExpired { asked: 4, oldest: 5 }));
        assert_eq!(revisions(&ring, 5).len(), State::CHANGES_KEPT);
        assert_eq!(revisions(&ring, last - 1), [last]);
    }
}
