//! Follows a change after it is written: waits until the nodes serve it, and undoes it if they do not.

use std::time::Duration;

use clap::{ArgGroup, Args};
use guideway_client::addresses::GROUP;
use guideway_client::{self as client, Client, RequestError};
use serde_json::{Value, json};

use super::wait::{self, Progress, WaitError};

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("waiting").multiple(true).conflicts_with("dry_run")))]
pub(super) struct RolloutArgs {
    /// Wait until every live node serves this change, and fail if it stopped anything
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
pub(super) async fn follow(client: &Client, args: &RolloutArgs, status: &Value) -> Result<(), RolloutError> {
    let revision = status["revision"].as_u64();
    if let (Some(revision), Some(deadline)) = (revision, status["confirmBy"].as_str()) {
        wait::report(&format!(
            "Revision {revision} is rolled back at {deadline} unless you run `guideway confirm {revision}`."
        ));
    }
    if !(args.wait || args.rollback_on_failure) {
        return Ok(());
    }
    let spec = &status["rollout"];
    let verdict = match status.get("losses") {
        Some(losses) => Ok(Err(lines(losses))),
        None => wait::until(Some(args.timeout), || review(client, spec)).await,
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
pub(super) async fn until_served(client: &Client, rollout: &Value, timeout: Duration) -> Result<(), WaitError> {
    if !rollout.is_object() {
        return Ok(());
    }
    let mut spec = rollout.clone();
    spec["skipTraffic"] = Value::Bool(true);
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

async fn review(client: &Client, spec: &Value) -> Result<Progress<Result<(), String>>, RequestError> {
    let response = client
        .post(&format!("{GROUP}/rolloutreviews"), &json!({"spec": spec}))
        .await?;
    let messages = &response["status"]["messages"];
    Ok(match response["status"]["phase"].as_str() {
        Some("Complete") => Progress::Done(Ok(())),
        Some("Failed") => Progress::Done(Err(lines(messages))),
        _ => Progress::Pending(messages[0].as_str().unwrap_or_default().to_owned()),
    })
}

async fn roll_back(client: &Client, revision: u64) -> Result<(), RequestError> {
    let rollback = json!({"spec": {"revision": revision}});
    let response = client.post(&format!("{GROUP}/rollbacks"), &rollback).await?;
    let skipped = lines(&response["status"]["skipped"]);
    client::warn(&Vec::from_iter(
        skipped.lines().map(|note| format!("not rolled back: {note}")),
    ));
    Ok(())
}

fn lines(texts: &Value) -> String {
    let texts = texts.as_array().into_iter().flatten().filter_map(Value::as_str);
    Vec::from_iter(texts).join("\n")
}
