//! The failed conditions that a write gives to the parts of services.
//!
//! The API decides which of them to refuse. [`Command::Checked`](crate::Command::Checked) only ensures that the commit has no others than
//! the API has seen, so a better check needs no cluster level.

use std::collections::BTreeSet;

use guideway_resources::kind::Kind;
use guideway_resources::meta::{Condition, ConditionStatus};
use guideway_resources::object::Object;
use guideway_resources::parts;
use guideway_status::condition::{ACCEPTED, CONFLICTED, HEALTHY, PROGRAMMED, RESOLVED_REFS, SUPERSEDED};
use imbl::ordmap::DiffItem;

use super::State;
use crate::command::{Command, Expectation, Fault, Proposal};
use crate::outcome::{Outcome, Refusal};

impl State {
    /// The faults that `before` does not have, each with its condition. Those of a Gateway's listeners precede its own.
    pub fn faults_since(&self, before: &State) -> Vec<(Fault, &Condition)> {
        let mut found = Vec::new();
        for (old, new) in self.parts_changed_since(before) {
            let known = BTreeSet::from_iter(old.into_iter().flat_map(faults).map(|(fault, _)| fault));
            found.extend(faults(new).filter(|(fault, _)| !known.contains(fault)));
        }
        found
    }

    /// The faults by which a part is in force only in part, while its routes may serve: a setting that does not apply, or an address
    /// that is missing.
    pub fn unmet_settings(part: &Object) -> impl Iterator<Item = &Condition> {
        let conditions = faults(part).map(|(_, condition)| condition);
        conditions.filter(|condition| part.as_policy().is_some() || condition.reason == "AddressNotAssigned")
    }

    /// The parts that are new or differ, also in their status, each after its earlier version.
    pub(crate) fn parts_changed_since<'a>(&self, before: &'a State) -> Vec<(Option<&'a Object>, &Object)> {
        let differences = before.objects.diff(&self.objects);
        let keys = differences.filter_map(|difference| match difference {
            DiffItem::Add(key, _) | DiffItem::Update { new: (key, _), .. } => Some(key),
            DiffItem::Remove(..) => None,
        });
        keys.filter_map(|key| Some((before.get(key), self.get(key)?)))
            .filter(|(_, new)| parts::labelled_service(new).is_some())
            .collect()
    }

    /// Applies a command, and undoes it if it has brought about a fault that is not `expected`.
    pub(super) fn apply_checked(&mut self, expected: &[Fault], command: Command) -> Outcome {
        let (before, time) = (self.clone(), self.time);
        let outcome = self.apply(Proposal { time, command });
        let expected = BTreeSet::from_iter(expected);
        let mut faults = self.faults_since(&before).into_iter().map(|(fault, _)| fault);
        let Some(unexpected) = faults.find(|fault| !expected.contains(fault)) else {
            return outcome;
        };
        *self = before;
        Outcome::Refused(Refusal::Conflict {
            key: unexpected.part,
            expected: None,
            actual: 0,
        })
    }

    pub(super) fn check_expectation(&self, expectation: Expectation) -> Result<(), Refusal> {
        let conflict = |key, version, actual| {
            let expected = Some(version);
            Err(Refusal::Conflict { key, expected, actual })
        };
        for (key, version) in expectation.versions {
            let actual = self.get(&key).map_or(0, |stored| stored.meta().resource_version);
            if actual != version {
                return conflict(key, version, actual);
            }
        }
        for (secret, version) in expectation.certificates {
            for object in self.list(Kind::ExposedService, Some(&secret.namespace), None) {
                if let Object::ExposedService(service) = object
                    && service.metadata.resource_version > version
                    && service.spec.certificate.as_ref() == Some(&secret.name)
                {
                    return conflict(object.key(), version, service.metadata.resource_version);
                }
            }
        }
        Ok(())
    }
}

fn faults(part: &Object) -> impl Iterator<Item = (Fault, &Condition)> {
    let failed = conditions(part).into_iter();
    failed
        .filter(|(_, condition)| is_fault(condition))
        .map(|(listener, condition)| {
            let fault = Fault {
                part: part.key(),
                listener: listener.to_owned(),
                reason: condition.reason.clone(),
            };
            (fault, condition)
        })
}

fn is_fault(condition: &Condition) -> bool {
    match (&*condition.condition_type, condition.status) {
        (ACCEPTED | RESOLVED_REFS, ConditionStatus::False) | (CONFLICTED | SUPERSEDED, ConditionStatus::True) => true,
        (PROGRAMMED | HEALTHY, ConditionStatus::False) => {
            ["AddressNotAssigned", "AddressNotUsable", "NoEndpoints"].contains(&&*condition.reason)
        }
        _ => false,
    }
}

/// The conditions of a part, each with the name of its listener.
fn conditions(part: &Object) -> Vec<(&str, &Condition)> {
    let mut all = Vec::new();
    let mut own: Vec<&Condition> = Vec::new();
    if let Some(route) = part.as_route() {
        own.extend(route.status.parents.iter().flat_map(|parent| &parent.conditions));
    } else if let Some(policy) = part.as_policy() {
        own.extend(policy.status.ancestors.iter().flat_map(|ancestor| &ancestor.conditions));
    } else if let Object::AcmeCertificate(certificate) = part {
        own.extend(&certificate.status.conditions);
    } else if let Object::Gateway(gateway) = part {
        for listener in &gateway.status.listeners {
            all.extend(listener.conditions.iter().map(|one| (listener.name.as_str(), one)));
        }
        own.extend(&gateway.status.conditions);
    }
    all.extend(own.into_iter().map(|condition| ("", condition)));
    all
}
