//! `guideway confirm`.

use clap::Args;
use guideway_client::Client;
use guideway_client::addresses::GROUP;
use guideway_wire::revision::{ConfirmationSpec, ConfirmationStatus};

use super::{HistoryError, REQUEST_TIMEOUT};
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
    let spec = ConfirmationSpec {
        revision: args.revision.into(),
    };
    let response = client
        .submit::<ConfirmationStatus>(&format!("{GROUP}/confirmations"), "confirm", spec)
        .await;
    let (status, _) = response.map_err(HistoryError::Request)?;
    (status.revisions.iter()).try_for_each(|revision| print(&format!("Revision {revision} confirmed.\n")))
}
