//! Events that record what a user did.
//!
//! They are never replicated. Each node keeps the actions that it has handled since startup, and is queried on demand.

use std::collections::{BTreeMap, VecDeque};

use guideway_resources::meta::{Uid, UnixMillis};
use serde::{Deserialize, Serialize};

/// An event for a user's action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserEvent {
    /// A cluster-wide unique ID.
    pub id: String,
    /// The target object.
    pub about: About,
    /// The action.
    pub act: Act,
    /// The user name.
    pub by: String,
    /// The number of occurrences.
    pub count: u64,
    /// Time of the first occurrence.
    pub first: UnixMillis,
    /// Time of the last occurrence.
    pub last: UnixMillis,
}

/// The target of a user's action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// Group and version.
    pub api_version: String,
    /// Kind.
    pub kind: String,
    /// Namespace; empty where there is none.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// The object's UID.
    pub uid: Uid,
    /// Describes an object that users do not know by its name, such as `the ban of 192.0.2.7`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}

/// A user's action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Act {
    /// This many sessions were closed in total.
    ClosedSessions(u64),
    /// The named Drain was created.
    BeganDrain(String),
    /// The named Drain was changed.
    ChangedDrain(String),
    /// The named Drain was deleted.
    EndedDrain(String),
    /// The object was created.
    Created,
    /// The object was changed.
    Changed,
    /// The object was deleted.
    Deleted,
    /// The user was denied this verb on the object.
    Refused(String),
}

impl Act {
    /// Merges this action with an earlier one, if it is a repeat.
    fn merged_with(&self, earlier: &Act) -> Option<Act> {
        match (self, earlier) {
            (Act::ClosedSessions(more), Act::ClosedSessions(closed)) => {
                Some(Act::ClosedSessions(closed.saturating_add(*more)))
            }
            (Act::Changed | Act::Refused(_), _) => (self == earlier).then(|| self.clone()),
            _ => None,
        }
    }

    /// Whether it is evicted first. Automated writes far outnumber manual drains and session closes.
    fn is_common(&self) -> bool {
        match self {
            Act::Created | Act::Changed | Act::Deleted | Act::Refused(_) => true,
            Act::ClosedSessions(_) | Act::BeganDrain(_) | Act::ChangedDrain(_) | Act::EndedDrain(_) => false,
        }
    }
}

/// Recent user events, oldest first. When full, the namespace with the most loses its oldest write or denial, or else
/// its oldest event. The audit log has the complete record.
#[derive(Clone, Debug)]
pub struct UserEvents {
    prefix: String,
    next: u64,
    kept: VecDeque<UserEvent>,
    /// The number of events by namespace.
    counts: BTreeMap<String, usize>,
}

impl UserEvents {
    /// Maximum number of events.
    pub const KEPT: usize = 1024;

    /// An empty buffer. `prefix` identifies the node incarnation in event IDs.
    pub fn new(prefix: impl Into<String>) -> UserEvents {
        UserEvents {
            prefix: prefix.into(),
            next: 1,
            kept: VecDeque::new(),
            counts: BTreeMap::new(),
        }
    }

    /// Records an action. Repeats by the same user on the same object are merged.
    pub fn note(&mut self, about: About, act: Act, by: &str, now: UnixMillis) {
        if let Some((act, index)) = self.merged_with(&about, &act, by)
            && let Some(mut event) = self.kept.remove(index)
        {
            event.act = act;
            event.count += 1;
            event.last = now;
            self.kept.push_back(event);
            return;
        }
        if self.kept.len() == UserEvents::KEPT {
            self.drop_one();
        }
        *self.counts.entry(about.namespace.clone()).or_default() += 1;
        self.kept.push_back(UserEvent {
            id: format!("{}-{}", self.prefix, self.next),
            about,
            act,
            by: by.to_owned(),
            count: 1,
            first: now,
            last: now,
        });
        self.next += 1;
    }

    /// The retained events, oldest first.
    pub fn kept(&self) -> impl Iterator<Item = &UserEvent> {
        self.kept.iter()
    }

