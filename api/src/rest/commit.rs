//! Commits every write to stored objects: that of one request, a ChangeSet or a Rollback, with the parts of its services.

mod audit;
mod check;
mod order;
mod plan;
mod reversible;
pub(crate) mod rollout;
pub(crate) mod status;
mod wildcards;

use std::sync::Arc;

use guideway_resources::{Kind, Object, ObjectKey, level};
use guideway_state::command::{Expectation, Fault};
use guideway_state::history::{Author, Safeguards};
use guideway_state::serving::ChangeEffect;
use guideway_state::{Command, Outcome, Refusal, State};
use guideway_wire::change_set::ApplyResult;
use serde_json::{Value, json};

use self::audit::Planned;
use self::check::Check;
use self::plan::Step;
use crate::context::Server;
use crate::http::blocking::blocking;
use crate::http::errors::{not_committed, object_of, refused};
use crate::http::query::{Freshness, ServiceOptions};
use crate::http::status::Status;
use crate::request::caller::Caller;
use crate::request::target::Target;
use crate::rest::dry_run::DryRun;
use crate::rest::{losses, shares};

pub(crate) use self::plan::{Role, key_of};

/// Maximum objects that one change applies, and maximum that it deletes. The parts of a service count in its place. Every node applies
/// them while other writes wait.
pub(crate) const MAX_OBJECTS: usize = 15_000;

/// How to commit.
#[derive(Clone, Copy)]
pub(crate) struct Commit<'a> {
    pub(crate) caller: &'a Arc<Caller>,
    pub(crate) dry_run: bool,
    pub(crate) purpose: Purpose,
    pub(crate) service: ServiceOptions,
    /// The versions of the objects that the request names and leaves as they are. The commit depends on them too.
    pub(crate) unchanged: &'a [(ObjectKey, u64)],
}

#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Change {
        confirm_within_ms: Option<u64>,
    },
    /// With the revision that it restores, unless later changes stay.
    Rollback(Option<u64>),
}

/// The result of a commit.
#[derive(Default)]
pub(crate) struct Written {
    /// The requested writes in their order, among those that follow from them.
    pub(crate) done: Vec<Done>,
    pub(crate) warnings: Vec<String>,
    pub(crate) effect: ChangeEffect,
    /// `None` if nothing entered the log.
    pub(crate) index: Option<u64>,
}

/// The result for one object.
pub(crate) struct Done {
    pub(crate) role: Role,
    pub(crate) result: ApplyResult,
    /// After the commit, or before it if it was deleted.
    pub(crate) object: Object,
}

impl Done {
    /// The JSON of an object that is not a Secret. The permission to delete is not one to read, so a deleted one has only its type
    /// and name.
    pub(crate) fn encode(&self, version: &str) -> Value {
        match self.result {
            ApplyResult::Deleted => self.reference(version),
            _ => self.object.encode(version),
        }
    }

    /// The JSON of the object's type and name.
    pub(crate) fn reference(&self, version: &str) -> Value {
        let (info, meta) = (self.object.kind().info(), self.object.meta());
        let metadata = json!({"name": meta.name, "namespace": meta.namespace, "uid": meta.uid.0});
        json!({"apiVersion": info.api_version_as(version), "kind": info.name, "metadata": metadata})
    }
}

