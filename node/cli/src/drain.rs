//! `guideway drain` and `undrain`: create, follow and delete the Drains of an endpoint, a server or a node.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use clap::{Args, ValueEnum};
use guideway_client::addresses::GROUP;
use guideway_client::change_set::{ChangeSet, delete_all};
use guideway_client::list::matching;
use guideway_client::nodes::NODES;
use guideway_client::{self as client, Client, RequestError};
use guideway_system::text::percent::encoded;
use hyper::StatusCode;
use serde_json::{Value, json};

use super::manifest;
use super::wait::{self, Progress, WaitError, condition, message, report};

const DRAINS: &str = "/apis/guideway.dev/v1alpha1/drains";

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("closing").args(["close_after", "close_idle"]).multiple(true))]
pub(super) struct DrainArgs {
    /// An endpoint as IP:PORT, every port of a server as IP, or the name of a node
    #[arg(value_parser = target)]
    target: Target,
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
    /// An endpoint as IP:PORT, every port of a server as IP, or the name of a node
    #[arg(value_parser = target)]
    target: Target,
    /// Return once the drain is deleted
    #[arg(long)]
    no_wait: bool,
    /// How long to wait until the endpoint is healthy or the node is ready
    #[arg(long, value_name = "DURATION", default_value = "30s", conflicts_with = "no_wait")]
    #[arg(value_parser = wait::positive_duration)]
    timeout: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    Endpoint(SocketAddr),
    /// On the command line also the IP address of a server; see [`resolve`].
    Node(String),
}

