//! `guideway drain` and `undrain`. A server or an endpoint takes the API's subresource `drain`, and a node a Drain.

mod node;

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use clap::{Args, ValueEnum};
use guideway_client::addresses::GROUP;
use guideway_client::nodes::NODES;
use guideway_client::{self as client, Client, RequestError};
use guideway_resources::resource::{AtDeadline, DrainAffinity, DrainPace};
use guideway_system::text::percent::encoded;
use guideway_wire::server::{DrainOptions, ServerBody, ServerStatus};
use hyper::StatusCode;
use serde_json::json;

use super::expose::dns_label;
use super::wait::{self, Progress, WaitError, report};

#[derive(Debug, Args)]
struct TargetArgs {
    /// A server by its name or IP address, an endpoint as IP:PORT, or a node by its name. The prefix node/ or server/ decides between
    /// equal names
    #[arg(value_parser = target)]
    target: String,
    /// Namespace of the server; the routes of other namespaces are not affected. Default: all
    #[arg(short, long, value_parser = dns_label)]
    namespace: Option<String>,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("closing").args(["close_after", "close_idle"]).multiple(true))]
pub(super) struct DrainArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Close the sessions that remain this long after the drain began. Default: never close them
    #[arg(long, value_name = "DURATION", value_parser = wait::duration_text)]
    close_after: Option<String>,
    /// Close each TCP session with a FIN once the server has answered and nothing has passed for this long. It cannot see an open
    /// transaction, and closes no DirectReturn session
    #[arg(long, value_name = "DURATION", value_parser = wait::duration_text)]
    close_idle: Option<String>,
    /// Let clients with affinity for the server reconnect to it, until their affinity expires or --close-after has passed
    #[arg(long)]
    keep_affinity: bool,
    /// Sessions to close per second, across the cluster. Default: 50
    #[arg(long, value_name = "N", requires = "closing", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Option<u32>,
    /// Drain even the last healthy endpoint of a route, or the last live node
    #[arg(long)]
    force: bool,
    /// Flags to return to their defaults, separated by commas; other omitted flags keep their stored values
    #[arg(long, value_name = "FLAGS", value_enum, value_delimiter = ',')]
    reset: Vec<Setting>,
    /// Return once the drain has begun
    #[arg(long)]
    no_wait: bool,
    /// Stop waiting after this time; the drain continues. Default: wait until no session is left
    #[arg(long, value_name = "DURATION", conflicts_with = "no_wait", value_parser = wait::positive_duration)]
    timeout: Option<Duration>,
}

/// A flag whose value is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Setting {
    CloseAfter,
    CloseIdle,
    KeepAffinity,
    Rate,
    Force,
}

#[derive(Debug, Args)]
pub(super) struct UndrainArgs {
    #[command(flatten)]
    target: TargetArgs,
    /// Return once the drain is deleted
    #[arg(long)]
    no_wait: bool,
    /// How long to wait until the endpoint is healthy or the node is ready
    #[arg(long, value_name = "DURATION", default_value = "30s", conflicts_with = "no_wait")]
    #[arg(value_parser = wait::positive_duration)]
    timeout: Duration,
}

#[derive(Clone, Debug)]
pub(super) enum Target {
    /// Also a single endpoint.
    Server {
        name: String,
        namespace: Option<String>,
    },
    Node(String),
}

/// Why a target was not drained or undrained.
#[derive(Debug, thiserror::Error)]
pub(super) enum DrainError {
    #[error("{}", .0.message())]
    Request(#[from] RequestError),
    #[error(
        "{problem}; `guideway get servers -A` lists servers and their endpoints, and `guideway get nodes` lists nodes"
    )]
    NoTarget { problem: String },
    #[error("the drain of {0} was cancelled")]
    Cancelled(String),
    #[error("{cause}\nThe drain of {target} continues; `guideway undrain` cancels it.")]
    Unfinished { target: String, cause: WaitError },
    #[error("{0} has no Drain; `guideway get drains` lists them")]
    NotDrained(Target),
    #[error("{cause}\nThe Drain of {target} is deleted.")]
    NotInService { target: Target, cause: WaitError },
}