impl Commit<'_> {
    /// Commits the commands atomically with the writes that follow from them, and audits each; or dry-runs them. `items` has each
    /// command's name for messages, which may be empty, and its target.
    pub(crate) async fn submit(
        self,
        server: &Server,
        state: &Arc<State>,
        items: &[(&str, &Target)],
        commands: Vec<Command>,
    ) -> Result<Written, Status> {
        shares::check_rebalances(server, state, self.caller, &commands)?;
        if self.awaits_confirmation() {
            shares::check_pending_revisions(server, state, self.caller, items.iter().map(|(_, target)| *target))?;
        }
        let requested = items.iter().zip(commands).map(|((label, target), command)| {
            Step::requested(state, (*label).to_owned(), Target::clone(target), command)
        });
        let (requested, planned_on) = (Vec::from_iter(requested), Arc::clone(state));
        let (is_rollback, options) = (matches!(self.purpose, Purpose::Rollback(_)), self.service);
        // Ordering the writes of a rollback applies them to a copy of the state, as a dry run does.
        let turn = match is_rollback {
            true => Some(server.lock_dry_run(self.caller).await),
            false => None,
        };
        let plan = blocking(move || plan::complete(&planned_on, requested, is_rollback, options));
        let (steps, mut warnings) = plan.await??;
        drop(turn);
        // Only a write to a service is sure to be planned on the current state. Another must be committed to check its preconditions.
        let is_unchanged = |step: &Step| step.result == ApplyResult::Unchanged;
        let has_service = steps.iter().any(|step| step.key().kind == Kind::ExposedService);
        let mut written = if has_service && steps.iter().all(is_unchanged) {
            Written {
                done: results(state, &steps, Vec::new()),
                ..Written::default()
            }
        } else if self.dry_run {
            self.simulate(server, state, &steps).await?
        } else {
            self.propose(server, state, &steps).await?
        };
        if self.dry_run {
            self.caller.set_audited();
        }
        written.warnings.append(&mut warnings);
        Ok(written)
    }

    fn awaits_confirmation(self) -> bool {
        matches!(self.purpose, Purpose::Change { confirm_within_ms } if confirm_within_ms.is_some())
    }

    async fn propose(self, server: &Server, state: &State, steps: &[Step]) -> Result<Written, Status> {
        let caller = self.caller;
        let check = Check::begin(self, state, steps)?;
        // The line of a service stands for its parts.
        let is_audited = |step: &Step| {
            !matches!(step.role, Role::Part(_)) && (step.result != ApplyResult::Unchanged || steps.len() == 1)
        };
        let audited = steps.iter().enumerate().filter(|(_, step)| is_audited(step));
        let lines =
            Vec::from_iter(audited.map(|(place, step)| (Planned::of(&step.command, state), &step.target, place)));
        let mut expectation = check
            .as_ref()
            .map(|_| check::certificates_read(state, steps))
            .unwrap_or_default();
        expectation.versions.extend_from_slice(self.unchanged);
        let command = match expectation == Expectation::default() || state.level() < level::EXPECTED_VERSIONS {
            true => together(steps),
            false => Command::Together(commands(steps).chain([Command::Expect(expectation)]).collect()),
        };
        let _turn = server.queue_write(caller, &command).await;
        let prediction = losses::predict(server, caller, &command).await?;
        let mut command = self.authored(command, &prediction.effect);
        let mut expected = Vec::new();
        if let Some(states) = prediction.states {
            expected = self.judge(steps, check.as_ref(), states, &prediction.effect).await?;
        }
        if check.is_some() {
            command = Command::Checked {
                expected,
                command: Box::new(command),
            };
        }
        let mut slot = server.admit_audited(caller).await?;
        slot.begin(
            caller,
            lines.iter().map(|(planned, target, _)| planned.pending_record(target)),
        );
        let result = match server.cluster.propose(command).await {
            Ok(committed) => objects_of(committed.outcome, steps).map(|objects| (objects, committed.index)),
            Err(failure) => Err(not_committed(&failure)),
        };
        let result = result.map(|(objects, index)| (results(state, steps, objects), index));
        match &result {
            Ok((done, index)) => {
                let records = lines
                    .iter()
                    .map(|(planned, target, place)| planned.done(server, target, &done[*place].object, *index));
                slot.write_all(records);
                caller.set_audited();
            }
            // The caller may retry a conflict, so do not audit it as a failure here.
            Err(status) if status.is_conflict() || (status.is_already_exists() && !is_one_object(steps)) => {
                slot.cancel()
            }
            Err(status) => {
                slot.write_all(lines.iter().map(|(planned, target, _)| planned.failed(target, status)));
                caller.set_audited();
            }
        }
        let (done, index) = result?;
        Ok(Written {
            done,
            warnings: prediction.warnings,
            effect: prediction.effect,
            index: Some(index),
        })
    }

    async fn simulate(self, server: &Server, planned_on: &State, steps: &[Step]) -> Result<Written, Status> {
        self.caller.set_audited();
        let check = Check::begin(self, planned_on, steps)?;
        let state = server.state(Freshness::Linearizable).await?;
        let mut command = together(steps);
        if self.awaits_confirmation() {
            command = self.authored(command, &ChangeEffect::default());
        }
        state.check_level(&command).map_err(refused)?;
        let mut simulation = DryRun::begin(state, server.cluster.time());
        let objects = objects_of(simulation.outcome(command), steps)?;
        let effect = simulation.effect();
        self.judge(steps, check.as_ref(), simulation.states(), &effect).await?;
        let warnings = simulation.warnings(server, self.caller).await?;
        Ok(Written {
            done: results(planned_on, steps, objects),
            effect,
            warnings,
            index: None,
        })
    }

    /// Refuses a change by the predicted states before and after it. Returns the faults that its check accepts.
    async fn judge(
        self,
        steps: &[Step],
        check: Option<&Check>,
        (before, after): (Arc<State>, Arc<State>),
        effect: &ChangeEffect,
    ) -> Result<Vec<Fault>, Status> {
        wildcards::check(&before, &after, steps)?;
        if !self.service.ignores_problems && !matches!(self.purpose, Purpose::Rollback(_)) {
            reversible::check(&before, &after).await?;
        }
        match check {
            Some(check) => check.clone().judge((before, after), effect.clone()).await,
            None => Ok(Vec::new()),
        }
    }

    /// A write with its author, so that it is recorded as a revision.
    fn authored(self, command: Command, effect: &ChangeEffect) -> Command {
        let author = Author {
            user: self.caller.user.name.clone(),
            impersonator: self.caller.impersonator.clone(),
        };
        let command = Box::new(command);
        let rollback_to = match self.purpose {
            Purpose::Change { confirm_within_ms } if confirm_within_ms.is_some() || !effect.removed.is_empty() => {
                let safeguards = Safeguards {
                    confirm_within_ms,
                    removed: effect.removed.clone(),
                };
                return Command::Provisional {
                    author,
                    safeguards,
                    command,
                };
            }
            Purpose::Change { .. } => None,
            Purpose::Rollback(to) => to,
        };
        Command::Authored {
            author,
            rollback_to,
            command,
        }
    }
}

