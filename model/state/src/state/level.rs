//! The cluster level: the replicated number that selects the commands, fields and `apply` behaviour in force.
//!
//! A released level is frozen. At that level `apply` produces exactly the state that the release produced, so that a node can
//! go back to that release's binary until the operator finalizes the upgrade. `model/state/tests/levels.rs` replays recorded logs to check it.
//!
//! Levels below [`level::PREVIOUS`] are only replayed. Their branches in `apply` are the decoder of stored logs, and must stay: a conditional
//! write names a `resourceVersion`, so one different status change in a replay would refuse a write that was acknowledged.

use std::sync::Arc;

use guideway_plan::node::NodeInfo;
use guideway_resources::object::Object;
use guideway_resources::settings::ForwardingMode;
use guideway_resources::{fields, level};

use super::State;
use super::batch::Batch;
use super::reconcile::Events;
use crate::command::Command;
use crate::outcome::Refusal;

impl State {
    /// An object as the current level stores it. Older binaries do not keep a setting that has its default value.
    pub fn at_level(&self, mut object: Object) -> Object {
        match &mut object {
            _ if self.level >= level::INHERITANCE => {}
            Object::ClientTrafficPolicy(policy) => Arc::make_mut(policy).spec.unset_defaults(),
            Object::BackendTrafficPolicy(policy) => {
                let spec = &mut Arc::make_mut(policy).spec;
                spec.unset_defaults();
                if self.level < level::AUTO_FORWARDING && spec.forwarding.mode == ForwardingMode::Proxy {
                    spec.forwarding.is_explicit = false;
                }
            }
            _ => {}
        }
        object
    }

    /// Checks that a command may enter the log at the current level.
    ///
    /// The leader calls this before it appends. A refusal by `apply` would come too late: an older binary stops at a
    /// log entry that it cannot decode, so one such entry would prevent a rollback.
    ///
    /// # Errors
    /// Some member's binary might not decode the command.
    pub fn check_level(&self, command: &Command) -> Result<(), Refusal> {
        match command {
            Command::Finalize { level } => self.check_finalize(*level),
            // This spares encoding the objects.
            Command::Create { .. } | Command::Replace { .. } | Command::Mirror(_) if self.level >= level::CURRENT => {
                Ok(())
            }
            Command::Authored { command, .. }
            | Command::Provisional { command, .. }
            | Command::Checked { command, .. } => self.check_level(command),
            Command::Together(commands) => self.check_levels(commands),
            _ if command.level() > self.level.max(level::OLDEST) => Err(Refusal::LevelTooLow {
                needed: command.level(),
                level: self.level,
            }),
            _ => Ok(()),
        }
    }

    /// The commands after a `Finalize` may use its level.
    fn check_levels(&self, commands: &[Command]) -> Result<(), Refusal> {
        let mut finalized: Option<State> = None;
        for (place, command) in commands.iter().enumerate() {
            let checked = finalized.as_ref().unwrap_or(self).check_level(command);
            checked.map_err(|refusal| Refusal::Together {
                place,
                refusal: Box::new(refusal),
            })?;
            if let Command::Finalize { level } = command {
                let level = self.level.max(*level);
                finalized = Some(State { level, ..self.clone() });
            }
        }
        Ok(())
    }

    /// Every member must be live on a binary that supports the level. For the lowest level that is served, a majority is enough.
    fn check_finalize(&self, level: u32) -> Result<(), Refusal> {
        if level <= self.level.max(level::PREVIOUS) {
            return Ok(());
        }
        for (_, record) in self.nodes() {
            check_supports(&record.facts, level)?;
            if !record.live {
                return Err(Refusal::NodeNotLive(record.facts.name.clone()));
            }
        }
        Ok(())
    }

    /// Raises the level; never lowers it. [`State::check_level`] has checked the members. They are not checked again, because
    /// older binaries cannot read past this entry whether it is refused or not.
    pub(super) fn finalize(&mut self, level: u32, batch: &mut Batch, events: &mut Events) {
        if level > self.level {
            if (self.level + 1..=level).contains(&level::READ_ONLY_PARTS) {
                self.release_parts_without_service(batch);
            }
            self.level = level;
            events.finalized = true;
            self.renew_built_in_roles(batch);
            self.add_later_roles(batch);
        }
    }

    /// Refuses a node whose binary cannot apply the current level. Level 6 has no such check.
    pub(super) fn check_binary(&self, facts: &NodeInfo) -> Result<(), Refusal> {
        if self.level > level::OLDEST {
            check_supports(facts, self.level)?;
        }
        Ok(())
    }
}

fn check_supports(facts: &NodeInfo, needed: u32) -> Result<(), Refusal> {
    if facts.level >= needed {
        return Ok(());
    }
    Err(Refusal::NodeTooOld {
        name: facts.name.clone(),
        version: facts.version.clone(),
        needed,
    })
}

impl Command {
    /// The cluster level that this command needs. A match without a default arm, so that a new command cannot be forgotten.
    fn level(&self) -> u32 {
        match self {
            // A cluster that is too old to be served only keeps track of its members.
            Command::InitCluster { .. }
            | Command::NodeUp { .. }
            | Command::NodeDown { .. }
            | Command::RemoveNode { .. } => level::OLDEST,
            Command::Finalize { level } => *level,
            Command::Authored { command, .. }
            | Command::Provisional { command, .. }
            | Command::Checked { command, .. } => command.level(),
            Command::Together(commands) => commands.iter().map(Command::level).fold(level::PREVIOUS, u32::max),
            Command::Mirror(mirror) => mirror.put.iter().map(mirrored_level).fold(level::PREVIOUS, u32::max),
            Command::Create { object, .. } | Command::Replace { object, .. } => {
                fields::level_of(object).max(level::PREVIOUS)
            }
            Command::Delete { key, .. } => key.kind.level().max(level::PREVIOUS),
            Command::Expect(_) => level::EXPECTED_VERSIONS,
            Command::JoinNode { .. }
            | Command::StoreServices(_)
            | Command::CreateJoinToken { .. }
            | Command::RevokeJoinToken { .. }
            | Command::Admit { .. }
            | Command::SetNodeKeys { .. }
            | Command::SetClusterKeys(_)
            | Command::SetSealingKey { .. }
            | Command::ReportBinds { .. }
            | Command::ReportFindings { .. }
            | Command::Prepared { .. }
            | Command::PassOver { .. }
            | Command::Lead { .. }
            | Command::Pins(_)
            | Command::Expire { .. }
            | Command::ReportDrain { .. }
            | Command::ReportRebalance { .. }
            | Command::ReportAcme(_)
            | Command::SetResolved { .. }
            | Command::ReportHealth { .. }
            | Command::ResealRevision { .. }
            | Command::ResealLastGood { .. }
            | Command::ReportNames { .. }
            | Command::ReportNonlocal { .. }
            | Command::ReportAddresses { .. }
            | Command::PlaceAddresses { .. }
            | Command::Confirm { .. }
            | Command::RollBack { .. }
            | Command::ReleaseLeases { .. }
            | Command::Switchover { .. }
            | Command::ReportMoves { .. }
            | Command::SetTimeBack { .. }
            | Command::ReleaseOrphanedLeases { .. }
            | Command::ExpireSwitchover { .. } => level::PREVIOUS,
        }
    }
}

/// Kubernetes has accepted the object already, so it is held back only if older binaries would lose a part of it. They store a listener
/// of any protocol, and report that they do not support it.
fn mirrored_level(object: &Object) -> u32 {
    match object {
        Object::Gateway(_) | Object::ListenerSet(_) => object.kind().level(),
        _ => fields::level_of(object),
    }
}