/// Why a target was not drained or undrained.
#[derive(Debug, thiserror::Error)]
pub(super) enum DrainError {
    #[error("{}", with_flags(&.0.message()))]
    Request(#[from] RequestError),
    #[error(
        "{problem}; `guideway get backends,endpointslices -A` lists endpoints, and `guideway get nodes` lists nodes"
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
    let stored = matching(client, DRAINS, None).await?;
    let targets = resolve(client, &args.target, &stored, true).await?;
    let (mut paths, mut new) = (Vec::new(), Vec::new());
    for target in &targets {
        match drains_of(&stored, target).first() {
            Some(drain) => paths.push(path_of(drain)),
            None => new.push(checked_manifest(client, args, target).await?),
        }
    }
    let existing = paths.len();
    client::warn(&create(client, &new).await?);
    paths.extend(new.iter().map(path_of));
    for path in &paths[..existing] {
        client::warn(&client.merge_patch(path, &args.patch()).await?.1);
    }
    if args.close_idle.is_some() {
        report(
            "--close-idle cannot see an open transaction, and closes no DirectReturn session, whose replies pass no node",
        );
    }
    let lines = |state: &str| {
        String::from_iter(
            targets
                .iter()
                .flat_map(|target| [target.to_string(), format!(" {state}\n")]),
        )
    };
    if args.no_wait {
        return Ok(lines("is draining"));
    }
    let target = Vec::from_iter(targets.iter().map(ToString::to_string)).join(", ");
    report(&format!(
        "draining {target}; Ctrl-C stops waiting, and `guideway undrain` cancels the drain"
    ));
    let poll = || async {
        for path in &paths {
            if let pending @ Progress::Pending(_) = poll_drain(client, path).await? {
                return Ok(pending);
            }
        }
        Ok(Progress::Done(()))
    };
    match wait::until(args.timeout, poll).await {
        Ok(()) => Ok(lines("is drained")),
        Err(WaitError::Request(error)) if error.has_status(StatusCode::NOT_FOUND) => Err(DrainError::Cancelled(target)),
        Err(cause) => Err(DrainError::Unfinished { target, cause }),
    }
}

/// Deletes every Drain of the target, and waits until it takes sessions.
pub(super) async fn undrain(client: &Client, args: &UndrainArgs) -> Result<String, DrainError> {
    let stored = matching(client, DRAINS, None).await?;
    let targets = resolve(client, &args.target, &stored, false).await?;
    let drains = Vec::from_iter(targets.iter().flat_map(|target| drains_of(&stored, target)));
    client::warn(&match drains.as_slice() {
        [] => return Err(DrainError::NotDrained(args.target.clone())),
        [drain] => client.delete(&path_of(drain)).await?.1,
        drains => delete_all(client, drains, false).await?,
    });
    let mut text = String::new();
    for target in targets {
        if args.no_wait {
            text += &format!("the Drain of {target} is deleted\n");
            continue;
        }
        match wait::until(Some(args.timeout), || poll_service(client, &target)).await {
            Ok(state) => text += &format!("{target} {state}\n"),
            Err(cause) => return Err(DrainError::NotInService { target, cause }),
        }
    }
    Ok(text)
}

/// The target itself, or for a server's IP address its endpoints: those with a Drain, and `with_routes` those of every route.
async fn resolve(
    client: &Client,
    target: &Target,
    drains: &[Value],
    with_routes: bool,
) -> Result<Vec<Target>, DrainError> {
    let server = match target {
        Target::Node(name) => name.parse::<IpAddr>().ok().map(|ip| (name, ip.to_canonical())),
        Target::Endpoint(_) => None,
    };
    let Some((name, ip)) = server else {
        return Ok(vec![target.clone()]);
    };
    // A node may be named by its address.
    if client
        .find(&format!("{NODES}/{}", encoded(name)))
        .await
        .is_ok_and(|node| node.is_some())
    {
        return Ok(vec![target.clone()]);
    }
    let mut targets = BTreeSet::from_iter(drains.iter().filter_map(Target::of));
    if with_routes {
        for pool in matching(client, &format!("{GROUP}/pools"), None).await? {
            let endpoints = pool["status"]["endpoints"].as_array().into_iter().flatten();
            targets.extend(
                endpoints
                    .filter_map(|one| one["endpoint"].as_str()?.parse().ok())
                    .map(Target::endpoint),
            );
        }
    }
    targets.retain(|target| matches!(target, Target::Endpoint(address) if address.ip() == ip));
    if targets.is_empty() {
        let problem = format!(
            "no endpoint at {ip} {}",
            if with_routes {
                "belongs to a route"
            } else {
                "has a Drain"
            }
        );
        return Err(DrainError::NoTarget { problem });
    }
    Ok(Vec::from_iter(targets))
}

async fn checked_manifest(client: &Client, args: &DrainArgs, target: &Target) -> Result<Value, DrainError> {
    let mut spec = args.settings();
    spec["target"] = target.manifest();
    let name = (target.to_string().to_lowercase())
        .replace(']', "")
        .replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let metadata = json!({ "name": name.trim_end_matches('-') });
    let drain = manifest::object("guideway.dev/v1alpha1", "Drain", &metadata, &spec);
    // With --force the API would store a Drain of an unknown target. Here that is a typing error, and the real target would keep its sessions.
    let mut forced = drain.clone();
    forced["spec"]["force"] = json!(true);
    let tried = client.post(&format!("{DRAINS}?dryRun=All"), &forced).await?;
    let accepted = condition(&tried["status"], "Accepted");
    if accepted["status"] == "False" {
        let problem = message(accepted).to_owned();
        return Err(DrainError::NoTarget { problem });
    }
    Ok(drain)
}

/// Creates all of the Drains or none, and returns the warnings.
async fn create(client: &Client, drains: &[Value]) -> Result<Vec<String>, RequestError> {
    let change = ChangeSet {
        namespace: "default",
        objects: drains,
        manager: "guideway-drain",
        force: false,
    };
    match drains {
        [] => Ok(Vec::new()),
        [drain] => Ok(client.post_warned(DRAINS, drain).await?.1),
        _ => Ok(change.apply(client).await?.warnings),
    }
}

/// References to the target's Drains, whoever created them.
fn drains_of(drains: &[Value], target: &Target) -> Vec<Value> {
    let own = drains.iter().filter(|drain| Target::of(drain).as_ref() == Some(target));
    own.map(|drain| manifest::reference("guideway.dev/v1alpha1", "Drain", &drain["metadata"]))
        .collect()
}

fn path_of(drain: &Value) -> String {
    format!(
        "{DRAINS}/{}",
        encoded(drain["metadata"]["name"].as_str().unwrap_or("-"))
    )
}

async fn poll_drain(client: &Client, path: &str) -> Result<Progress<()>, RequestError> {
    let drain = client.get(path).await?;
    let drained = condition(&drain["status"], "Drained");
    if drained["status"] == "True" {
        return Ok(Progress::Done(()));
    }
    let awaited = with_flags(message(drained));
    Ok(Progress::Pending(match drain["status"]["estimatedEnd"].as_str() {
        Some(end) => format!("{awaited}; estimated end {end}"),
        None => awaited,
    }))
}

/// A message of the API, with this command's flags in place of a Drain's fields.
fn with_flags(message: &str) -> String {
    let flags = [
        ("set spec.force", "use --force"),
        ("spec.deadline with atDeadline: Close", "--close-after DURATION"),
        ("spec.closeIdleAfter would", "--close-idle DURATION would"),
        ("spec.affinity: Move", "--reset keep-affinity"),
    ];
    (flags.iter()).fold(message.to_owned(), |text, (field, flag)| text.replace(field, flag))
}

/// Polls once. When done, returns the target's state.
async fn poll_service(client: &Client, target: &Target) -> Result<Progress<&'static str>, RequestError> {
    const IN_SERVICE: &str = "is in service";
    let address = match target {
        Target::Endpoint(address) => address.to_string(),
        Target::Node(name) => {
            let Some(node) = client.find(&format!("{NODES}/{}", encoded(name))).await? else {
                return Ok(Progress::Done("is no longer drained, and is not a member"));
            };
            let ready = condition(&node["status"], "Ready");
            return Ok(if ready["status"] == "True" {
                Progress::Done(IN_SERVICE)
            } else {
                Progress::Pending(format!("{target} is not ready: {}", message(ready)))
            });
        }
    };
    let mut state = "is no longer drained, and no route uses it";
    for pool in matching(client, &format!("{GROUP}/pools"), None).await? {
        let mut endpoints = pool["status"]["endpoints"].as_array().into_iter().flatten();
        let Some(endpoint) = endpoints.find(|endpoint| endpoint["endpoint"] == address.as_str()) else {
            continue;
        };
        let problem = match endpoint["standing"].as_str() {
            _ if endpoint["rows"] != endpoint["nextRows"] => "waits for the nodes to activate the new table",
            Some("Down") => "fails its health check",
            Some("Draining") => "is terminating, or its Backend has a Drain",
            _ => {
                state = IN_SERVICE;
                continue;
            }
        };
        let route = pool["spec"]["route"].as_str().unwrap_or_default();
        return Ok(Progress::Pending(format!("{target} of {route} {problem}")));
    }
    Ok(Progress::Done(state))
}

