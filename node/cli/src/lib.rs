//! The command-line interface: argument parsing, dispatch and exit codes. It reaches the node's components only through [`Binary`].
#![forbid(unsafe_code)]

mod address;
mod apply;
mod backup;
mod ban;
mod bgp_config;
mod binary;
mod certificate;
mod check_host;
mod cluster;
mod configuration;
mod delete;
mod describe;
mod drain;
mod edit;
mod egress_policy;
mod endpoint_config;
mod exit;
mod export;
mod expose;
mod firewall;
mod format;
mod get;
mod help;
mod history;
mod import;
mod kubernetes;
mod login;
mod maintenance;
mod manifest;
mod markdown;
mod objects;
mod older_node;
mod output;
mod pool;
mod problems;
mod prompt;
mod rebalance;
mod recover;
mod rollout;
mod selection;
mod sessions;
mod setup;
mod stats;
mod status;
mod support_bundle;
mod survival;
mod switchover;
mod tenant;
mod tokens;
mod trace;
mod upgrade;
mod wait;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use guideway_admin::kubeconfig::ADMIN_KUBECONFIG;
use guideway_admin::membership;
use guideway_client::Access;
use guideway_config::{self as config, Config, LoadError};
use guideway_demo::{self as demo, DemoOptions};
use guideway_host_check as host_check;
use guideway_identity::JoinToken;
use guideway_plan::NodeId;
use guideway_system::file_owner;

pub use self::binary::{Binary, RunFailure, RunFailureKind, RunOptions};
use self::exit::Failure;
use self::format::Output;
use self::output::print;
use self::setup::SetupArgs;
use crate::check_host::CheckHostArgs;

/// The default of `--config`.
const DEFAULT_CONFIG: &str = "/etc/guideway/guideway.toml";

/// Clustered layer-4 load balancer, configured with the Kubernetes Gateway API.
#[derive(Debug, Parser)]
#[command(name = "guideway", version, disable_help_subcommand = true)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run this node until SIGTERM or SIGINT
    Run(RunArgs),
    /// Hand the running node over to a new binary or configuration, without closing a connection
    Upgrade(upgrade::UpgradeArgs),
    /// Create a new cluster with this node as its first member
    Init(SetupArgs),
    /// Join an existing cluster with a token from `guideway invite`
    Join(JoinArgs),
    /// Create a join token; run it on the host of a running member
    Invite(InviteArgs),
    /// Remove a member permanently; run it on the host of another running member
    Remove(RemoveArgs),
    #[command(flatten)]
    Maintenance(maintenance::Task),
    /// Finalize upgrades and rotate the cluster's keys
    Cluster {
        #[command(subcommand)]
        task: cluster::Task,
    },
    /// Show the cluster's nodes, floating addresses and listener problems; exits with 6 without a quorum
    Status(StatusArgs),
    /// List and move floating addresses
    Address(AddressArgs),
    /// Be the load balancer of a Kubernetes cluster
    Kubernetes {
        #[command(subcommand)]
        task: kubernetes::Task,
    },
    /// Print the BIRD or FRR configuration that announces the address pools that use BGP
    BgpConfig(BgpConfigArgs),
    #[command(flatten)]
    Objects(objects::Task),
    /// Create or update up to 15000 objects from manifests, atomically
    Apply(ApplyCommand),
    #[command(flatten)]
    History(history::Task),
    /// Translate the configuration of another load balancer into manifests
    Import {
        #[command(subcommand)]
        task: import::Task,
    },
    /// List and close active sessions across the cluster
    Sessions(Box<SessionsArgs>),
    /// Show traffic statistics and failures of routes and endpoints
    Stats(Box<StatsArgs>),
    /// Follow one client's packets on every node, and print what happens to them
    Trace(Box<trace::TraceArgs>),
    /// Create, list and revoke API tokens
    Token(TokenArgs),
    #[command(flatten)]
    Login(login::Task),
    /// Print firewall rules that allow traffic from the nodes to the endpoints
    EgressPolicy(Box<EgressPolicyArgs>),
    /// Print a shell script that configures a Linux endpoint for DirectReturn or preserved client addresses
    EndpointConfig(endpoint_config::EndpointConfigArgs),
    /// Run a demo cluster on this host until Ctrl-C
    Demo(DemoOptions),
    /// Validate a configuration file and print the effective settings
    CheckConfig(CheckConfigArgs),
    /// Check this host's kernel settings, clock and disk; exits with 1 if any should be changed
    CheckHost(CheckHostCommand),
    /// Print the command-line reference as Markdown
    #[command(hide = true)]
    CliReference,
    /// Print the metrics reference as Markdown
    #[command(hide = true)]
    MetricsReference,
    /// Print every OpenAPI document, as JSON
    #[command(hide = true)]
    OpenapiReference,
    /// End the command of a switchover when standard input is closed
    #[command(name = switchover::guardian::COMMAND, hide = true)]
    SwitchoverGuardian,
    /// Remove the tc filters and routing rules that a killed node has left; the packages run it when they are removed
    #[command(hide = true)]
    RestoreHost,
    /// Write a man page for each command
    #[command(hide = true)]
    ManPages {
        /// Existing directory for the pages
        directory: PathBuf,
    },
    /// Show the help of a command, with examples
    Help {
        /// The command, such as `expose` or `pool create`. Default: list all commands
        command: Vec<String>,
    },
    /// Print the version of this binary; `guideway status` shows those of the nodes
    Version,
    /// Print a shell completion script
    Completions {
        /// Shell to generate the script for
        shell: Shell,
    },
}

