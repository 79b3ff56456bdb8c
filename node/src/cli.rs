//! The entry point of the command line, which gives its commands a node to run.

use std::process::ExitCode;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use guideway_cli::{Binary, RunFailure, RunFailureKind, RunOptions};
use guideway_config::Config;
use guideway_consensus::StartError as ConsensusStartError;

use crate::lifecycle::StartError;
use crate::lifecycle::run::{self, RunError};
use crate::parts::{Parts, Product};
use crate::system::logging;
use crate::telemetry::exporter::ExporterError;
use crate::telemetry::reference;
use crate::telemetry::syslog::SyslogError;

/// Runs the command line and returns the exit code.
pub fn main() -> ExitCode {
    main_with(Arc::new(Product))
}

/// [`main`] with fault-injection hooks.
pub fn main_with(parts: Arc<dyn Parts>) -> ExitCode {
    guideway_dataplane::memory::give_back();
    guideway_cli::main(&Node(parts))
}

struct Node(Arc<dyn Parts>);

impl Binary for Node {
    fn run(&self, options: RunOptions) -> LocalBoxFuture<'_, Result<(), RunFailure>> {
        Box::pin(async move {
            run_node(options, Arc::clone(&self.0))
                .await
                .map_err(|error| RunFailure {
                    kind: kind(&error),
                    error: Box::new(error),
                })
        })
    }

    fn end_logging(&self) {
        logging::end();
    }

    fn restore_host(&self) -> std::io::Result<()> {
        guideway_forwarding::restore_host()
    }

    fn has_dashboard(&self) -> bool {
        guideway_api::has_dashboard()
    }

    fn metrics_reference(&self) -> String {
        reference::metrics_page()
    }

    fn openapi_reference(&self) -> String {
        guideway_api::openapi_documents()
    }
}

async fn run_node(options: RunOptions, parts: Arc<dyn Parts>) -> Result<(), RunError> {
    match options.is_successor {
        true => run::run_successor(&options.config, options.stop_with, parts).await,
        false => run::run(Config::load(&options.config)?, options.stop_with, parts).await,
    }
}

fn kind(error: &RunError) -> RunFailureKind {
    match error {
        RunError::Config(_) | RunError::Start(StartError::Syslog(SyslogError::Tls(_))) => RunFailureKind::Configuration,
        RunError::Start(
            StartError::ApiBind { .. }
            | StartError::Metrics(ExporterError::Bind { .. })
            | StartError::Consensus(ConsensusStartError::Bind { .. }),
        ) => RunFailureKind::Address,
        RunError::Start(StartError::Consensus(
            ConsensusStartError::NotInitialised { .. }
            | ConsensusStartError::Corrupted { .. }
            | ConsensusStartError::Credentials(_)
            | ConsensusStartError::SealingKey { .. }
            | ConsensusStartError::Io { .. },
        )) => RunFailureKind::DataDirectory,
        _ => RunFailureKind::Other,
    }
}
