//! RBAC filter for revisions: a user sees changes only to objects that they may get.

use std::collections::BTreeMap;

use guideway_resources::Kind;
use guideway_state::State;
use guideway_state::history::{Action, ObjectChange, Revision};
use guideway_state::rbac::{Attributes, ResourceAttributes, User, authorize, held};

use crate::rest::services::as_service;

/// Filters one state's history for one user.
pub(crate) struct Visibility<'a> {
    state: &'a State,
    user: &'a User,
    /// The last revision that deleted each namespace.
    deleted: BTreeMap<&'a str, u64>,
    /// Cached by kind and namespace, because authorizing scans the bindings.
    access: BTreeMap<(Kind, &'a str), Access>,
}

#[derive(Clone, Copy)]
enum Access {
    All,
    /// Some rule has `resourceNames`.
    ByName,
    Denied,
}

impl<'a> Visibility<'a> {
    pub(crate) fn new(state: &'a State, user: &'a User) -> Visibility<'a> {
        let mut deleted = BTreeMap::new();
        for revision in state.history().revisions() {
            for change in &revision.changes {
                if (change.key.kind, change.action) == (Kind::Namespace, Action::Deleted) {
                    deleted.insert(change.key.name.as_str(), revision.number);
                }
            }
        }
        Visibility {
            state,
            user,
            deleted,
            access: BTreeMap::new(),
        }
    }

    /// The visible changes of a revision.
    pub(crate) fn changes(&mut self, revision: &'a Revision) -> Vec<&'a ObjectChange> {
        let changes = revision.changes.iter();
        changes.filter(|change| self.shows(revision.number, change)).collect()
    }

    /// A rule on a service covers its parts. Without one, it has the permissions of the parts that it had before the change, and has now.
    fn shows(&mut self, number: u64, change: &'a ObjectChange) -> bool {
        let key = &change.key;
        let service = change
            .part_of
            .as_ref()
            .or((key.kind == Kind::ExposedService).then_some(&key.name));
        if service.is_some_and(|name| self.allows(number, Kind::ExposedService, (&key.namespace, name))) {
            return true;
        }
        let (kind, key) = (key.kind, (key.namespace.as_str(), key.name.as_str()));
        if kind != Kind::ExposedService {
            return self.allows(number, kind, key);
        }
        let versions = change
            .before
            .iter()
            .chain(self.state.get(&change.key))
            .filter_map(as_service);
        let kinds = Vec::from_iter(versions.flat_map(|service| guideway_expose::part_kinds(&service.spec)));
        self.allows(number, Kind::Gateway, key) && kinds.into_iter().all(|kind| self.allows(number, kind, key))
    }

    /// Number of the newest revision with a visible change.
    pub(crate) fn latest(&mut self) -> Option<u64> {
        let state = self.state;
        for revision in state.history().revisions().rev() {
            if !self.changes(revision).is_empty() {
                return Some(revision.number);
            }
        }
        None
    }

    /// Whether the user may get the object of this kind with this namespace and name.
    fn allows(&mut self, number: u64, kind: Kind, (namespace, name): (&'a str, &'a str)) -> bool {
        let mut namespace = match kind {
            Kind::Namespace => name,
            _ => namespace,
        };
        // A role in a new namespace gives no access to what a deleted one of the same name contained.
        if self.deleted.get(namespace).is_some_and(|deleted| number <= *deleted) {
            namespace = "";
        }
        let (state, user, info) = (self.state, self.user, kind.info());
        let may_get = |name: &str| {
            let on = ResourceAttributes {
                group: info.group,
                resource: info.plural,
                subresource: "",
                namespace,
                name,
            };
            authorize(state, user, &Attributes::resource("get", on)).allowed
        };
        let access = self.access.entry((kind, namespace)).or_insert_with(|| {
            let grants = held(state, user, namespace);
            let has_names = grants
                .iter()
                .any(|grant| grant.rules.iter().any(|rule| !rule.resource_names.is_empty()));
            match (may_get(""), has_names) {
                (true, _) => Access::All,
                (false, true) => Access::ByName,
                (false, false) => Access::Denied,
            }
        });
        match *access {
            Access::All => true,
            Access::ByName => may_get(name),
            Access::Denied => false,
        }
    }
}