#[derive(Debug, Args)]
struct ConfigArg {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG, env = "GUIDEWAY_CONFIG")]
    config: PathBuf,
}

#[derive(Debug, Args)]
struct RunArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// Exit when the process with this PID exits
    #[arg(long, value_name = "PID", hide = true)]
    stop_with: Option<i32>,
    /// Take over from the node at the other end of standard input; `guideway upgrade` passes it
    #[arg(long, hide = true)]
    handover: bool,
}

#[derive(Debug, Args)]
struct JoinArgs {
    #[command(flatten)]
    setup: SetupArgs,
    /// Join token printed by `guideway invite`
    #[arg(long, value_name = "TOKEN", env = "GUIDEWAY_JOIN_TOKEN", hide_env_values = true)]
    token: String,
    /// peer.listen of the member to contact. Default: the addresses in the token
    #[arg(long, value_name = "HOST:PORT", value_parser = host_and_port)]
    member: Option<String>,
    /// Only vote, and serve no traffic: the third member beside two servers
    #[arg(long)]
    witness: bool,
}

#[derive(Debug, Args)]
struct InviteArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// Lifetime of the token, in minutes
    #[arg(long, value_name = "MINUTES", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=7 * 24 * 60))]
    minutes: u32,
    /// Number of nodes that can join with the token
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=64))]
    nodes: u8,
}

#[derive(Debug, Args)]
struct RemoveArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// Node name or ID, as shown by `guideway status`; a number is read as an ID, and IDs are never reused
    #[arg(value_name = "NODE", value_parser = NonEmptyStringValueParser::new())]
    node: String,
}

/// Selects the API server and the credentials.
#[derive(Debug, Args)]
struct ServerArgs {
    /// API URL of any node. Default: GUIDEWAY_SERVER, then the kubeconfig's server
    #[arg(
        long,
        value_name = "URL",
        conflicts_with = "config",
        global = true,
        help_heading = "Cluster connection"
    )]
    server: Option<String>,
    /// Configuration file of a local node; connects to that node's API. Without it, GUIDEWAY_CONFIG names the node whose
    /// admin.kubeconfig is the default
    #[arg(long, value_name = "FILE", global = true, help_heading = "Cluster connection")]
    config: Option<PathBuf>,
    /// Kubeconfig with the credentials. Default: KUBECONFIG (ignored with --config), then admin.kubeconfig in the data
    /// directory
    #[arg(long, value_name = "FILE", global = true, help_heading = "Cluster connection")]
    kubeconfig: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct AddressArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(subcommand)]
    task: address::Task,
}

#[derive(Debug, Args)]
struct BgpConfigArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    bgp: bgp_config::BgpArgs,
}

#[derive(Debug, Args)]
struct ApplyCommand {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    objects: apply::ApplyArgs,
}

#[derive(Debug, Args)]
struct StatsArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    stats: stats::Arguments,
}

#[derive(Debug, Args)]
struct SessionsArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(subcommand)]
    task: sessions::Task,
}

#[derive(Debug, Args)]
struct TokenArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(subcommand)]
    task: tokens::Task,
}

#[derive(Debug, Args)]
struct EgressPolicyArgs {
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    policy: egress_policy::PolicyArgs,
}

#[derive(Debug, Args)]
struct StatusArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    output: Output,
    /// Exit with status 1 if a node, an address, a listener or a route has a problem of severity Error or Critical
    #[arg(long)]
    check: bool,
}

#[derive(Debug, Args)]
struct CheckConfigArgs {
    #[command(flatten)]
    config: ConfigArg,
    /// Print a commented configuration file with every key and its default instead
    #[arg(long)]
    explain: bool,
}

#[derive(Debug, Args)]
struct CheckHostCommand {
    /// Configuration file (TOML) whose data directory is checked. Default: /etc/guideway/guideway.toml if it exists
    #[arg(long, value_name = "FILE", env = "GUIDEWAY_CONFIG")]
    config: Option<PathBuf>,
    #[command(flatten)]
    host: CheckHostArgs,
}

