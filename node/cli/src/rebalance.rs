//! `guideway rebalance`: previews, creates, follows and cancels the Rebalance of a route.

use std::fmt;
use std::io;
use std::time::Duration;

use clap::Args;
use guideway_client::addresses::GROUP;
use guideway_client::list::matching;
use guideway_client::{self as client, Client, RequestError};
use guideway_resources::resource::{Rebalance, RebalancePhase, RebalanceTarget, RebalanceTargetKind};
use guideway_system::text::columns::aligned;
use guideway_system::text::percent::encoded;
use hyper::StatusCode;
use serde_json::{Value, json};

use super::exit::Failure;
use super::expose::dns_label;
use super::manifest;
use super::output::print;
use super::prompt::{self, Answer};
use super::wait::{self, Progress, WaitError, report};

#[derive(Debug, Args)]
pub(super) struct RebalanceArgs {
    /// The route, as tcproute/NAME or tlsroute/NAME
    #[arg(value_parser = route)]
    route: RebalanceTarget,
    /// Namespace of the route
    #[arg(short, long, default_value = "default", value_parser = dns_label)]
    namespace: String,
    /// Show the connections before and after, and close none
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Connections to close per second, across the cluster. Default: 50
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    rate: Option<u32>,
    /// How far an endpoint's connections may differ from its share. Default: 10
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(1..=100))]
    tolerance: Option<u8>,
    /// Stop when additional errors exceed this share of the recently closed connections. Default: 10
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=100))]
    max_errors: Option<u8>,
    /// How long to wait for clients to reconnect. Default: 30s
    #[arg(long, value_name = "DURATION", value_parser = wait::duration_text)]
    reconnect_timeout: Option<String>,
    /// Return once the rebalance has begun
    #[arg(long)]
    no_wait: bool,
    /// Stop waiting after this time; the rebalance continues. Default: wait until it ends
    #[arg(long, value_name = "DURATION", conflicts_with = "no_wait", value_parser = wait::positive_duration)]
    timeout: Option<Duration>,
    /// Cancel the route's running rebalance
    #[arg(long, conflicts_with_all = ["dry_run", "rate", "tolerance", "max_errors", "reconnect_timeout", "no_wait", "timeout"])]
    cancel: bool,
}

