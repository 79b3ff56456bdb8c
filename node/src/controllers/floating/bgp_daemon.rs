//! Asks BIRD or FRR, through its control socket, which prefixes it advertises. Sends only `show` commands.

use std::io;
use std::path::Path;
use std::time::Duration;

use guideway_config::BgpDaemon;
use guideway_resources::resource::AddressRange;
use guideway_vip::bgp::{self, BirdLine};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Take};
use tokio::net::UnixStream;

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

async fn bird(path: &Path) -> io::Result<Advertisements> {
    let mut connection = connect(path).await?;
    // The greeting.
    bird_reply(&mut connection).await?;
    send(&mut connection, "show protocols\n").await?;
    let mut found = Advertisements::default();
    for line in bird_reply(&mut connection).await? {
        if let Some(name) = bgp::bird_session(&line) {
            found.sessions += 1;
            send(&mut connection, &format!("show route export '{name}'\n")).await?;
            let routes = bird_reply(&mut connection).await?;
            found
                .prefixes
                .extend(routes.iter().filter_map(|route| bgp::bird_prefix(route)));
        }
    }
    Ok(found)
}

/// The lines of one reply.
async fn bird_reply(connection: &mut Connection) -> io::Result<Vec<String>> {
    let mut lines = Vec::new();
    loop {
        let mut line = Vec::new();
        if connection.read_until(b'\n', &mut line).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        match BirdLine::parse(&line) {
            BirdLine::Error(code) => return Err(io::Error::other(format!("BIRD replies {code}"))),
            BirdLine::End => return Ok(lines),
            BirdLine::Text(text) => lines.push(text),
        }
    }
}

async fn frr(path: &Path) -> io::Result<Advertisements> {
    let mut connection = connect(path).await?;
    let mut found = Advertisements::default();
    for (family, peer) in frr_command(&mut connection, "show bgp summary json", bgp::frr_sessions).await? {
        found.sessions += 1;
        let command = format!("show bgp {family} unicast neighbors {peer} advertised-routes json");
        found
            .prefixes
            .extend(frr_command(&mut connection, &command, bgp::frr_prefixes).await?);
    }
    Ok(found)
}

/// A command ends with a zero byte, and its output with three zero bytes and a status.
async fn frr_command<T>(connection: &mut Connection, command: &str, parse: fn(&[u8]) -> Option<T>) -> io::Result<T> {
    send(connection, &format!("{command}\0")).await?;
    let (mut output, mut trailer) = (Vec::new(), [0; 3]);
    connection.read_until(0, &mut output).await?;
    connection.read_exact(&mut trailer).await?;
    output.pop();
    parse(&output).ok_or_else(|| io::Error::other(format!("FRR's reply to `{command}` is not JSON")))
}
