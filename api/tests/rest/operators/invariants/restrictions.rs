//! Invariant 2: a client that was refused is served only after a request that says so.
//!
//! A rollback and a deadline say so for the services that they restore. Invariant 3 covers the services that a request does not name.

use serde_json::Value;

use super::{Check, Step, Verdict, violated};
use crate::rest::operators::model;
use crate::rest::operators::reach::{Client, ServiceName};
use crate::rest::operators::request::Write;
use crate::rest::operators::spec::{self, RESTRICTIONS};

pub(super) const CHECKS: &[Check] = &[restrictions_stay, successors_keep_restrictions];

fn restrictions_stay(step: &Step<'_>) -> Verdict {
    for (service, write) in step.writes() {
        let (Some(before), Some(after)) = (step.before.spec(service), step.after.spec(service)) else {
            continue;
        };
        if let Some(client) = admitted_without_a_word(before, after, write).first() {
            let rule = match write {
                Write::Whole(_) => "a file that omits a restriction removes it",
                Write::Patch(_) => "a patch removes a restriction that it does not name",
                Write::Kubectl { .. } => "kubectl apply removes a restriction that it does not name",
            };
            return violated(2, rule, format!("{service} now admits {client:?}; it was {before}"));
        }
    }
    Ok(())
}

/// A new service counts as the deleted one whose clients it gets.
fn successors_keep_restrictions(step: &Step<'_>) -> Verdict {
    for (destination, old) in &step.before.reach {
        let Some(new) = step.after.reach.get(destination) else {
            continue;
        };
        let is_replaced = step.deletions().contains(&old.service) && !step.before.services.contains_key(&new.service);
        let specs = step.before.spec(&old.service).zip(step.after.spec(&new.service));
        let (true, Some((before, after)), Some(write)) = (is_replaced, specs, write_of(step, &new.service)) else {
            continue;
        };
        let admitted = admitted_without_a_word(before, after, write);
        if let Some(client) = admitted.into_iter().find(|client| new.serves(*client)) {
            let detail = format!(
                "{destination}: {} admits {client:?}, whom {} refused",
                new.service, old.service
            );
            return violated(2, "a service replaces another without its restriction", detail);
        }
    }
    Ok(())
}

fn write_of<'a>(step: &'a Step<'_>, service: &ServiceName) -> Option<&'a Write> {
    let found = step.writes().iter().find(|(written, _)| written == service);
    found.map(|(_, write)| write)
}

/// The clients that are admitted now, and would still be refused if the restrictions that the write does not name had stayed.
fn admitted_without_a_word(before: &Value, after: &Value, write: &Write) -> Vec<Client> {
    let mut as_written = after.clone();
    for path in RESTRICTIONS.into_iter().filter(|path| !write.names(path)) {
        spec::set(&mut as_written, path, spec::get(before, path).clone());
    }
    let still_refused = &model::refused(before) & &model::refused(&as_written);
    still_refused.difference(&model::refused(after)).copied().collect()
}