/// Why a route was not rebalanced.
#[derive(Debug, thiserror::Error)]
pub(super) enum RebalanceError {
    #[error("{}", .0.message())]
    Request(#[from] RequestError),
    #[error("the response is not a Rebalance: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("{}", .0.replace("spec.reconnectTimeout", "--reconnect-timeout"))]
    Stopped(String),
    #[error("standard input is not a terminal; pass --yes to rebalance without confirmation. Nothing was closed")]
    NoTerminal,
    #[error("cannot ask for confirmation: {0}")]
    Prompt(io::Error),
    #[error("not confirmed; nothing was closed")]
    Declined,
    #[error("the rebalance was cancelled")]
    Cancelled,
    #[error("{0}\nThe rebalance continues; --cancel ends it.")]
    Unfinished(WaitError),
    #[error("no rebalance of {0} is running; `guideway get rebalances -A` lists them")]
    NotRunning(String),
}

/// Starts a rebalance, or updates the one that is running, and follows it.
pub(super) async fn execute(client: &Client, args: &RebalanceArgs) -> Result<(), Failure> {
    let (running, finished): (Vec<Rebalance>, Vec<Rebalance>) =
        (rebalances(client, args).await?.into_iter()).partition(|rebalance| !rebalance.is_finished());
    let name = match running.first() {
        Some(running) if args.cancel => return print(&cancel(client, args, running).await?),
        None if args.cancel => return Err(RebalanceError::NotRunning(args.to_string()).into()),
        Some(running) if args.dry_run => {
            let (table, message) = (table(running), &running.status.message);
            return print(&format!("{table}{args} is already being rebalanced: {message}\n"));
        }
        Some(running) => update(client, args, running).await?,
        None => {
            let preview = preview(client, args).await?;
            print(&table(&preview))?;
            let status = &preview.status;
            if status.phase == RebalancePhase::Balanced {
                let tolerance = preview.spec.tolerance_percent;
                return print(&format!(
                    "{args} is balanced: every endpoint is within {tolerance} % of its share\n"
                ));
            }
            if status.phase == RebalancePhase::Stopped || status.endpoints.is_empty() {
                return Err(RebalanceError::Stopped(format!("cannot rebalance {args}: {}", status.message)).into());
            }
            print(&summary(&preview))?;
            if args.dry_run {
                return Ok(());
            }
            create(client, args, &finished).await?
        }
    };
    if args.no_wait {
        return print(&format!("Rebalance {name} is running\n"));
    }
    let ended = follow(client, args, &name).await?;
    print(&table(&ended))?;
    match ended.status.phase {
        RebalancePhase::Balanced => print(&format!("{args} is balanced: {}\n", ended.status.message)),
        _ => Err(RebalanceError::Stopped(format!("the rebalance of {args} stopped: {}", ended.status.message)).into()),
    }
}

/// The route's Rebalances, whoever created them.
async fn rebalances(client: &Client, args: &RebalanceArgs) -> Result<Vec<Rebalance>, RebalanceError> {
    let all = matching(client, &args.collection(), None).await?;
    let mut all: Vec<Rebalance> = serde_json::from_value(Value::from(all))?;
    all.retain(|rebalance| rebalance.spec.target_ref == args.route);
    Ok(all)
}

async fn preview(client: &Client, args: &RebalanceArgs) -> Result<Rebalance, RebalanceError> {
    // The last Rebalance may still have the usual name.
    let manifest = args.manifest(&json!({ "generateName": format!("{}-", args.name()) }));
    let path = format!("{}?dryRun=All", args.collection());
    Ok(serde_json::from_value(client.post(&path, &manifest).await?)?)
}

/// Asks for confirmation, replaces the last Rebalance, and returns the name.
async fn create(client: &Client, args: &RebalanceArgs, finished: &[Rebalance]) -> Result<String, RebalanceError> {
    if !args.yes {
        match prompt::confirm(&format!("Rebalance {args}?")).map_err(RebalanceError::Prompt)? {
            Answer::Yes => {}
            Answer::No => return Err(RebalanceError::Declined),
            Answer::NoTerminal => return Err(RebalanceError::NoTerminal),
        }
    }
    let name = args.name();
    if finished.iter().any(|rebalance| rebalance.metadata.name == name) {
        client.delete(&args.path(&name)).await?;
    }
    let manifest = args.manifest(&json!({ "name": name }));
    client::warn(&client.post_warned(&args.collection(), &manifest).await?.1);
    Ok(name)
}

/// Applies the flags that were given, and returns the name.
async fn update(client: &Client, args: &RebalanceArgs, running: &Rebalance) -> Result<String, RebalanceError> {
    let name = &running.metadata.name;
    let patch = json!({ "spec": args.spec() });
    client::warn(&client.merge_patch(&args.path(name), &patch).await?.1);
    Ok(name.clone())
}

async fn cancel(client: &Client, args: &RebalanceArgs, running: &Rebalance) -> Result<String, RebalanceError> {
    let (deleted, _) = client.delete(&args.path(&running.metadata.name)).await?;
    let closed = serde_json::from_value::<Rebalance>(deleted).map_or(running.status.closed, |last| last.status.closed);
    Ok(format!(
        "the rebalance of {args} is cancelled after closing {closed} connections\n"
    ))
}

async fn follow(client: &Client, args: &RebalanceArgs, name: &str) -> Result<Rebalance, RebalanceError> {
    report(&format!(
        "rebalancing {args}; Ctrl-C stops waiting, and --cancel cancels the rebalance"
    ));
    let path = args.path(name);
    let poll = || async {
        Ok(match serde_json::from_value::<Rebalance>(client.get(&path).await?) {
            Ok(pending) if pending.status.phase == RebalancePhase::Pending => {
                Progress::Pending("waiting for the leader's first count".to_owned())
            }
            Ok(running) if !running.is_finished() => Progress::Pending(running.status.message),
            ended => Progress::Done(ended),
        })
    };
    match wait::until(args.timeout, poll).await {
        Ok(ended) => Ok(ended?),
        Err(WaitError::Request(error)) if error.has_status(StatusCode::NOT_FOUND) => Err(RebalanceError::Cancelled),
        Err(cause) => Err(RebalanceError::Unfinished(cause)),
    }
}

/// Each endpoint's connections; empty before the first count.
fn table(rebalance: &Rebalance) -> String {
    let endpoints = &rebalance.status.endpoints;
    if endpoints.is_empty() {
        return String::new();
    }
    let rows = endpoints.iter().map(|endpoint| {
        let change = i128::from(endpoint.after) - i128::from(endpoint.before);
        [
            endpoint.address.to_string(),
            endpoint.target.to_string(),
            endpoint.before.to_string(),
            endpoint.after.to_string(),
            format!("{change:+}"),
        ]
    });
    let header = ["ENDPOINT", "SHARE", "BEFORE", "AFTER", "CHANGE"].map(str::to_owned);
    aligned(&[header].into_iter().chain(rows).collect::<Vec<_>>(), "")
}

fn summary(preview: &Rebalance) -> String {
    let (status, rate) = (&preview.status, preview.spec.pace.sessions_per_second);
    let total: u64 = status.endpoints.iter().map(|endpoint| endpoint.before).sum();
    let seconds = status.minimum.div_ceil(u64::from(rate.max(1)));
    format!(
        "{} of {total} connections would be closed, idle ones first, at most {rate} a second; that takes at least {seconds}s.\n",
        status.minimum
    )
}

impl RebalanceArgs {
    fn collection(&self) -> String {
        format!("{GROUP}/namespaces/{}/rebalances", self.namespace)
    }

