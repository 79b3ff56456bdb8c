//! Asks BIRD or FRR, through its control socket, which prefixes it advertises. Sends only `show` commands.

use std::io;
use std::path::Path;
use std::time::Duration;

use guideway_model::resource::AddressRange;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Take};
use tokio::net::UnixStream;

use crate::config::BgpDaemon;

/// The deadline of a whole query.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The most that one query reads. A daemon that advertises a full table exceeds it, and the query fails.
const MAX_BYTES: u64 = 16 << 20;

/// What a daemon tells its peers.
#[derive(Debug, Default)]
pub(super) struct Advertisements {
    /// Sessions in the state Established.
    pub(super) sessions: usize,
    /// The prefixes that at least one of them gets.
    pub(super) prefixes: Vec<AddressRange>,
}

type Connection = BufReader<Take<UnixStream>>;

/// The error is a message for a condition.
pub(super) async fn query(daemon: &BgpDaemon) -> Result<Advertisements, String> {
    let (path, result) = match daemon {
        BgpDaemon::Bird(path) => (path, tokio::time::timeout(TIMEOUT, bird(path)).await),
        BgpDaemon::Frr(path) => (path, tokio::time::timeout(TIMEOUT, frr(path)).await),
    };
    let result = result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    result.map_err(|error| {
        let remedy = match error.kind() {
            io::ErrorKind::PermissionDenied => "add the socket's group to SupplementaryGroups of the systemd unit",
            _ => "check that the daemon runs, and the section [bgp] of the node's configuration",
        };
        format!("{}: {error}; {remedy}", path.display())
    })
}

async fn connect(path: &Path) -> io::Result<Connection> {
    Ok(BufReader::new(UnixStream::connect(path).await?.take(MAX_BYTES)))
}

async fn send(connection: &mut Connection, command: &str) -> io::Result<()> {
    connection.get_mut().get_mut().write_all(command.as_bytes()).await
}

fn prefix(text: &str) -> Option<AddressRange> {
    text.contains('/').then(|| serde_json::from_value(text.into()).ok())?
}

async fn bird(path: &Path) -> io::Result<Advertisements> {
    let mut connection = connect(path).await?;
    // The greeting.
    bird_reply(&mut connection).await?;
    send(&mut connection, "show protocols\n").await?;
    let mut found = Advertisements::default();
    for line in bird_reply(&mut connection).await? {
        let columns: Vec<&str> = line.split_whitespace().collect();
        if let [name, "BGP", rest @ ..] = columns.as_slice()
            && rest.contains(&"Established")
        {
            found.sessions += 1;
            send(&mut connection, &format!("show route export '{name}'\n")).await?;
            let routes = bird_reply(&mut connection).await?;
            found.prefixes.extend(
                routes
                    .iter()
                    .filter_map(|route| prefix(route.split_whitespace().next()?)),
            );
        }
    }
    Ok(found)
}

/// The lines of one reply. Each starts with a four-digit code and `-`, or with a space; the last has a space after its code.
/// Codes from 8000 on are errors.
async fn bird_reply(connection: &mut Connection) -> io::Result<Vec<String>> {
    let mut lines = Vec::new();
    loop {
        let mut line = Vec::new();
        if connection.read_until(b'\n', &mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let line = String::from_utf8_lossy(&line);
        let code = line
            .get(..4)
            .filter(|code| code.bytes().all(|byte| byte.is_ascii_digit()));
        let text = line
            .get(if code.is_some() { 5 } else { 1 }..)
            .unwrap_or_default()
            .trim_end();
        match code {
            Some(code) if code >= "8000" => return Err(io::Error::other(format!("BIRD replies {code}"))),
            Some(_) if line.get(4..5) != Some("-") => return Ok(lines),
            _ => lines.push(text.to_owned()),
        }
    }
}

async fn frr(path: &Path) -> io::Result<Advertisements> {
    let mut connection = connect(path).await?;
    let mut found = Advertisements::default();
    let summary = frr_command(&mut connection, "show bgp summary json").await?;
    for family in ["ipv4", "ipv6"] {
        let peers = summary[format!("{family}Unicast")]["peers"].as_object();
        for (peer, _) in peers
            .into_iter()
            .flatten()
            .filter(|(_, peer)| peer["state"] == "Established")
        {
            found.sessions += 1;
            let command = format!("show bgp {family} unicast neighbors {peer} advertised-routes json");
            let reply = frr_command(&mut connection, &command).await?;
            let routes = reply["advertisedRoutes"].as_object().into_iter().flatten();
            found.prefixes.extend(routes.filter_map(|(network, _)| prefix(network)));
        }
    }
    Ok(found)
}

/// A command ends with a zero byte, and its output with three zero bytes and a status.
async fn frr_command(connection: &mut Connection, command: &str) -> io::Result<Value> {
    send(connection, &format!("{command}\0")).await?;
    let (mut output, mut trailer) = (Vec::new(), [0; 3]);
    connection.read_until(0, &mut output).await?;
    connection.read_exact(&mut trailer).await?;
    output.pop();
    serde_json::from_slice(&output).map_err(|_| io::Error::other(format!("FRR's reply to `{command}` is not JSON")))
}
