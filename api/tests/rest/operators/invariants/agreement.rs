//! Invariant 1: the plan agrees with the model, and no part lacks its service.
//!
//! A service whose status reports a problem may fail its clients, or leave them to the next site. It may never serve more of them.

use std::collections::BTreeSet;

use guideway_resources::Kind;

use super::{Check, Step, Verdict, violated};
use crate::rest::operators::model::{Claim, Specificity};
use crate::rest::operators::reach::{Destination, Outcome, ServiceName, Target};
use crate::rest::operators::snapshot::Snapshot;
use crate::rest::operators::spec::{text, texts};

pub(super) const CHECKS: &[Check] = &[plan_agrees, named_addresses_are_used, parts_have_their_service];

fn plan_agrees(step: &Step<'_>) -> Verdict {
    let now = step.after;
    let gateways = now.orphans().filter(|orphan| orphan.kind() == Kind::Gateway);
    let orphans = BTreeSet::from_iter(gateways.map(|one| ServiceName::new(&one.meta().namespace, &one.meta().name)));
    for destination in BTreeSet::from_iter(now.claims.keys().chain(now.reach.keys())) {
        match now.reach.get(destination) {
            Some(outcome) if orphans.contains(&outcome.service) => {}
            Some(outcome) => check_open(now, destination, outcome)?,
            None if orphans.is_empty() => check_closed(now, destination)?,
            None => {}
        }
    }
    Ok(())
}

fn check_open(now: &Snapshot, destination: &Destination, outcome: &Outcome) -> Verdict {
    let service = &outcome.service;
    let Some(claim) = now.claim(service, destination) else {
        return violated(
            1,
            "a listener that no service asks for",
            format!("{destination}: {outcome:?}"),
        );
    };
    let expected = &claim.outcome;
    let detail = || format!("{destination}\n  model: {expected:?}\n  plan:  {outcome:?}");
    if outcome.target != Target::Nothing && !outcome.refused.is_superset(&expected.refused) {
        return violated(1, "the plan serves a client that the service refuses", detail());
    }
    if now.is_sound(service) && outcome != expected {
        return violated(1, "the plan differs from a service that reports no problem", detail());
    }
    if outcome.target != Target::Nothing && outcome.target != expected.target {
        return violated(1, "the plan has other servers than the service", detail());
    }
    let is_rival = |other: &&Claim| {
        let wins = other.specificity >= claim.specificity || other.specificity == Specificity::WholePort;
        wins && other.outcome.service != *service && now.is_sound(&other.outcome.service)
    };
    match now.claims_to(destination).iter().find(is_rival) {
        Some(rival) => {
            let detail = format!("{destination}: {service} answers in place of {}", rival.outcome.service);
            violated(1, "a service that reports no problem has lost its clients", detail)
        }
        None => Ok(()),
    }
}

/// A site with a problem may keep its name from the less specific ones.
fn check_closed(now: &Snapshot, destination: &Destination) -> Verdict {
    let claims = now.claims_to(destination).iter();
    match claims.max_by_key(|claim| (claim.specificity, now.is_sound(&claim.outcome.service))) {
        Some(best) if now.is_sound(&best.outcome.service) => {
            let detail = format!("{destination}: {}", best.outcome.service);
            violated(1, "a service that reports no problem has no listener", detail)
        }
        _ => Ok(()),
    }
}

/// A pool may give any of its addresses, so the model takes those from the status.
fn named_addresses_are_used(step: &Step<'_>) -> Verdict {
    for (name, service) in step.after.services.iter().filter(|(_, service)| service.is_sound()) {
        let wanted = texts(&service.spec["addresses"]);
        if !wanted.is_empty() && service.addresses.len() != wanted.len() {
            let detail = format!("{name} names {wanted:?}, and has {:?}", service.addresses);
            return violated(1, "a service has other addresses than it names", detail);
        }
    }
    Ok(())
}

fn parts_have_their_service(step: &Step<'_>) -> Verdict {
    for part in step.after.parts() {
        let meta = part.meta();
        let is_accounted_for = match meta.owner_references.first() {
            Some(owner) => {
                let service = step.after.services.get(&ServiceName::new(&meta.namespace, &owner.name));
                service.is_some_and(|service| text(&service.metadata["uid"]) == owner.uid.0)
            }
            None => {
                let mut orphaned = step.promises.orphaned.clone();
                if step.request.orphans() {
                    orphaned.extend(step.named());
                }
                let was_part =
                    |former: &ServiceName| former.namespace == meta.namespace && meta.name.starts_with(&former.name);
                orphaned.iter().any(was_part)
            }
        };
        if !is_accounted_for {
            return violated(1, "a part lacks its service", part.key().to_string());
        }
    }
    Ok(())
}