    fn path(&self, name: &str) -> String {
        format!("{}/{}", self.collection(), encoded(name))
    }

    /// The dashboard uses the same name.
    fn name(&self) -> String {
        let name = format!("{}-{}", self.route.kind.kind().info().singular, self.route.name);
        let name: String = name.chars().take(250).collect();
        name.trim_end_matches(['-', '.']).to_owned()
    }

    fn manifest(&self, metadata: &Value) -> Value {
        manifest::object("guideway.dev/v1alpha1", "Rebalance", metadata, &self.spec())
    }

    /// The route, and the fields that flags set.
    fn spec(&self) -> Value {
        let mut spec = json!({ "targetRef": self.route });
        let pace = self.rate.map(|rate| json!({ "sessionsPerSecond": rate }));
        for (field, value) in [
            ("pace", json!(pace)),
            ("tolerancePercent", json!(self.tolerance)),
            ("maxErrorPercent", json!(self.max_errors)),
            ("reconnectTimeout", json!(self.reconnect_timeout)),
        ] {
            if !value.is_null() {
                spec[field] = value;
            }
        }
        spec
    }
}

impl fmt::Display for RebalanceArgs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.route.kind.kind().info().name;
        write!(f, "{kind} {}/{}", self.namespace, self.route.name)
    }
}

fn route(text: &str) -> Result<RebalanceTarget, String> {
    let (kind, name) = text.split_once('/').unwrap_or_default();
    let kind = match kind.to_lowercase().trim_end_matches('s') {
        "tcproute" if !name.is_empty() => RebalanceTargetKind::TcpRoute,
        "tlsroute" if !name.is_empty() => RebalanceTargetKind::TlsRoute,
        "udproute" => return Err("a UDPRoute has no connections to close; its flows spread as they expire".to_owned()),
        _ => {
            return Err(
                "must be tcproute/NAME or tlsroute/NAME; `guideway get tcproutes,tlsroutes -A` lists them".to_owned(),
            );
        }
    };
    let name = name.to_owned();
    Ok(RebalanceTarget { kind, name })
}
