//! Follows a change after it is written: waits until the nodes serve it, and undoes it if they do not.

use std::time::Duration;

use clap::{ArgGroup, Args};
use guideway_client::addresses::GROUP;
use guideway_client::{self as client, Client, RequestError};
use guideway_wire::change_set::ChangeSetStatus;
use guideway_wire::revision::{RollbackSpec, RollbackStatus};
use guideway_wire::rollout::{RolloutPhase, RolloutSpec, RolloutStatus};

use super::wait::{self, Progress, WaitError};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("waiting").multiple(true).conflicts_with("dry_run")))]
pub(super) struct RolloutArgs {
    /// Wait until every live node serves this change, and fail if it stopped anything that it does not remove
    #[arg(long, group = "waiting")]
    wait: bool,
    /// Like --wait, and undo the change if it fails or times out
    #[arg(long, group = "waiting")]
    rollback_on_failure: bool,
    /// How long to wait
    #[arg(long, value_name = "DURATION", default_value = "1m", requires = "waiting", value_parser = wait::positive_duration)]
    timeout: Duration,
    /// Have the cluster undo the change unless `guideway confirm` follows within this time, from 1s to 24h
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| wait::positive_duration(text).map(|_| text.to_owned()))]
    pub(super) confirm_within: Option<String>,
}

/// Why a change that was written is not served.
#[derive(Debug, thiserror::Error)]
pub(super) enum RolloutError {
    #[error("{cause}\nThis command made no revision, so there is nothing to undo.")]
    Unchanged { cause: String },
    #[error("{cause}\nThe change stays in force. To undo it, run `guideway rollback --only {revision}`.")]
    Kept { cause: String, revision: u64 },
    #[error("{cause}\nRevision {revision} was rolled back.")]
    RolledBack { cause: String, revision: u64 },
    #[error("{cause}\nThe rollback failed too: {}\nRun `guideway rollback --only {revision}`.", source.message())]
    RollbackFailed {
        cause: String,
        revision: u64,
        source: Box<RequestError>,
    },
}

/// Acts on the status of a ChangeSet as the flags ask.
pub(super) async fn follow(client: &Client, args: &RolloutArgs, status: &ChangeSetStatus) -> Result<(), RolloutError> {
    let revision = status.revision;
    if let (Some(revision), Some(deadline)) = (revision, status.confirm_by) {
        wait::report(&format!(
            "Revision {revision} is rolled back at {deadline} unless you run `guideway confirm {revision}`."
        ));
    }
    if !(args.wait || args.rollback_on_failure) {
        return Ok(());
    }
    let verdict = match &status.rollout {
        _ if !status.unintended_losses.is_empty() => Ok(Err(status.unintended_losses.join("\n"))),
        Some(spec) => wait::until(Some(args.timeout), || review(client, spec)).await,
        None => Ok(Ok(())),
    };
    let Err(cause) = verdict.unwrap_or_else(|error| Err(error.to_string())) else {
        wait::report("Every live node serves this change.");
        return Ok(());
    };
    Err(match revision {
        None => RolloutError::Unchanged { cause },
        Some(revision) if !args.rollback_on_failure => RolloutError::Kept { cause, revision },
        Some(revision) => match roll_back(client, revision).await.map_err(Box::new) {
            Ok(()) => RolloutError::RolledBack { cause, revision },
            Err(source) => RolloutError::RollbackFailed {
                cause,
                revision,
                source,
            },
        },
    })
}

/// Waits until every live node has applied a change and its listeners work, so that no status predates it.
pub(super) async fn until_served(
    client: &Client,
    rollout: Option<&RolloutSpec>,
    timeout: Duration,
) -> Result<(), WaitError> {
    let Some(mut spec) = rollout.cloned() else {
        return Ok(());
    };
    spec.skip_traffic = true;
    let poll = || async {
        Ok(match review(client, &spec).await? {
            Progress::Done(Ok(())) => Progress::Done(()),
            Progress::Done(Err(step)) | Progress::Pending(step) => {
                Progress::Pending(step.lines().last().unwrap_or_default().to_owned())
            }
        })
    };
    wait::until(Some(timeout), poll).await
}

async fn review(client: &Client, spec: &RolloutSpec) -> Result<Progress<Result<(), String>>, RequestError> {
    let (status, _) = client
        .submit::<RolloutStatus>(&format!("{GROUP}/rolloutreviews"), "review", spec)
        .await?;
    Ok(match status.phase {
        RolloutPhase::Complete => Progress::Done(Ok(())),
        RolloutPhase::Failed => Progress::Done(Err(status.messages.join("\n"))),
        RolloutPhase::Progressing => Progress::Pending(status.messages.into_iter().next().unwrap_or_default()),
    })
}

async fn roll_back(client: &Client, revision: u64) -> Result<(), RequestError> {
    let spec = RollbackSpec {
        revision: revision.into(),
        ..RollbackSpec::default()
    };
    let (status, _) = client
        .submit::<RollbackStatus>(&format!("{GROUP}/rollbacks"), "rollback", spec)
        .await?;
    client::warn(&Vec::from_iter(
        status.skipped.iter().map(|note| format!("not rolled back: {note}")),
    ));
    Ok(())
}
