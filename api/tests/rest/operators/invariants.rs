//! The invariants, which judge each step.
//!
//! | | module | invariant |
//! |---|---|---|
//! | 1 | `agreement` | the plan agrees with the model, and no part lacks its service |
//! | 2 | `restrictions` | a client that was refused is served only after a request that says so |
//! | 3 | `bystanders` | a request changes nothing for the clients of a service that it does not name |
//! | 4 | `addresses` | a service keeps its addresses, and a namespace its hostnames |
//! | 5 | `answers` | the answer is true |
//! | 6 | `durability` | an acknowledged change stays in force |
//! | 7 | `restoration` | a rollback, a deadline and an export restore what clients reach |
//!
//! They judge outcomes, so that the API may refuse a request for reasons that the model does not know. The campaign counts the refusals.

mod addresses;
mod agreement;
mod answers;
mod bystanders;
mod durability;
mod restoration;
mod restrictions;

use std::collections::BTreeSet;
use std::rc::Rc;

use super::promises::Promises;
use super::reach::ServiceName;
use super::request::{Answer, Intent, Request, Write};
use super::snapshot::Snapshot;
use super::spec::{items, text};

pub(super) use self::answers::dry_run_predicts;
pub(super) use self::durability::kubectl_removes_omitted_fields;
pub(super) use self::restoration::rebuild;

/// One request, and the cluster around the moment at which it took effect.
#[derive(Clone, Copy)]
pub(super) struct Step<'a> {
    pub(super) request: &'a Request,
    pub(super) answer: &'a Answer,
    pub(super) before: &'a Rc<Snapshot>,
    pub(super) after: &'a Rc<Snapshot>,
    /// As it was before the step.
    pub(super) promises: &'a Promises,
    /// The request that has changed the cluster since this one was composed.
    pub(super) rival: Option<&'a Rival>,
    /// Whether the rules about addresses and names apply.
    pub(super) checks_addresses: bool,
}

pub(super) struct Rival {
    /// The cluster that both requests started from.
    pub(super) before: Rc<Snapshot>,
    pub(super) named: BTreeSet<ServiceName>,
}

#[derive(Clone)]
pub(super) struct Violation {
    pub(super) rule: Rule,
    pub(super) detail: String,
}

/// The number of an invariant, and the way in which it is broken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rule(pub(super) u8, pub(super) &'static str);

pub(super) type Verdict = Result<(), Violation>;

type Check = fn(&Step<'_>) -> Verdict;

pub(super) fn judge(step: &Step<'_>) -> Vec<Violation> {
    let mut checks = answers::CHECKS.to_vec();
    if step.has_changed() {
        checks.extend([agreement::CHECKS, restrictions::CHECKS, bystanders::CHECKS].concat());
    }
    if step.has_changed() && step.checks_addresses {
        checks.extend(addresses::CHECKS);
    }
    if step.answer.is_success() {
        checks.extend(durability::CHECKS);
    }
    checks.extend(restoration::CHECKS);
    checks.into_iter().filter_map(|check| check(step).err()).collect()
}

fn violated(invariant: u8, rule: &'static str, detail: String) -> Verdict {
    let rule = Rule(invariant, rule);
    Err(Violation { rule, detail })
}

impl Step<'_> {
    pub(super) fn has_changed(&self) -> bool {
        !Rc::ptr_eq(self.before, self.after)
    }

    pub(super) fn writes(&self) -> &[(ServiceName, Write)] {
        match &self.request.intent {
            Intent::Change(change) => &change.writes,
            _ => &[],
        }
    }

    fn deletions(&self) -> &[ServiceName] {
        match &self.request.intent {
            Intent::Change(change) => &change.deletions,
            _ => &[],
        }
    }

    /// The services, and former services, that the request may change. A rollback names them in its answer.
    pub(super) fn named(&self) -> BTreeSet<ServiceName> {
        match &self.request.intent {
            Intent::Change(change) => {
                let written = change.writes.iter().map(|(service, _)| service);
                let deleted = change.deletions.iter().chain(&change.pruned_orphans);
                written.chain(deleted).cloned().collect()
            }
            Intent::Rollback => {
                let mut named = BTreeSet::new();
                for change in items(&self.answer.body["status"]["changes"]) {
                    let object = ServiceName::new(text(&change["namespace"]), text(&change["name"]));
                    match text(&change["kind"]) {
                        "Secret" => named.extend(self.users_of_secret(&object.namespace, &object.name)),
                        _ => drop(named.insert(object)),
                    }
                }
                named
            }
            Intent::Deadline(revision) => self.promises.pending[revision].keys().cloned().collect(),
            // A race can make a plain object of a part.
            Intent::WritePart(part) if self.before.orphans().any(|orphan| orphan.key() == *part) => {
                self.promises.orphaned.clone()
            }
            Intent::WritePart(_)
            | Intent::SetCertificate(_)
            | Intent::CreateBinding
            | Intent::Confirm
            | Intent::ApplyExport => BTreeSet::new(),
        }
    }

    /// The services that may have this Secret as their certificate. The model does not know those of orphans and of ACME.
    fn users_of_secret(&self, namespace: &str, secret: &str) -> BTreeSet<ServiceName> {
        let mut users = self.promises.orphaned.clone();
        for (name, service) in &self.before.services {
            if service.spec["certificate"] == secret || service.spec["acme"] == true {
                users.insert(name.clone());
            }
        }
        users.retain(|user| user.namespace == namespace);
        users
    }
}