impl DrainArgs {
    /// The merge patch for an existing Drain.
    fn patch(&self) -> Value {
        let mut spec = self.settings();
        for (setting, field) in [
            (Setting::CloseAfter, "deadline"),
            (Setting::CloseAfter, "atDeadline"),
            (Setting::CloseIdle, "closeIdleAfter"),
            (Setting::KeepAffinity, "affinity"),
            (Setting::Rate, "pace"),
            (Setting::Force, "force"),
        ] {
            if self.reset.contains(&setting) && spec.get(field).is_none() {
                spec[field] = Value::Null;
            }
        }
        json!({ "spec": spec })
    }

    /// The fields of `spec` that flags set.
    fn settings(&self) -> Value {
        let mut spec = json!({});
        if let Some(deadline) = &self.close_after {
            spec["deadline"] = json!(deadline);
            spec["atDeadline"] = json!("Close");
        }
        if let Some(idle) = &self.close_idle {
            spec["closeIdleAfter"] = json!(idle);
        }
        if self.keep_affinity {
            spec["affinity"] = json!("Keep");
        }
        if let Some(rate) = self.rate {
            spec["pace"] = json!({ "sessionsPerSecond": rate });
        }
        if self.force {
            spec["force"] = json!(true);
        }
        spec
    }
}

impl Target {
    fn endpoint(address: SocketAddr) -> Target {
        Target::Endpoint(SocketAddr::new(address.ip().to_canonical(), address.port()))
    }

    /// The target of a Drain; `None` if it is a Backend.
    fn of(drain: &Value) -> Option<Target> {
        let target = &drain["spec"]["target"];
        if let Some(name) = target["node"]["name"].as_str() {
            return Some(Target::Node(name.to_owned()));
        }
        let ip = target["endpoint"]["ip"].as_str()?.parse().ok()?;
        let port = u16::try_from(target["endpoint"]["port"].as_u64()?).ok()?;
        Some(Target::endpoint(SocketAddr::new(ip, port)))
    }

    /// `spec.target` of a Drain.
    fn manifest(&self) -> Value {
        match self {
            Target::Endpoint(address) => json!({ "endpoint": { "ip": address.ip(), "port": address.port() } }),
            Target::Node(name) => json!({ "node": { "name": name } }),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Endpoint(address) => write!(f, "endpoint {address}"),
            Target::Node(name) => write!(f, "node {name}"),
        }
    }
}

fn target(text: &str) -> Result<Target, String> {
    if let Ok(address) = text.parse() {
        return Ok(Target::endpoint(address));
    }
    let name = text.strip_prefix("node/").unwrap_or(text);
    if name.parse::<IpAddr>().is_err() && (name.is_empty() || name.contains([':', '/'])) {
        let rule = "must be the name of a node, a server's IP address, or an endpoint as IP:PORT; `guideway get endpointhealths` shows the \
                    addresses of DNS endpoints";
        return Err(rule.to_owned());
    }
    Ok(Target::Node(name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn target_round_trips_through_drain_spec() {
        for (text, shown) in [
            ("10.0.0.1:80", "endpoint 10.0.0.1:80"),
            ("[::ffff:10.0.0.1]:80", "endpoint 10.0.0.1:80"),
            ("[2001:db8::1]:80", "endpoint [2001:db8::1]:80"),
            ("box-1", "node box-1"),
            ("node/box-1", "node box-1"),
        ] {
            let parsed = target(text).expect(text);
            assert_eq!(parsed.to_string(), shown);
            assert_eq!(
                Target::of(&json!({ "spec": { "target": parsed.manifest() } })),
                Some(parsed)
            );
        }
        for wrong in ["", "node/", "db.example:80", "backend/db", "10.0.0.1:"] {
            assert!(target(wrong).is_err(), "{wrong}");
        }
    }
}
