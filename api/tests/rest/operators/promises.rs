//! The promises in the answers so far, and the files that the users have.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde_json::Value;

use super::export::LAST_APPLIED;
use super::invariants::{Step, kubectl_removes_omitted_fields};
use super::reach::ServiceName;
use super::request::{Intent, User, Write};
use super::snapshot::Snapshot;
use super::spec::{items, texts};

#[derive(Clone, Default)]
pub(super) struct Promises {
    /// The cluster just after each revision.
    pub(super) revisions: BTreeMap<u64, Rc<Snapshot>>,
    /// The revisions that were made with `ignoreProblems`.
    pub(super) forced: BTreeSet<u64>,
    /// The services of each revision that awaits confirmation.
    pub(super) pending: BTreeMap<u64, BTreeMap<ServiceName, AtDeadline>>,
    /// The last whole `spec` that was accepted for each service.
    pub(super) files: BTreeMap<ServiceName, Value>,
    /// The last file of each service that `kubectl apply` has sent.
    pub(super) kubectl_files: BTreeMap<ServiceName, Value>,
    /// The services that were ever deleted without their parts.
    pub(super) orphaned: BTreeSet<ServiceName>,
    /// The hostnames that an administrator has written, each after its namespace.
    pub(super) granted: BTreeSet<(String, String)>,
    /// Whether `kubectl apply` has removed or kept the fields that its file and its patch both omit.
    pub(super) kubectl_removes: Option<bool>,
}

/// The effect of a deadline on a service.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AtDeadline {
    Restored,
    /// A later request has changed its `spec`.
    Kept,
    /// A later request has named it, and left its `spec` as it was.
    Either,
}

impl Promises {
    pub(super) fn new(prepared: &Rc<Snapshot>) -> Promises {
        Promises {
            revisions: BTreeMap::from([(prepared.revision(), Rc::clone(prepared))]),
            ..Promises::default()
        }
    }

    pub(super) fn first_revision(&self) -> u64 {
        *self.revisions.keys().next().expect("the prepared cluster")
    }

    pub(super) fn record(&mut self, step: &Step<'_>) {
        if !step.answer.is_success() {
            return;
        }
        self.record_deadlines(step);
        let revision = step.after.revision();
        if revision > step.before.revision() {
            self.revisions.insert(revision, Rc::clone(step.after));
            if step.request.ignores_problems() {
                self.forced.insert(revision);
            }
        }
        for (service, write) in step.writes() {
            if let Write::Whole(file) | Write::Kubectl { file, .. } = write {
                self.files.insert(service.clone(), file.clone());
                if step.request.body["metadata"]["annotations"][LAST_APPLIED].is_string() {
                    self.kubectl_files.insert(service.clone(), file.clone());
                }
            }
        }
        if step.request.orphans() {
            self.orphaned.extend(step.named());
        }
        if step.request.user == User::Admin {
            for service in step.named() {
                let spec = step.after.spec(&service).unwrap_or(&Value::Null);
                let hostnames = texts(&spec["hostnames"]).into_iter();
                self.granted
                    .extend(hostnames.map(|name| (service.namespace.clone(), name.to_owned())));
            }
        }
        self.kubectl_removes = kubectl_removes_omitted_fields(step).or(self.kubectl_removes);
    }

    fn record_deadlines(&mut self, step: &Step<'_>) {
        let named = step.named();
        match step.request.intent {
            Intent::Deadline(revision) => drop(self.pending.remove(&revision)),
            Intent::Confirm => {
                for revision in items(&step.answer.body["status"]["revisions"]).filter_map(Value::as_u64) {
                    self.pending.remove(&revision);
                }
            }
            _ => {}
        }
        let has_changed = |service: &ServiceName| step.before.spec(service) != step.after.spec(service);
        for (service, fate) in self.pending.values_mut().flatten() {
            if has_changed(service) {
                *fate = AtDeadline::Kept;
            } else if named.contains(service) && *fate == AtDeadline::Restored {
                *fate = AtDeadline::Either;
            }
        }
        if step.request.has_deadline() && step.after.revision() > step.before.revision() {
            let fate = |service: &ServiceName| match has_changed(service) {
                true => AtDeadline::Restored,
                false => AtDeadline::Either,
            };
            let services = named.iter().map(|service| (service.clone(), fate(service)));
            self.pending.insert(step.after.revision(), services.collect());
        }
    }
}