/// Starts a drain, or updates the one that the target has, and follows it.
pub(super) async fn drain(client: &Client, args: &DrainArgs) -> Result<String, DrainError> {
    let target = args.target.resolve(client).await;
    let warnings = match &target {
        Target::Node(name) => node::drain(client, name, args).await?,
        Target::Server { .. } => {
            let stored = find_drain(client, &target.path("0s")).await?;
            let options = args.options(stored.and_then(|status| status.drain).map(|drain| drain.options));
            match client.put_warned(&target.path("0s"), &json!(options)).await {
                Err(error) if error.has_status(StatusCode::NOT_FOUND) => return Err(target.missing()),
                response => response?.1,
            }
        }
    };
    client::warn(&warnings);
    if args.close_idle.is_some() {
        report(
            "--close-idle cannot see an open transaction, and closes no DirectReturn session, whose replies pass no node",
        );
    }
    if args.no_wait {
        return Ok(format!("{target} is draining\n"));
    }
    report(&format!(
        "draining {target}; Ctrl-C stops waiting, and `guideway undrain` cancels the drain"
    ));
    match wait::until(args.timeout, || poll_drain(client, &target)).await {
        Ok(true) => Ok(format!("{target} is drained\n")),
        Ok(false) => Err(DrainError::Cancelled(target.to_string())),
        Err(cause) => Err(DrainError::Unfinished {
            target: target.to_string(),
            cause,
        }),
    }
}

/// Ends the drain of the target, and waits until it takes sessions.
pub(super) async fn undrain(client: &Client, args: &UndrainArgs) -> Result<String, DrainError> {
    let target = args.target.resolve(client).await;
    let warnings = match &target {
        Target::Node(name) => node::undrain(client, name).await?,
        Target::Server { .. } => match find_drain(client, &target.path("0s")).await? {
            Some(_) => Some(client.delete(&target.path("0s")).await?.1),
            // A node that has left the cluster may still have its Drain.
            None => node::undrain(client, &args.target.target).await.unwrap_or_default(),
        },
    };
    client::warn(&warnings.ok_or_else(|| DrainError::NotDrained(target.clone()))?);
    if args.no_wait {
        return Ok(format!("the Drain of {target} is deleted\n"));
    }
    match wait::until(Some(args.timeout), || poll_service(client, &target)).await {
        Ok(state) => Ok(format!("{target} {state}\n")),
        Err(cause) => Err(DrainError::NotInService { target, cause }),
    }
}

/// `None` if there is no such server, or it has no drain.
async fn find_drain(client: &Client, path: &str) -> Result<Option<ServerStatus>, RequestError> {
    let server = client.find::<ServerBody>(path).await?;
    Ok(server.map(|server| server.status))
}

/// Done with false if the drain has been cancelled.
async fn poll_drain(client: &Client, target: &Target) -> Result<Progress<bool>, RequestError> {
    let (awaited, end) = match target {
        Target::Node(name) => match node::find(client, name).await?.first() {
            Some(drain) => (node::awaited(drain), drain.status.estimated_end),
            None => return Ok(Progress::Done(false)),
        },
        Target::Server { .. } => match find_drain(client, &target.path("0s")).await? {
            Some(status) => (status.waiting_for, status.drain.and_then(|drain| drain.estimated_end)),
            None => return Ok(Progress::Done(false)),
        },
    };
    Ok(match (awaited, end) {
        (None, _) => Progress::Done(true),
        (Some(awaited), Some(end)) => Progress::Pending(format!("{awaited}; estimated end {end}")),
        (Some(awaited), None) => Progress::Pending(awaited),
    })
}

