//! `guideway address`: lists and moves floating addresses through the public API.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use clap::Subcommand;
use guideway_client::addresses::{GROUP, correct_holders, failures, list};
use guideway_client::nodes::nodes;
use guideway_client::{self as client, Access, Client, RequestError};
use guideway_resources::resource::{AddressUserKind, FloatingAddress};
use guideway_system::text::{columns, terminal};
use hyper::StatusCode;
use serde_json::{Value, json};

use crate::format::OutputArg;
use crate::output::first_names;
use crate::problems::Line;

/// Longer than the API waits for a quorum.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a move may take before the request is withdrawn.
const MOVE_DEADLINE: Duration = Duration::from_secs(15);

/// How long the command waits for the report, which takes about two seconds.
const REPORT_DEADLINE: Duration = Duration::from_secs(10);

const POLL: Duration = Duration::from_millis(50);

#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// List floating addresses with their address pool, users, owner and last move
    List(OutputArg),
    /// Move a Layer2 or Hook address to another node, and report the effect on its clients
    Move {
        /// Floating address to move
        address: IpAddr,
        /// Name of the new owner. Default: the first successor
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// Report how many connections would be reset, without moving the address
        #[arg(long)]
        dry_run: bool,
    },
}

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("floating address {0} not found; `guideway address list` shows those in use")]
    NotFound(IpAddr),
    #[error(
        "{0} has no successor: only a Layer2 address or one with a hook can be moved, and only to a live node that is not drained"
    )]
    NoSuccessor(IpAddr),
    #[error("{address} did not move to node {to}; `kubectl describe floatingaddress {address}` shows its conditions")]
    NotMoved { address: IpAddr, to: String },
}

/// Runs a command and returns its output.
pub(crate) async fn execute(access: Access, task: Task) -> Result<String, AddressError> {
    let client = Client::new(access, REQUEST_TIMEOUT);
    match task {
        Task::List(OutputArg { output }) => {
            let mut addresses = list(&client).await?;
            // The user's role may not include nodes.
            correct_holders(&mut addresses, &nodes(&client).await.unwrap_or_default());
            Ok(match output.document(&json!({"items": addresses})) {
                Some(document) => document,
                None if addresses.is_empty() => "No floating address is in use.\n".to_owned(),
                None => table(&addresses),
            })
        }
        Task::Move { address, to, dry_run } => move_address(&client, address.to_canonical(), to, dry_run).await,
    }
}

/// One row for each address, then their problems.
fn table(addresses: &[FloatingAddress]) -> String {
    let problems = addresses.iter().flat_map(|address| {
        failures(address).map(|one| {
            let reason = format!("{}=False ({})", one.condition_type, one.reason);
            Line {
                object: address.metadata.name.clone(),
                reason,
                text: one.message.clone(),
                since: None,
            }
        })
    });
    rows(addresses) + &super::problems::grouped(problems)
}

/// One row for each address, then the errors of their hooks.
pub(crate) fn rows(addresses: &[FloatingAddress]) -> String {
    let mut rows = vec![["ADDRESS", "POOL", "USER", "OWNER", "LAST MOVE", "REASON"].map(str::to_owned)];
    let mut problems = Vec::new();
    for address in addresses {
        let (name, status) = (&address.metadata.name, &address.status);
        let users = status.users.iter().map(|user| match user.kind {
            AddressUserKind::Api => "API".to_owned(),
            AddressUserKind::Nat => "NAT".to_owned(),
            AddressUserKind::Gateway | AddressUserKind::Service => user.key().to_string(),
        });
        let last = status.last_move.as_ref();
        let cells = [
            name.clone(),
            status.pool.clone(),
            first_names(&Vec::from_iter(users)),
            status.nodes.join(","),
            last.map(|last| last.time.to_string()).unwrap_or_default(),
            last.map(|last| last.reason.to_string()).unwrap_or_default(),
        ];
        rows.push(cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell }));
        let failing = status.hook.as_ref().filter(|hook| hook.failures > 0);
        if let Some((hook, error)) = failing.and_then(|hook| Some((&hook.name, hook.last_error.clone()?))) {
            problems.push(Line {
                object: name.clone(),
                reason: format!("hook {hook}"),
                text: error,
                since: None,
            });
        }
    }
    columns::aligned(&rows, "") + &super::problems::grouped(problems)
}

/// Waits for the report of the move that `moved` shows. Empty if none comes in time.
async fn report(client: &Client, path: &str, moved: &FloatingAddress) -> String {
    let deadline = Instant::now() + REPORT_DEADLINE;
    while Instant::now() < deadline {
        let now: FloatingAddress = client.read(path).await.unwrap_or_else(|_| moved.clone());
        if now.status.epoch != moved.status.epoch {
            break;
        }
        if let Some(report) = now.status.last_move.and_then(|last| last.report) {
            return format!("  {}\n", terminal::field(&report.to_string()).replace("; ", "\n  "));
        }
        tokio::time::sleep(POLL).await;
    }
    String::new()
}

async fn move_address(
    client: &Client,
    address: IpAddr,
    to: Option<String>,
    dry_run: bool,
) -> Result<String, AddressError> {
    let path = format!("{GROUP}/floatingaddresses/{address}");
    let before: FloatingAddress = client.read(&path).await.map_err(|error| match error {
        RequestError::Refused {
            status: StatusCode::NOT_FOUND,
            ..
        } => AddressError::NotFound(address),
        error => error.into(),
    })?;
    let successor = before.status.successors.first().cloned();
    let to = to.or(successor).ok_or(AddressError::NoSuccessor(address))?;
    if before.status.owner.as_ref() == Some(&to) {
        return Ok(format!("{address} is already on node {to}\n"));
    }
    let request = |to: Value| json!({"spec": {"moveTo": to}});
    let query = if dry_run { "?dryRun=All" } else { "" };
    let (_, warnings) = client
        .merge_patch(&format!("{path}{query}"), &request(to.as_str().into()))
        .await?;
    client::warn(&warnings);
    if dry_run {
        return Ok(format!("{address} would move to node {to} (dry run)\n"));
    }
    let deadline = Instant::now() + MOVE_DEADLINE;
    loop {
        // The API may be on the address that is moving, so a request can fail on the way.
        match client.read::<FloatingAddress>(&path).await {
            Ok(now) if now.status.owner.as_ref() == Some(&to) => {
                return Ok(format!(
                    "{address} moved to node {to}\n{}",
                    report(client, &path, &now).await
                ));
            }
            Ok(now) if now.spec.move_to.as_ref() != Some(&to) => return Err(AddressError::NotMoved { address, to }),
            _ if Instant::now() >= deadline => {
                client.merge_patch(&path, &request(Value::Null)).await?;
                return Err(AddressError::NotMoved { address, to });
            }
            _ => tokio::time::sleep(POLL).await,
        }
    }
}
