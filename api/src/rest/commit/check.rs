//! Refuses a change to services that is known to break one, or to end the protection of an earlier change.

use std::collections::BTreeSet;
use std::sync::Arc;

use guideway_expose::Naming;
use guideway_resources::name::Name;
use guideway_resources::{Kind, Object, ObjectKey, parts};
use guideway_state::State;
use guideway_state::command::{Expectation, Fault};
use guideway_state::serving::{self, ChangeEffect, Obstacle};
use guideway_wire::change_set::ApplyResult;

use super::plan::Step;
use super::{Commit, Purpose, Role, rollout};
use crate::http::blocking::blocking;
use crate::http::status::Status;
use crate::request::caller::Caller;

/// A refusal names so many services, and counts the others.
const MAX_NAMED: usize = 6;

pub(super) const OVERRIDE: &str = "To apply it anyway, use --force, or the parameter ignoreProblems=true.";

/// The check of one commit.
#[derive(Clone)]
pub(super) struct Check {
    caller: Arc<Caller>,
    naming: Naming,
    /// The services that the commit writes or deletes.
    named: BTreeSet<ObjectKey>,
}

impl Check {
    /// `None` if the steps are not checked: they write neither a service nor a Secret, are a rollback, or the caller insists.
    pub(super) fn begin(commit: Commit<'_>, state: &State, steps: &[Step]) -> Result<Option<Check>, Status> {
        let keys = steps.iter().map(Step::key);
        let named = BTreeSet::from_iter(keys.filter(|key| key.kind == Kind::ExposedService));
        let writes_secret = steps
            .iter()
            .any(|step| matches!(step.written(), Some(Object::Secret(_))));
        if (named.is_empty() && !writes_secret)
            || commit.service.ignores_problems
            || matches!(commit.purpose, Purpose::Rollback(_))
        {
            return Ok(None);
        }
        check_nothing_is_pending(state, steps)?;
        Ok(Some(Check {
            caller: Arc::clone(commit.caller),
            naming: commit.service.naming,
            named,
        }))
    }

    /// Judges the predicted states before and after the commit. Returns the faults that it accepts.
    pub(super) async fn judge(
        self,
        (before, after): (Arc<State>, Arc<State>),
        effect: ChangeEffect,
    ) -> Result<Vec<Fault>, Status> {
        let judged = blocking(move || {
            let mut lines = self.refusals(&before, &after, &effect);
            if lines.is_empty() {
                return Ok(Vec::from_iter(
                    after.faults_since(&before).into_iter().map(|(fault, _)| fault),
                ));
            }
            if lines.len() > MAX_NAMED {
                let more = lines.split_off(MAX_NAMED).len();
                lines.push(format!("and {more} more services"));
            }
            Err(Status::collision(format!("{}\n{OVERRIDE}", lines.join("\n"))))
        });
        judged.await?
    }

    /// One line for each service.
    fn refusals(&self, before: &State, after: &State, effect: &ChangeEffect) -> Vec<String> {
        // Objects with a service's label that do not amount to one follow the rules of plain objects.
        let is_bystander = |service: &ObjectKey| !self.named.contains(service) && after.get(service).is_some();
        let (mut lines, mut stopped) = (Vec::new(), Vec::new());
        for obstacle in serving::obstacles(before, after, effect) {
            if self.named.contains(&obstacle.service) {
                lines.push(self.of_named(&obstacle));
            } else if self.named.is_empty() {
                if obstacle.field == "certificate" && is_bystander(&obstacle.service) {
                    lines.push(self.of_certificate(after, &obstacle));
                }
            } else if is_bystander(&obstacle.service) {
                stopped.push((obstacle.service, obstacle.explanation.cause));
            }
        }
        // A change of plain objects gets warnings for its other effects.
        if self.named.is_empty() {
            return lines;
        }
        for (route, frontend) in &effect.lost {
            let service = before.get(route).and_then(parts::labelled_service).filter(is_bystander);
            stopped.extend(service.map(|service| (service, format!("it would lose {frontend}"))));
        }
        // A mistake in a named service is the cause, and the rest its consequence.
        if lines.is_empty() {
            let mut seen = BTreeSet::new();
            stopped.retain(|(service, _)| seen.insert(service.clone()));
            lines.extend(
                stopped
                    .iter()
                    .map(|(service, cause)| self.of_bystander(after, service, cause)),
            );
        }
        lines
    }

    fn of_named(&self, obstacle: &Obstacle) -> String {
        let field = self.naming.of(obstacle.field);
        format!("{}: {field}: {}", obstacle.service, obstacle.explanation)
    }

    fn of_bystander(&self, state: &State, service: &ObjectKey, cause: &str) -> String {
        match self.may_see(state, service) {
            true => format!("this change would stop {service}, which it does not name: {cause}; change both together"),
            false => "this change would stop a service of another namespace; choose another port or address".to_owned(),
        }
    }

    fn of_certificate(&self, state: &State, obstacle: &Obstacle) -> String {
        match self.may_see(state, &obstacle.service) {
            true => format!(
                "the clients of {} would reject this certificate: {}",
                obstacle.service, obstacle.explanation
            ),
            false => "the clients of a service would reject this certificate; check its names and dates".to_owned(),
        }
    }

    fn may_see(&self, state: &State, service: &ObjectKey) -> bool {
        let gateway = ObjectKey {
            kind: Kind::Gateway,
            ..service.clone()
        };
        [service, &gateway]
            .into_iter()
            .any(|key| rollout::may_get(state, &self.caller, key))
    }
}

/// The check compares certificates with hostnames, which no condition shows. So a service and its Secret must not change at once.
pub(super) fn certificates_read(state: &State, steps: &[Step]) -> Expectation {
    let (mut read, mut written) = (BTreeSet::new(), Vec::new());
    for step in steps {
        match step.written() {
            Some(Object::ExposedService(service)) => {
                let names = service.spec.certificate.iter();
                read.extend(names.map(|name| Name::new(&service.metadata.namespace, name).key(Kind::Secret)));
            }
            Some(Object::Secret(_)) => written.push(step.key()),
            _ => {}
        }
    }
    for step in steps {
        read.remove(&step.key());
    }
    let with_version = |key: &ObjectKey| {
        (
            key.clone(),
            state.get(key).map_or(0, |stored| stored.meta().resource_version),
        )
    };
    Expectation {
        versions: read.iter().map(with_version).collect(),
        certificates: written.into_iter().map(|key| (key, state.revision())).collect(),
    }
}

/// A deadline does not undo a later write, so that one would leave the earlier change in force unconfirmed.
fn check_nothing_is_pending(state: &State, steps: &[Step]) -> Result<(), Status> {
    for pending in state
        .history()
        .unconfirmed()
        .pending()
        .filter(|one| one.failure.is_none())
    {
        for step in steps.iter().filter(|step| step.result != ApplyResult::Unchanged) {
            let key = step.key();
            let service = match &step.role {
                Role::Part(service) => ObjectKey {
                    kind: Kind::ExposedService,
                    name: service.metadata.name.clone(),
                    namespace: key.namespace.clone(),
                },
                _ if key.kind == Kind::ExposedService => key.clone(),
                _ => continue,
            };
            if pending.revision.position_of(&key).is_some() {
                let number = pending.revision.number;
                return Err(Status::collision(format!(
                    "{service}: its change in revision {number} awaits confirmation; first use `guideway confirm {number}` or \
                     `guideway rollback --only {number}`"
                )));
            }
        }
    }
    Ok(())
}