/// Runs the command line and returns the exit code.
pub fn main(binary: &dyn Binary) -> ExitCode {
    let parsed = CommandLine::from_arg_matches(&help::command().get_matches());
    let command = parsed.unwrap_or_else(|error| error.exit()).command;
    // Whatever needs a capability reports that it is missing.
    guideway_system::capabilities::raise_permitted().ok();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return exit::report(&Failure::Runtime(error)),
    };
    let result = runtime.block_on(execute(command, binary));
    let note = match &result {
        Err(failure) if failure.may_be_refusal() => runtime.block_on(older_node::note()),
        Ok(()) | Err(_) => None,
    };
    // Stop logging first, or cancelled tasks would log errors after the final message.
    binary.end_logging();
    // Lookups and drains that are still in progress after a second signal must not hold the process.
    runtime.shutdown_background();
    let code = match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => exit::report(&failure),
    };
    if let Some(note) = note {
        wait::report(&note);
    }
    code
}

impl From<RunArgs> for RunOptions {
    fn from(args: RunArgs) -> RunOptions {
        RunOptions {
            config: args.config.config,
            stop_with: args.stop_with,
            is_successor: args.handover,
        }
    }
}

async fn execute(command: Command, binary: &dyn Binary) -> Result<(), Failure> {
    match command {
        Command::Upgrade(args) => print(&upgrade::execute(args).await?),
        Command::Run(args) => Ok(binary.run(args.into()).await?),
        Command::Init(args) => init(args).await,
        Command::Join(args) => join(args).await,
        Command::Invite(args) => {
            let life = Duration::from_secs(u64::from(args.minutes) * 60);
            let token = membership::invite(&load(&args.config.config)?, life, args.nodes).await?;
            print(&output::invited(&token, args.minutes, args.nodes))
        }
        Command::Remove(args) => remove(args).await,
        Command::Objects(task) => objects::execute(task).await,
        Command::Maintenance(task) => Box::pin(maintenance::execute(task)).await,
        Command::History(task) => history::execute(task).await,
        Command::Import { task } => import::execute(task),
        Command::Cluster { task } => cluster::execute(task).await,
        Command::Status(args) => {
            let report = status::fetch(access(&args.server)?).await?;
            print(&args.output.document(&report).unwrap_or_else(|| report.table()))?;
            Ok(report.exit_status(args.check)?)
        }
        Command::Address(args) => print(&address::execute(access(&args.server)?, args.task).await?),
        Command::Kubernetes { task } => kubernetes::execute(task).await,
        Command::BgpConfig(args) => print(&bgp_config::print(access(&args.server)?, &args.bgp).await?),
        Command::Apply(args) => apply::execute(access(&args.server)?, &args.objects).await,
        Command::Stats(args) => {
            let table = stats::execute(access(&args.server)?, &args.stats).await;
            print(&table.map_err(Failure::Stats)?)
        }
        Command::Sessions(args) => Ok(sessions::execute(access(&args.server)?, args.task).await?),
        Command::Trace(args) => Ok(trace::execute(access(&args.server)?, &args).await?),
        Command::Token(args) => Ok(tokens::execute(access(&args.server)?, args.task).await?),
        Command::Login(task) => print(&login::execute(task).await?),
        Command::EgressPolicy(args) => print(&egress_policy::print(access(&args.server)?, &args.policy).await?),
        Command::EndpointConfig(args) => endpoint_config::execute(args).await,
        Command::Demo(options) => Ok(demo::run(options, binary.has_dashboard()).await?),
        Command::CheckConfig(args) if args.explain => print(&config::explain()),
        Command::CheckConfig(args) => {
            let (_, effective) = Config::load(&args.config.config)?;
            let file = args.config.config.display();
            print(&format!("# {file} is valid. Effective configuration:\n{effective}"))
        }
        Command::CheckHost(args) if args.host.explain => print(&host_check::explain()),
        Command::CheckHost(args) => {
            let report = host_check::Report::of(&config_or_default(args.config.as_deref())?).await;
            print(&if args.host.json { report.json() } else { report.text() })?;
            Ok(report.result()?)
        }
        Command::Help { command } => help::show(command),
        Command::Version => print(&help::command().render_version()),
        Command::CliReference => print(&markdown::page(help::command())),
        Command::ManPages { directory } => man_pages(directory),
        Command::SwitchoverGuardian => switchover::guardian::watch().await,
        Command::RestoreHost => binary.restore_host().map_err(Failure::RestoreHost),
        Command::MetricsReference => print(&binary.metrics_reference()),
        Command::OpenapiReference => print(&binary.openapi_reference()),
        Command::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut help::command(), "guideway", &mut script);
            print(&String::from_utf8_lossy(&script))
        }
    }
}

