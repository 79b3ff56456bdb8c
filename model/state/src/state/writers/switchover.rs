//! The steps of a switchover.

use guideway_resources::level;
use guideway_resources::meta::{Timestamp, after};
use guideway_resources::object::ObjectKey;
use guideway_resources::resource::{SwitchoverPhase, SwitchoverStatus};
use guideway_resources::validation::{Cause, CauseReason};

use crate::command::SwitchoverStep;
use crate::outcome::Refusal;
use crate::state::State;
use crate::state::batch::Batch;

/// A switchover ends this long after its last step. That outlasts an election. From level 10 on the leader measures the time, because
/// a step of the wall clocks must not end a switchover whose command still runs.
const SWITCHOVER_TIMEOUT_MS: u64 = 6_000;

impl State {
    /// How long a switchover lasts without a step.
    pub const SWITCHOVER_TIMEOUT: std::time::Duration = std::time::Duration::from_millis(SWITCHOVER_TIMEOUT_MS);

    pub(in crate::state) fn switch_over(
        &mut self,
        batch: &mut Batch,
        key: &ObjectKey,
        name: String,
        step: SwitchoverStep,
    ) -> Result<(), Refusal> {
        if let (SwitchoverStep::Start { to: Some(to) }, Some(backend)) = (step, self.backend(key))
            && self
                .endpoints_of_backend(backend)
                .iter()
                .all(|(address, _)| *address != to)
        {
            let cause = Cause {
                field: "spec.to".to_owned(),
                reason: CauseReason::FieldValueInvalid,
                message: format!("Invalid value: \"{to}\": must be the address and port of an endpoint of {key}"),
            };
            let (key, causes) = (key.clone(), vec![cause]);
            return Err(Refusal::Invalid { key, causes });
        }
        let now = Timestamp::from(self.time);
        let mut expires = Timestamp::from(after(self.time, SWITCHOVER_TIMEOUT_MS));
        let is_timed_by_leader = self.level >= level::WRITER_GROUPS;
        let mut others = self.writer_group(key).into_iter().filter(|other| other != key);
        let is_group_busy = others.any(|other| self.writer(&other).is_some_and(|writer| writer.switchover.is_some()));
        self.update_writer(batch, key, |writer| {
            match &writer.switchover {
                // The leader takes each new value for a sign of life, also while the state's time stands still.
                Some(last) if is_timed_by_leader => {
                    expires.unix_seconds = expires.unix_seconds.max(last.expires.unix_seconds.saturating_add(1));
                }
                Some(last) if last.expires <= now => writer.switchover = None,
                Some(_) | None => {}
            }
            let is_own = writer.switchover.as_ref().map(|switchover| switchover.name == name);
            match (step, is_own) {
                (SwitchoverStep::Start { to }, None | Some(true)) if !is_group_busy => {
                    writer.switchover = Some(SwitchoverStatus {
                        name,
                        phase: SwitchoverPhase::Holding,
                        to,
                        expires,
                    });
                }
                (SwitchoverStep::Start { .. }, _) => {
                    return Err("another switchover is in progress; wait until it has ended");
                }
                (SwitchoverStep::Fence | SwitchoverStep::Finish, Some(true)) => {
                    let phase = match step {
                        SwitchoverStep::Finish => SwitchoverPhase::Selecting,
                        _ => SwitchoverPhase::Fenced,
                    };
                    if let Some(switchover) = &mut writer.switchover {
                        (switchover.phase, switchover.expires) = (switchover.phase.max(phase), expires);
                    }
                }
                (SwitchoverStep::Fence | SwitchoverStep::Finish, None | Some(false)) => {
                    return Err("this switchover has ended, and no longer holds connections");
                }
                (SwitchoverStep::Cancel, Some(true)) => writer.switchover = None,
                (SwitchoverStep::Cancel, None | Some(false)) => {}
            }
            Ok(())
        })
    }

    pub(in crate::state) fn expire_switchover(
        &mut self,
        batch: &mut Batch,
        key: &ObjectKey,
        seen: &SwitchoverStatus,
    ) -> Result<(), Refusal> {
        self.update_writer(batch, key, |writer| {
            writer.switchover.take_if(|switchover| switchover == seen);
            Ok(())
        })
    }
}
