//! The commands that read and change objects without manifests.

use std::time::Duration;

use clap::Subcommand;
use guideway_client::Client;

use super::exit::Failure;
use super::output::print;
use super::selection::SelectionArgs;
use super::{
    ServerArgs, access, ban, certificate, delete, describe, drain, edit, export, expose, get, pool, rebalance,
    switchover, tenant,
};

/// Matches the API's request timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Subcommand)]
pub(super) enum Task {
    /// Load-balance a port to endpoints with health checks, wait until it serves, and print its addresses
    Expose {
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        args: Box<expose::ExposeArgs>,
    },
    /// Store the certificates with which the nodes terminate TLS
    Certificate {
        #[command(flatten)]
        server: ServerArgs,
        #[command(subcommand)]
        task: certificate::Task,
    },
    /// Stop new sessions to an endpoint, a server or a node, and wait until the existing ones have ended
    Drain {
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        args: drain::DrainArgs,
    },
    /// Return a drained endpoint, server or node to service, and wait until it takes sessions
    Undrain {
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        args: drain::UndrainArgs,
    },
    /// Close the fewest connections of a route that even out its endpoints, and steer the reconnects
    Rebalance {
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        args: rebalance::RebalanceArgs,
    },
    /// Change the writer of a Backend with singleWriter, while new connections wait
    Switchover {
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        args: switchover::SwitchoverArgs,
    },
    /// Refuse the clients of an address or CIDR on every node
    Ban {
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        args: ban::BanArgs,
    },
    /// Lift the bans of an address or CIDR
    Unban {
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        args: ban::UnbanArgs,
    },
    /// Create, list and change address pools, which hold the floating addresses
    Pool {
        #[command(flatten)]
        server: ServerArgs,
        #[command(subcommand)]
        task: pool::Task,
    },
    /// Set up namespaces for tenants that are not trusted
    Tenant {
        #[command(flatten)]
        server: ServerArgs,
        #[command(subcommand)]
        task: Box<tenant::Task>,
    },
    /// Show objects of any type; without arguments, list the types
    Get {
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        args: get::GetArgs,
    },
    /// Show objects with their conditions and events
    #[command(mut_arg("words", |words| words.required(true)))]
    Describe {
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        args: SelectionArgs,
    },
    /// Change an object in the editor that VISUAL or EDITOR names
    #[command(mut_arg("words", |words| words.required(true)))]
    Edit {
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        args: SelectionArgs,
    },
    /// Print the configuration as manifests, without status, defaults and derived objects
    Export {
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        args: export::ExportArgs,
    },
    /// Delete objects by name, selector or manifest
    Delete {
        #[command(flatten)]
        server: ServerArgs,
        #[command(flatten)]
        args: delete::DeleteArgs,
    },
}

/// Runs a command. Its future is boxed to keep that of the whole command line small.
pub(super) fn execute(task: Task) -> impl Future<Output = Result<(), Failure>> {
    Box::pin(async move {
        match task {
            Task::Expose { server, args } if args.dry_run => {
                let client = access(&server)
                    .ok()
                    .map(|access| Client::new(access, expose::PREVIEW_TIMEOUT));
                print(&expose::dry_run(client.as_ref(), &args).await?)
            }
            Task::Expose { server, args } => print(&expose::execute(&connect(&server)?, &args).await?),
            Task::Certificate { server, task } => print(&certificate::execute(&connect(&server)?, &task).await?),
            Task::Drain { server, args } => print(&drain::drain(&connect(&server)?, &args).await?),
            Task::Undrain { server, args } => print(&drain::undrain(&connect(&server)?, &args).await?),
            Task::Rebalance { server, args } => rebalance::execute(&connect(&server)?, &args).await,
            Task::Switchover { server, args } => print(&switchover::execute(&connect(&server)?, &args).await?),
            Task::Ban { server, args } => print(&ban::ban(&connect(&server)?, &args).await?),
            Task::Unban { server, args } => print(&ban::unban(&connect(&server)?, &args).await?),
            Task::Pool { server, task } => pool::execute(&connect(&server)?, &task).await,
            Task::Describe { server, args } => describe::execute(&connect(&server)?, &args).await,
            Task::Edit { server, args } => edit::execute(&connect(&server)?, &args).await,
            Task::Export { server, args } => print(&export::execute(&connect(&server)?, &args).await?),
            Task::Tenant { server, task } => print(&tenant::execute(&connect(&server)?, &task).await?),
            Task::Get { server, args } => get::execute(&connect(&server)?, &args).await,
            Task::Delete { server, args } => delete::execute(&connect(&server)?, &args).await,
        }
    })
}

fn connect(server: &ServerArgs) -> Result<Client, Failure> {
    Ok(Client::new(access(server)?, REQUEST_TIMEOUT))
}
