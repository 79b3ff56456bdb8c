//! Commits several writes as one command: those of a ChangeSet or a Rollback, or a service with its parts.

mod check;
mod plan;
pub(crate) mod rollout;
pub(crate) mod status;
mod wildcards;

use std::sync::Arc;

use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::history::Safeguards;
use guideway_state::serving::ChangeEffect;
use guideway_state::{Command, Outcome, Refusal, State};
use guideway_wire::change_set::ApplyResult;
use serde_json::{Value, json};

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
use crate::rest::write::{Planned, authored};
use crate::rest::{losses, shares};

pub(crate) use self::plan::Role;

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
        if self.result != ApplyResult::Deleted {
            return self.object.encode(version);
        }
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
        let plan = blocking(move || plan::complete(&planned_on, requested, is_rollback, options));
        let (steps, mut warnings) = plan.await??;
        let mut written = if steps.iter().all(|step| step.result == ApplyResult::Unchanged) {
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
        let audited = steps
            .iter()
            .enumerate()
            .filter(|(_, step)| !matches!(step.role, Role::Part(_)) && step.result != ApplyResult::Unchanged);
        let lines =
            Vec::from_iter(audited.map(|(place, step)| (Planned::of(&step.command, state), &step.target, place)));
        let command = together(steps);
        let _turn = server.queue_write(caller, &command).await;
        let prediction = losses::predict(server, caller, &command).await?;
        if let Some((before, after)) = &prediction.states {
            wildcards::check(before, after, steps)?;
        }
        let mut command = self.authored(command, &prediction.effect);
        if let Some(check) = check {
            let expected = match prediction.states {
                Some(states) => check.judge(states, prediction.effect.clone()).await?,
                None => Vec::new(),
            };
            command = check::guarded(expected, command);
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
            Err(status) if status.is_conflict() || status.is_already_exists() => slot.cancel(),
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
        let (before, after) = simulation.states();
        wildcards::check(&before, &after, steps)?;
        let effect = simulation.effect();
        if let Some(check) = check {
            check.judge(simulation.states(), effect.clone()).await?;
        }
        let warnings = simulation.warnings(server, self.caller).await?;
        Ok(Written {
            done: results(planned_on, steps, objects),
            effect,
            warnings,
            index: None,
        })
    }

    fn authored(self, command: Command, effect: &ChangeEffect) -> Command {
        match self.purpose {
            Purpose::Rollback(to) => authored(self.caller, command, to, Safeguards::default()),
            Purpose::Change { confirm_within_ms } => {
                let removed = effect.removed.clone();
                authored(
                    self.caller,
                    command,
                    None,
                    Safeguards {
                        confirm_within_ms,
                        removed,
                    },
                )
            }
        }
    }
}

fn proposed(steps: &[Step]) -> impl Iterator<Item = &Step> {
    steps.iter().filter(|step| step.is_proposed)
}

fn together(steps: &[Step]) -> Command {
    Command::Together(proposed(steps).map(|step| step.command.clone()).collect())
}

/// The result of each step. `objects` has those of the proposed steps, or none if nothing was proposed.
fn results(before: &State, steps: &[Step], objects: Vec<Object>) -> Vec<Done> {
    let mut objects = objects.into_iter();
    let done = |step: &Step| {
        let committed = if step.is_proposed { objects.next() } else { None };
        Done {
            role: step.role.clone(),
            result: step.result,
            object: committed.unwrap_or_else(|| step.object(before)),
        }
    };
    steps.iter().map(done).collect()
}

/// The objects in an outcome; a refusal names the item that was refused.
fn objects_of(outcome: Outcome, steps: &[Step]) -> Result<Vec<Object>, Status> {
    match outcome {
        Outcome::Together(outcomes) => outcomes.into_iter().map(object_of).collect(),
        Outcome::Refused(Refusal::Together { place, refusal }) => Err(match proposed(steps).nth(place) {
            Some(step) => refused(in_terms_of_service(*refusal, &step.role)).within(&step.label),
            None => refused(*refusal),
        }),
        other => object_of(other).map(|object| vec![object]),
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
