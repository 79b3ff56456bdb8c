//! The flags of `guideway check-host`.

use clap::Args;

/// How the result is printed.
#[derive(Debug, Args)]
pub(crate) struct CheckHostArgs {
    /// Print the checks as a Markdown table without running them
    #[arg(long, hide = true)]
    pub(crate) explain: bool,
    /// Print the results as JSON
    #[arg(long)]
    pub(crate) json: bool,
}
