//! `guideway confirm`.

use clap::Args;
use serde_json::json;

use super::{HistoryError, REQUEST_TIMEOUT, items};
use crate::cli::exit::Failure;
use crate::cli::output::print;
use crate::cli::{ServerArgs, access};
use crate::client::Client;
use crate::client::addresses::GROUP;

#[derive(Debug, Args)]
pub(in crate::cli) struct ConfirmArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Revision to confirm. Default: all of yours that await confirmation
    revision: Option<u64>,
}

pub(super) async fn execute(args: &ConfirmArgs) -> Result<(), Failure> {
    let client = Client::new(access(&args.server)?, REQUEST_TIMEOUT);
    let confirmation = json!({"metadata": {"name": "confirm"}, "spec": {"revision": args.revision}});
    let response = client.post(&format!("{GROUP}/confirmations"), &confirmation).await;
    let response = response.map_err(HistoryError::Request)?;
    let mut revisions = items(&response["status"]["revisions"]).iter();
    revisions.try_for_each(|revision| print(&format!("Revision {revision} confirmed.\n")))
}
