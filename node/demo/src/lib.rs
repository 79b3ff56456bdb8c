//! `guideway demo`: a local cluster of real node processes, with sample endpoints.
//!
//! The demo process supervises the nodes, without restarting them, and serves the endpoints. Nodes always exit with it:
//! by SIGTERM on a clean stop, and by the parent-death signal or `--stop-with` if it is killed.
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    reason = "only the binary's own crates use it, and a clear name needs no comment"
)]

mod banner;
mod child;
mod directory;
mod endpoints;
mod kubeconfig;
mod layout;
mod objects;
mod ready_file;
mod setting;
mod startup;
mod stragglers;
mod token;
mod traffic;

use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use guideway_admin::kubeconfig::AdminError;
use guideway_admin::membership::{InitError, JoinError};
use guideway_client::{AccessError, RequestError};
use guideway_config::LoadError;
use guideway_consensus::InviteError;
use guideway_identity::TokenError;
use guideway_system::signals::Stop;
use guideway_system::text::duration;

use self::child::Children;
use self::directory::Directory;
use self::endpoints::Endpoints;
use self::layout::{Busy, Layout};
use self::ready_file::ReadyFile;
use self::setting::Setting;
use self::traffic::{SecureError, Traffic};

/// How long nodes may take to end before they are killed. With the time to notice and clean up, a demo is gone within
/// eight seconds.
const STOP_DEADLINE: Duration = Duration::from_secs(5);

/// Arguments of `guideway demo`.
#[derive(Clone, Debug, Args)]
pub struct DemoOptions {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: u8,
    /// Address of the first node; the others use the following addresses. Change it to run two demos at once
    #[arg(long, value_name = "ADDRESS", default_value_t = Ipv4Addr::LOCALHOST, value_parser = loopback)]
    base_address: Ipv4Addr,
    /// Keep the data in this directory, and resume an earlier demo from it. Default: a temporary directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Write the demo's addresses and paths to this JSON file once the cluster is ready
    #[arg(long, value_name = "FILE")]
    ready_file: Option<PathBuf>,
    /// Start with an empty configuration: no endpoints, Gateways or routes
    #[arg(long)]
    no_endpoints: bool,
    /// Generate sample traffic through all nodes, with its own routes and endpoints
    #[arg(long, conflicts_with = "no_endpoints")]
    traffic: bool,
    /// Set a configuration key on every node, in TOML syntax: data.threads=1
    #[arg(long, value_name = "KEY=VALUE", hide = true)]
    set: Vec<Setting>,
}