/// When done, returns the target's state.
async fn poll_service(client: &Client, target: &Target) -> Result<Progress<&'static str>, RequestError> {
    if let Target::Node(name) = target {
        return node::poll_service(client, name).await;
    }
    let server: ServerBody = match client.delete(&target.path("1s")).await {
        Err(error) if error.has_status(StatusCode::NOT_FOUND) => {
            return Ok(Progress::Done("is no longer drained, and no route uses it"));
        }
        response => serde_json::from_value(response?.0)?,
    };
    Ok((server.status.waiting_for).map_or(Progress::Done("is in service"), Progress::Pending))
}

impl DrainArgs {
    /// The stored options, changed by the flags.
    fn options(&self, stored: Option<DrainOptions>) -> DrainOptions {
        let mut options = stored.unwrap_or_default();
        for setting in &self.reset {
            match setting {
                Setting::CloseAfter => (options.deadline, options.at_deadline) = (None, None),
                Setting::CloseIdle => options.close_idle_after = None,
                Setting::KeepAffinity => options.affinity = None,
                Setting::Rate => options.pace = None,
                Setting::Force => options.force = false,
            }
        }
        let duration = |text: &String| serde_json::from_value(json!(text)).ok();
        if let Some(deadline) = &self.close_after {
            (options.deadline, options.at_deadline) = (duration(deadline), Some(AtDeadline::Close));
        }
        if let Some(idle) = &self.close_idle {
            options.close_idle_after = duration(idle);
        }
        if self.keep_affinity {
            options.affinity = Some(DrainAffinity::Keep);
        }
        if let Some(rate) = self.rate {
            options.pace.get_or_insert_with(DrainPace::default).sessions_per_second = rate;
        }
        options.force |= self.force;
        options
    }
}

impl TargetArgs {
    async fn resolve(&self, client: &Client) -> Target {
        if let Some(name) = self.target.strip_prefix("node/") {
            return Target::Node(name.to_owned());
        }
        let may_be_node = self.namespace.is_none() && !self.target.starts_with("server/");
        // A team may not read the nodes.
        if may_be_node && let Ok(true) = client.has(&format!("{NODES}/{}", encoded(&self.target))).await {
            return Target::Node(self.target.clone());
        }
        Target::Server {
            name: self.target.trim_start_matches("server/").to_owned(),
            namespace: self.namespace.clone(),
        }
    }
}

impl Target {
    /// The path of a server's drain.
    fn path(&self, wait: &str) -> String {
        let (name, namespace) = match self {
            Target::Server { name, namespace } => (name, namespace.as_ref()),
            Target::Node(name) => (name, None),
        };
        let scope = namespace
            .map(|namespace| format!("/namespaces/{namespace}"))
            .unwrap_or_default();
        format!("{GROUP}{scope}/servers/{}/drain?wait={wait}", encoded(name))
    }

    fn missing(&self) -> DrainError {
        let problem = match self {
            Target::Server { name, .. } if name.parse::<SocketAddr>().is_ok() => {
                format!("no Backend and no EndpointSlice has an endpoint {name}")
            }
            Target::Server { name, .. } => format!("there is no server and no node {name:?}"),
            Target::Node(name) => format!("there is no node {name:?}"),
        };
        DrainError::NoTarget { problem }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Server { name, .. } if name.parse::<SocketAddr>().is_ok() => write!(f, "endpoint {name}"),
            Target::Server { name, .. } => write!(f, "server {name}"),
            Target::Node(name) => write!(f, "node {name}"),
        }
    }
}

/// Writes an address in its canonical form.
fn target(text: &str) -> Result<String, String> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok(SocketAddr::new(address.ip().to_canonical(), address.port()).to_string());
    }
    let name = text
        .strip_prefix("node/")
        .or(text.strip_prefix("server/"))
        .unwrap_or(text);
    if name.parse::<IpAddr>().is_err() && (name.is_empty() || name.contains([':', '/'])) {
        return Err(
            "must be the name of a node or a server, a server's IP address, or an endpoint as IP:PORT".to_owned(),
        );
    }
    Ok(text.to_owned())
}
