//! `guideway confirm`.

use clap::Args;
use guideway_client::Client;
use guideway_client::addresses::GROUP;
use serde_json::json;

use super::{HistoryError, REQUEST_TIMEOUT, items};
use crate::exit::Failure;
use crate::output::print;
use crate::{ServerArgs, access};

#[derive(Debug, Args)]
pub(crate) struct ConfirmArgs {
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