    fn drop_one(&mut self) {
        let most = self.counts.values().max();
        let is_of_largest = |event: &UserEvent| self.counts.get(&event.about.namespace) == most;
        let common = (self.kept.iter()).position(|event| event.act.is_common() && is_of_largest(event));
        let index = common.or_else(|| self.kept.iter().position(is_of_largest));
        if let Some(UserEvent { about, .. }) = self.kept.remove(index.unwrap_or(0))
            && let Some(count) = self.counts.remove(&about.namespace).filter(|count| *count > 1)
        {
            self.counts.insert(about.namespace, count - 1);
        }
    }

    fn merged_with(&self, about: &About, act: &Act, by: &str) -> Option<(Act, usize)> {
        let mut kept = self.kept.iter().enumerate();
        kept.find_map(|(index, event)| {
            let is_same = event.about == *about && event.by == by;
            let act = is_same.then(|| act.merged_with(&event.act)).flatten()?;
            Some((act, index))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn about(name: &str) -> About {
        About {
            api_version: "v1".to_owned(),
            kind: "Service".to_owned(),
            namespace: "default".to_owned(),
            name: name.to_owned(),
            uid: Uid(format!("uid-{name}")),
            description: None,
        }
    }

    #[test]
    fn one_namespace_displaces_only_its_own_events() {
        let mut events = UserEvents::new("1-a");
        let mut other = about("kept");
        other.namespace = "shop".to_owned();
        events.note(other, Act::Created, "jane", UnixMillis(1));
        for number in 0..UserEvents::KEPT {
            events.note(about(&number.to_string()), Act::Created, "joe", UnixMillis(2));
        }
        let first = Vec::from_iter(events.kept().take(2).map(|event| event.about.name.as_str()));
        assert_eq!(first, ["kept", "1"]);
    }

    #[test]
    fn only_repeated_closes_are_merged() {
        let mut events = UserEvents::new("1-a");
        events.note(about("x"), Act::ClosedSessions(2), "jane", UnixMillis(1));
        events.note(about("x"), Act::ClosedSessions(1), "joe", UnixMillis(2));
        events.note(about("y"), Act::ClosedSessions(1), "jane", UnixMillis(3));
        events.note(about("x"), Act::ClosedSessions(5), "jane", UnixMillis(4));
        let kept: Vec<_> = events
            .kept()
            .map(|event| (event.id.as_str(), &event.act, event.count, event.first.0, event.last.0))
            .collect();
        assert_eq!(
            kept,
            [
                ("1-a-2", &Act::ClosedSessions(1), 1, 2, 2),
                ("1-a-3", &Act::ClosedSessions(1), 1, 3, 3),
                ("1-a-1", &Act::ClosedSessions(7), 2, 1, 4),
            ]
        );
    }

    #[test]
    fn changes_and_denials_are_counted_separately() {
        let mut events = UserEvents::new("1-a");
        let (update, delete) = (Act::Refused("update".to_owned()), Act::Refused("delete".to_owned()));
        for act in [
            Act::Created,
            Act::Changed,
            Act::Changed,
            update.clone(),
            delete.clone(),
            update.clone(),
        ] {
            events.note(about("x"), act, "jane", UnixMillis(1));
        }
        let kept: Vec<_> = events.kept().map(|event| (&event.act, event.count)).collect();
        assert_eq!(
            kept,
            [(&Act::Created, 1), (&Act::Changed, 2), (&delete, 1), (&update, 2)]
        );
    }

    #[test]
    fn writes_do_not_evict_drain_events() {
        let mut events = UserEvents::new("1-a");
        events.note(about("x"), Act::BeganDrain("d".to_owned()), "jane", UnixMillis(0));
        for number in 1..=UserEvents::KEPT as u64 {
            events.note(about(&number.to_string()), Act::Created, "sync", UnixMillis(number));
        }
        let kept: Vec<u64> = events.kept().map(|event| event.first.0).collect();
        assert_eq!((kept.len(), &kept[..2]), (UserEvents::KEPT, &[0, 2][..]));
    }

    #[test]
    fn oldest_events_are_evicted() {
        let mut events = UserEvents::new("1-a");
        for number in 0..=UserEvents::KEPT as u64 {
            events.note(about("x"), Act::BeganDrain("d".to_owned()), "jane", UnixMillis(number));
        }
        assert_eq!(events.kept().count(), UserEvents::KEPT);
        assert_eq!(events.kept().next().map(|event| event.first), Some(UnixMillis(1)));
    }
}