/// Whether the request names one object, which is all that is written.
fn is_one_object(steps: &[Step]) -> bool {
    matches!(steps, [only] if only.label.is_empty())
}

fn proposed(steps: &[Step]) -> impl Iterator<Item = &Step> {
    steps.iter().filter(|step| step.is_proposed)
}

fn together(steps: &[Step]) -> Command {
    if is_one_object(steps) {
        return steps[0].command.clone();
    }
    Command::Together(commands(steps).collect())
}

fn commands(steps: &[Step]) -> impl Iterator<Item = Command> {
    proposed(steps).map(|step| step.command.clone())
}

/// The result of each step. `objects` has those of the proposed steps, or none if nothing was proposed.
fn results(before: &State, steps: &[Step], objects: Vec<Object>) -> Vec<Done> {
    let mut objects = objects.into_iter();
    let done = |step: &Step| {
        let committed = if step.is_proposed { objects.next() } else { None };
        Some(Done {
            role: step.role.clone(),
            result: step.result,
            object: committed.or_else(|| step.object(before).cloned())?,
        })
    };
    steps.iter().filter_map(done).collect()
}

/// The objects in an outcome; a refusal names the item that was refused.
fn objects_of(outcome: Outcome, steps: &[Step]) -> Result<Vec<Object>, Status> {
    match outcome {
        Outcome::Together(outcomes) => {
            let of_steps = outcomes.into_iter().take(proposed(steps).count());
            of_steps.map(object_of).collect()
        }
        Outcome::Refused(Refusal::Together { place, refusal }) => Err(match proposed(steps).nth(place) {
            Some(step) => refused(in_terms_of_service(as_conflict(*refusal, step), &step.role)).within(&step.label),
            None => refused(*refusal),
        }),
        other => object_of(other).map(|object| vec![object]),
    }
}

/// An object that was there when the change was planned has been deleted since, so the caller plans again.
fn as_conflict(refusal: Refusal, step: &Step) -> Refusal {
    match refusal {
        Refusal::NotFound(key) if key == step.key() => Refusal::Conflict {
            key,
            expected: None,
            actual: 0,
        },
        other => other,
    }
}

/// The refusal of a part as one of its service.
fn in_terms_of_service(refusal: Refusal, role: &Role) -> Refusal {
    let Role::Part(service) = role else {
        return refusal;
    };
    let of_service = |part: ObjectKey| ObjectKey {
        kind: Kind::ExposedService,
        name: service.metadata.name.clone(),
        ..part
    };
    match refusal {
        Refusal::Invalid { key, causes } => {
            let translate = |cause| guideway_expose::cause_in_service(&service.spec, key.kind, cause);
            Refusal::Invalid {
                causes: causes.into_iter().map(translate).collect(),
                key: of_service(key),
            }
        }
        Refusal::Forbidden { key, message } => Refusal::Forbidden {
            message: guideway_expose::warning_in_service(&service.spec, key.kind, &message),
            key: of_service(key),
        },
        other => other,
    }
}