async fn init(args: SetupArgs) -> Result<(), Failure> {
    let mut setup = args.prepare()?;
    let node = with_owner_restored(&setup.config, membership::init(&setup.config).await)?;
    print(&setup.commit()?)?;
    print(&output::initialised(&setup.config, &setup.path, node))
}

async fn join(args: JoinArgs) -> Result<(), Failure> {
    let mut setup = args.setup.prepare()?;
    let token = JoinToken::parse(&args.token).map_err(Failure::Token)?;
    let member = args.member.as_deref();
    let joined = match args.witness {
        true => membership::join_as_witness(&setup.config, &token, member).await,
        false => membership::join(&setup.config, &token, member).await,
    };
    let node = with_owner_restored(&setup.config, joined)?;
    print(&setup.commit()?)?;
    print(&output::joined(&setup.config, &setup.path, node))
}

fn man_pages(directory: PathBuf) -> Result<(), Failure> {
    let written = clap_mangen::generate_to(help::command(), &directory);
    written.map_err(|source| Failure::ManPages { directory, source })
}

/// Removes a member. An ID needs only the peer transport; a name is looked up through the local node's API.
async fn remove(args: RemoveArgs) -> Result<(), Failure> {
    let config = load(&args.config.config)?;
    let local = membership::local_client(&config)?;
    let node = match args.node.parse::<u64>() {
        Ok(id) => NodeId(id),
        Err(_) => {
            let found = membership::find_node(&config, &args.node).await?;
            found.ok_or_else(|| Failure::UnknownNode(args.node.clone()))?
        }
    };
    local.remove(node).await?;
    print(&output::removed(&args.node))
}

fn load(path: &Path) -> Result<Config, Failure> {
    Ok(Config::load(path)?.0)
}

/// Gives the files that a command wrote to the data directory's owner, even if it failed, then returns its result.
fn with_owner_restored<T, E>(config: &Config, done: Result<T, E>) -> Result<T, Failure>
where
    Failure: From<E>,
{
    let given = file_owner::restore(&config.data_dir);
    let done = done?;
    given?;
    Ok(done)
}

/// The file of `--config`, or else that of GUIDEWAY_CONFIG.
fn named_config(flag: Option<&Path>) -> Option<PathBuf> {
    let variable = std::env::var_os("GUIDEWAY_CONFIG").filter(|path| !path.is_empty());
    flag.map(Path::to_owned).or(variable.map(PathBuf::from))
}

/// Loads the named file, or else the default file if it exists, or else the built-in defaults.
fn config_or_default(flag: Option<&Path>) -> Result<Config, Failure> {
    let default = Path::new(DEFAULT_CONFIG);
    match named_config(flag) {
        Some(path) => load(&path),
        None if default.exists() => load(default),
        // `name` is the only required key.
        None => Ok(Config::parse(default, "name = \"any\"").map_err(LoadError::from)?.0),
    }
}

/// Resolves the API server and the credentials.
fn access(args: &ServerArgs) -> Result<Access, Failure> {
    let config = || config_or_default(args.config.as_deref());
    // `--config` takes precedence over the environment.
    let ambient = |name| {
        let value = std::env::var(name).ok().filter(|value| !value.is_empty());
        value.filter(|_| args.config.is_none())
    };
    // Use only the first of the files in KUBECONFIG.
    let first = |paths: String| paths.split(':').find(|path| !path.is_empty()).map(PathBuf::from);
    let named = args
        .kubeconfig
        .clone()
        .or_else(|| ambient("KUBECONFIG").and_then(first));
    let kubeconfig = match named {
        Some(path) => path,
        None => config()?.data_dir.join(ADMIN_KUBECONFIG),
    };
    let server = match (&args.server, &args.config) {
        (Some(server), _) => Some(server.clone()),
        (None, Some(_)) => Some(config()?.api_url()),
        (None, None) => ambient("GUIDEWAY_SERVER"),
    };
    let access = Access::from_kubeconfig(&kubeconfig, server.as_deref())?;
    if let Some(warning) = access.expiry_warning(&kubeconfig, rustls_pki_types::UnixTime::now())? {
        wait::report(&format!("Warning: {warning}"));
    }
    older_node::remember(&access);
    Ok(access)
}

fn host_and_port(text: &str) -> Result<String, String> {
    let rule = "must be HOST:PORT, the peer.listen of a member, such as 127.0.0.1:7444";
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0) => Ok(text.to_owned()),
        _ => Err(rule.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_is_consistent() {
        help::command().debug_assert();
    }

    #[test]
    fn member_must_be_host_and_port() {
        for valid in ["127.0.0.1:7444", "[::1]:7444", "node-1:1"] {
            assert_eq!(host_and_port(valid).as_deref(), Ok(valid));
        }
        for invalid in ["", "127.0.0.1", ":7444", "node-1:", "node-1:0", "node-1:65536"] {
            assert!(host_and_port(invalid).is_err(), "{invalid}");
        }
    }
}
