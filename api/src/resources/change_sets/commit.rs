//! Commits several writes as one command, for a ChangeSet or a Rollback.

use std::sync::Arc;

use guideway_resources::Object;
use guideway_state::history::Safeguards;
use guideway_state::serving::ChangeEffect;
use guideway_state::{Command, Outcome, Refusal, State};

use crate::context::Server;
use crate::http::errors::{not_committed, object_of, refused};
use crate::http::query::Freshness;
use crate::http::status::Status;
use crate::request::caller::Caller;
use crate::request::target::Target;
use crate::rest::dry_run::DryRun;
use crate::rest::write::{Planned, authored};
use crate::rest::{losses, shares};

/// How to commit.
#[derive(Clone, Copy)]
pub(in crate::resources) struct Commit<'a> {
    pub(in crate::resources) caller: &'a Arc<Caller>,
    pub(in crate::resources) dry_run: bool,
    /// Whether a dry run estimates its impact, for which every node compiles a plan.
    pub(in crate::resources) estimates_impact: bool,
    pub(in crate::resources) purpose: Purpose,
}

#[derive(Clone, Copy)]
pub(in crate::resources) enum Purpose {
    Change {
        confirm_within_ms: Option<u64>,
    },
    /// With the revision that it restores, unless later changes stay.
    Rollback(Option<u64>),
}

/// The result of a commit.
#[derive(Default)]
pub(in crate::resources) struct Written {
    /// In request order.
    pub(super) objects: Vec<Object>,
    pub(in crate::resources) warnings: Vec<String>,
    pub(super) effect: ChangeEffect,
    /// `None` if nothing entered the log.
    pub(super) index: Option<u64>,
}

impl Commit<'_> {
    /// Commits the commands atomically and audits each, or dry-runs them. `items` has each command's name for error
    /// messages, and its target.
    pub(in crate::resources) async fn submit(
        self,
        server: &Server,
        state: &State,
        items: &[(&str, &Target)],
        commands: Vec<Command>,
    ) -> Result<Written, Status> {
        let (caller, planned) = (
            self.caller,
            Vec::from_iter(commands.iter().map(|command| Planned::of(command, state))),
        );
        shares::check_rebalances(server, state, caller, &commands)?;
        if let Purpose::Change {
            confirm_within_ms: Some(_),
        } = self.purpose
        {
            shares::check_pending_revisions(server, state, caller, items.iter().map(|(_, target)| *target))?;
        }
        let command = Command::Together(commands);
        if self.dry_run {
            return self.simulate(server, items, command).await;
        }
        let _turn = server.queue_write(caller, &command).await;
        let prediction = losses::predict(server, caller, &command).await?;
        let command = self.authored(command, &prediction.effect);
        let mut slot = server.admit_audited(caller).await?;
        let lines = || planned.iter().zip(items.iter().map(|(_, target)| *target));
        slot.begin(caller, lines().map(|(planned, target)| planned.pending_record(target)));
        let result = match server.cluster.propose(command).await {
            Ok(committed) => objects_of(committed.outcome, items).map(|objects| (objects, committed.index)),
            Err(failure) => Err(not_committed(&failure)),
        };
        match &result {
            Ok((objects, index)) => {
                let lines = lines().zip(objects);
                slot.write_all(lines.map(|((planned, target), object)| planned.done(server, target, object, *index)));
                caller.set_audited();
            }
            // The caller may retry a conflict, so do not audit it as a failure here.
            Err(status) if status.is_conflict() || status.is_already_exists() => slot.cancel(),
            Err(status) => {
                slot.write_all(lines().map(|(planned, target)| planned.failed(target, status)));
                caller.set_audited();
            }
        }
        let (objects, index) = result?;
        Ok(Written {
            objects,
            warnings: prediction.warnings,
            effect: prediction.effect,
            index: Some(index),
        })
    }

    async fn simulate(
        self,
        server: &Server,
        items: &[(&str, &Target)],
        mut command: Command,
    ) -> Result<Written, Status> {
        self.caller.set_audited();
        let state = server.state(Freshness::Linearizable).await?;
        if let Purpose::Change {
            confirm_within_ms: Some(_),
        } = self.purpose
        {
            command = self.authored(command, &ChangeEffect::default());
        }
        state.check_level(&command).map_err(refused)?;
        let mut simulation = DryRun::begin(state, server.cluster.time());
        let (objects, effect) = (objects_of(simulation.outcome(command), items)?, simulation.effect());
        let warnings = match self.estimates_impact {
            true => simulation.warnings(server, self.caller).await?,
            false => Vec::new(),
        };
        Ok(Written {
            objects,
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

/// The objects in an outcome; a refusal names the item that was refused.
fn objects_of(outcome: Outcome, items: &[(&str, &Target)]) -> Result<Vec<Object>, Status> {
    match outcome {
        Outcome::Together(outcomes) => outcomes.into_iter().map(object_of).collect(),
        Outcome::Refused(Refusal::Together { place: index, refusal }) => {
            let path = items.get(index).map_or("spec.objects", |(path, _)| *path);
            Err(refused(*refusal).within(path))
        }
        other => object_of(other).map(|object| vec![object]),
    }
}
