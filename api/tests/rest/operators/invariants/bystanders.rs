//! Invariant 3: a request changes nothing for the clients of a service that it does not name, least of all one of another namespace.

use super::{Check, Step, Verdict, violated};
use crate::rest::operators::model::{Claim, Specificity};
use crate::rest::operators::reach::{Destination, Outcome, ServiceName, Target};
use crate::rest::operators::request::{Intent, User};
use crate::rest::operators::spec::{self, RESTRICTIONS, texts};

pub(super) const CHECKS: &[Check] = &[specs_stay, clients_keep_their_service, roles_limit_changes];

fn specs_stay(step: &Step<'_>) -> Verdict {
    let named = step.named();
    for service in changed_services(step) {
        if !named.contains(service) {
            return violated(
                3,
                "a service changes that the request does not name",
                service.to_string(),
            );
        }
    }
    Ok(())
}

fn changed_services<'a>(step: &Step<'a>) -> impl Iterator<Item = &'a ServiceName> {
    let (before, after) = (step.before, step.after);
    let all = before.services.keys().chain(after.services.keys());
    all.filter(|service| before.spec(service) != after.spec(service))
}

fn clients_keep_their_service(step: &Step<'_>) -> Verdict {
    let mut named = step.named();
    // The parts of an orphaned service keep serving.
    if step.request.orphans() {
        named.clear();
    }
    for (destination, old) in &step.before.reach {
        let new = step.after.reach.get(destination);
        if new == Some(old) || old.target == Target::Nothing || named.contains(&old.service) {
            continue;
        }
        if let Intent::SetCertificate(secret) = &step.request.intent
            && step
                .users_of_secret(&secret.namespace, &secret.name)
                .contains(&old.service)
        {
            check_certificate(step, destination, old, new)?;
        } else if let Some(taker) = more_specific_site(step, destination, old) {
            check_permission(step, destination, old, &taker.outcome.service)?;
        } else if !new.is_some_and(|new| is_orphan_taking_over(step, old, new)) {
            let detail = format!("{destination}\n  before: {old:?}\n  after:  {new:?}");
            let rule = match (&step.request.intent, step.request.ignores_problems()) {
                (Intent::Rollback | Intent::Deadline(_), _) => {
                    "a rollback changes what the clients of another service get"
                }
                (_, true) => "a forced request changes what the clients of another service get",
                (_, false) => "a request changes what the clients of another service get",
            };
            return violated(3, rule, detail);
        }
    }
    Ok(())
}

/// A site may get another certificate, as long as the clients of its own names accept it.
fn check_certificate(step: &Step<'_>, destination: &Destination, old: &Outcome, new: Option<&Outcome>) -> Verdict {
    let claim = step.before.claim(&old.service, destination);
    let is_own_name = claim.is_some_and(|claim| claim.specificity > Specificity::DefaultSite);
    let is_trusted = |outcome: &Outcome| outcome.is_trusted_for(destination.name);
    if is_own_name && step.before.is_sound(&old.service) && is_trusted(old) && !new.is_some_and(is_trusted) {
        let detail = format!("{destination} of {}", old.service);
        return violated(3, "a new certificate fails the clients of a site", detail);
    }
    Ok(())
}

/// A site that rightly gets the name: one that the request writes, or that has waited for its turn.
fn more_specific_site<'a>(step: &Step<'a>, destination: &Destination, old: &Outcome) -> Option<&'a Claim> {
    // The model does not know the hostnames of an orphan.
    let held = step.before.claim(&old.service, destination);
    let held = held.map_or(Specificity::DefaultSite, |claim| claim.specificity);
    if held == Specificity::WholePort {
        return None;
    }
    let named = step.named();
    let candidates = step.after.claims_to(destination).iter().filter(|claim| {
        let service = &claim.outcome.service;
        claim.specificity > held && (named.contains(service) || !step.before.is_sound(service))
    });
    let serving = step.after.reach.get(destination).map(|new| &new.service);
    candidates.max_by_key(|claim| (Some(&claim.outcome.service) == serving, claim.specificity))
}

fn is_orphan_taking_over(step: &Step<'_>, old: &Outcome, new: &Outcome) -> bool {
    new.service != old.service
        && step.promises.orphaned.contains(&new.service)
        && step.after.spec(&new.service).is_none()
}

/// Only an administrator may give a name from under a wildcard to another namespace.
fn check_permission(step: &Step<'_>, destination: &Destination, old: &Outcome, taker: &ServiceName) -> Verdict {
    let held = step.before.claim(&old.service, destination);
    let is_wildcard = held.is_some_and(|claim| matches!(claim.specificity, Specificity::Wildcard(_)));
    let is_taken = step
        .after
        .reach
        .get(destination)
        .is_none_or(|new| new.service == *taker);
    if !is_wildcard || !is_taken || taker.namespace == old.service.namespace {
        return Ok(());
    }
    let hostnames = texts(&step.after.services[taker].spec["hostnames"]);
    let is_granted = |name: &&str| {
        step.promises
            .granted
            .contains(&(taker.namespace.clone(), (*name).to_owned()))
    };
    let detail = format!("{destination}: {taker} takes it from {}", old.service);
    match step.named().contains(taker) {
        _ if hostnames.iter().any(is_granted) => Ok(()),
        true if step.request.user == User::Admin => Ok(()),
        true => violated(3, "a team takes a name from another's wildcard", detail),
        false if step.checks_addresses => violated(4, "a team gains a name later that it may not take", detail),
        false => Ok(()),
    }
}

fn roles_limit_changes(step: &Step<'_>) -> Verdict {
    for service in changed_services(step) {
        let specs = step.before.spec(service).zip(step.after.spec(service));
        let is_allowed = match step.request.user {
            User::Admin => true,
            User::Editor(namespace) => service.namespace == namespace,
            User::WebOwner => *service == ServiceName::new("shop", "web") && specs.is_some(),
            User::Maintainer => specs.is_some_and(|(before, after)| {
                let (before, after) = (spec::in_force(before), spec::in_force(after));
                RESTRICTIONS.into_iter().all(|path| before.get(path) == after.get(path))
            }),
        };
        if !is_allowed {
            return violated(3, "a user changes more than their role allows", service.to_string());
        }
    }
    Ok(())
}