/// Why a demo did not start.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// Signal handlers cannot be installed.
    #[error("failed to install signal handlers: {0}")]
    Signals(io::Error),
    /// Not enough loopback addresses after the base address.
    #[error("{nodes} nodes starting at {base} do not fit in 127.0.0.0/8; choose a lower --base-address")]
    AddressRange {
        /// First address.
        base: Ipv4Addr,
        /// Number of nodes.
        nodes: u8,
    },
    /// Something else uses the addresses.
    #[error(transparent)]
    Busy(#[from] Busy),
    /// A file operation failed.
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    /// The directory is from a different demo.
    #[error("{} is from a demo with {found}, and this one has {wanted}; use the same options, or another --data-dir", path.display())]
    OtherDemo {
        path: PathBuf,
        /// The earlier demo's node count and base address.
        found: String,
        /// This demo's node count and base address.
        wanted: String,
    },
    /// A configuration that the demo wrote is not valid.
    #[error(transparent)]
    Config(#[from] LoadError),
    /// Creating the cluster failed.
    #[error(transparent)]
    Init(#[from] InitError),
    /// Issuing the admin certificate failed.
    #[error(transparent)]
    Admin(#[from] AdminError),
    /// The generated kubeconfig is unusable.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// Creating a join token failed.
    #[error(transparent)]
    Invite(#[from] InviteError),
    /// A node failed to join.
    #[error("{node}: {source}")]
    Join { node: String, source: JoinError },
    /// A node ended while the cluster started.
    #[error("{node} exited during startup: {status}\nIts log, {}, ends with:\n{tail}", log.display())]
    NodeEnded {
        node: String,
        status: std::process::ExitStatus,
        /// The log's path; a temporary directory is deleted on exit.
        log: PathBuf,
        /// The log's last lines.
        tail: String,
    },
    /// The cluster did not get ready.
    #[error(
        "the demo was not ready within {}; still waiting for {what}\nThe log of {node} ends with:\n{tail}",
        duration::format(*waited)
    )]
    NotReady {
        waited: Duration,
        /// The condition that was not met.
        what: String,
        /// The node that is waited for.
        node: String,
        /// Its log's last lines.
        tail: String,
    },
    /// The API refused one of the demo's objects.
    #[error("failed to apply the demo's objects: {0}")]
    Objects(#[from] RequestError),
    /// The certificate for the demo traffic could not be created.
    #[error("failed to create a certificate for the demo traffic: {0}")]
    Secure(#[from] SecureError),
    /// Token generation failed.
    #[error("failed to create a dashboard token: {0}")]
    Token(#[from] TokenError),
}

/// Runs a demo until SIGTERM or SIGINT, then ends every node and removes what is temporary.
pub async fn run(options: DemoOptions, has_dashboard: bool) -> Result<(), DemoError> {
    let began = Instant::now();
    let mut stop = Stop::listen().map_err(DemoError::Signals)?;
    let directory = Directory::open(&options)?;
    let layout = Layout::new(&options, directory.path())?;
    layout.check_free()?;
    // After the port check, so that a running demo's file is not removed.
    let ready_file = options.ready_file.as_ref().map(ReadyFile::at).transpose()?;
    let endpoints = if options.no_endpoints {
        None
    } else {
        Some(Endpoints::start(options.base_address).await?)
    };
    let mut traffic = match options.traffic {
        true => Some(Traffic::serve(options.base_address).await?),
        false => None,
    };
    let objects = objects::all(endpoints.as_ref(), traffic.as_ref());
    let mut children = Children::new();
    let started = tokio::select! {
        started = startup::start(&layout, &directory, &objects, &mut children) => Some(started),
        _ = stop.next() => None,
    };
    let result = match started {
        Some(Ok(nodes)) => {
            let kubeconfig = kubeconfig::write(&layout)?;
            let sign_in = token::prepare(&layout, has_dashboard).await?;
            if let Some(traffic) = &mut traffic {
                traffic.begin(&layout);
            }
            if let Some(file) = &ready_file {
                file.write(&layout, &kubeconfig, sign_in.url.as_deref(), &children)?;
            }
            let took = began.elapsed();
            print(&banner::ready(&layout, &nodes, &kubeconfig, &children, &sign_in, took));
            print(&banner::what_to_try(&layout, &kubeconfig, &children));
            supervise(&mut children, &layout, &mut stop).await;
            Ok(())
        }
        Some(Err(error)) => Err(error),
        None => Ok(()),
    };
    end(children, &directory).await;
    if let Some(file) = ready_file {
        file.remove();
    }
    result
}

/// Reports node exits until a signal arrives.
async fn supervise(children: &mut Children, layout: &Layout, stop: &mut Stop) {
    loop {
        tokio::select! {
            _ = stop.next() => return,
            (index, status) = children.next_exit() => {
                print(&banner::node_ended(layout, index, status, children.running()));
            }
        }
    }
}

async fn end(children: Children, directory: &Directory) {
    print("\nStopping the nodes.\n");
    let ((), ()) = tokio::join!(children.stop(STOP_DEADLINE), stragglers::stop(STOP_DEADLINE));
    print(&banner::gone(directory));
}

/// Writes to standard output, ignoring errors such as a broken pipe.
fn print(text: &str) {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).ok();
}

fn loopback(text: &str) -> Result<Ipv4Addr, String> {
    let address: Option<Ipv4Addr> = text.parse().ok();
    address
        .filter(Ipv4Addr::is_loopback)
        .ok_or_else(|| "must be an IPv4 address in 127.0.0.0/8, such as 127.0.40.1".to_owned())
}
