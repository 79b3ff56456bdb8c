//! The Unix socket in the data directory on which a node takes requests to upgrade, and its old processes' requests for
//! leases, one at a time.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use guideway_dataplane::plane::upgrade::Counts;
use guideway_plan::pin::PoolNumber;
use guideway_system::channel::Channel;
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};
use tokio::net::{UnixListener, UnixStream};

pub const FILE: &str = "control.sock";

/// After this long, being busy extends no timeout of an upgrade, because the process may be in an endless loop.
pub const MAX_EXTENSION: Duration = Duration::from_secs(300);

/// `sun_path` without its terminating zero.
const MAX_PATH_BYTES: usize = 107;

/// How long a client may take to send its request or to read the response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause after `accept` fails, as it does when file descriptors run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Clients and nodes of different versions exchange these, so a new field needs a default.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// `None` is the path that the node was started from.
    pub binary: Option<PathBuf>,
    pub config: PathBuf,
    /// How long the new process may make no progress.
    pub timeout: Duration,
}

/// The result of a [`Request`]: the new process, or the reason for the failure.
pub type Response = Result<Upgraded, String>;

#[derive(Debug, Serialize, Deserialize)]
pub struct Upgraded {
    pub pid: u32,
    pub version: String,
    pub sessions: Counts,
    /// From the moment that traffic was paused until the new process served and had sent its first heartbeats.
    pub pause: Duration,
}

/// An old process asks for the leases on the single writers of its sessions. The response is a list of [`DelegatedLease`].
#[derive(Debug, Serialize, Deserialize)]
pub struct LeaseRequest {
    /// Each as `NAMESPACE/NAME`.
    pub routes: BTreeSet<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct DelegatedLease {
    pub pool: PoolNumber,
    pub writer: Option<SocketAddr>,
    pub remaining: Duration,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Message {
    Upgrade(Request),
    Leases(LeaseRequest),
}

/// The listening end.
pub struct ControlSocket(UnixListener);

impl ControlSocket {
    /// Takes the old process's socket, or binds one. Only the holder of the store's lock may call it, since it replaces
    /// the file.
    pub fn open(data_dir: &Path, inherited: Option<OwnedFd>) -> io::Result<ControlSocket> {
        if let Some(socket) = inherited {
            return UnixListener::from_std(socket.into()).map(ControlSocket);
        }
        remove(data_dir);
        bind(data_dir, FILE).map(ControlSocket)
    }

    pub fn duplicate(&self) -> io::Result<OwnedFd> {
        self.0.as_fd().try_clone_to_owned()
    }

    /// The next request to upgrade, and the channel for its response. `delegate` answers requests for leases meanwhile. Cancel safe.
    pub async fn next(&self, delegate: impl Fn(&LeaseRequest) -> Vec<DelegatedLease>) -> (Request, Channel) {
        loop {
            match self.0.accept().await {
                Ok((stream, _)) => match read_request(stream) {
                    Ok((Message::Upgrade(request), channel)) => return (request, channel),
                    // The old process asks again.
                    Ok((Message::Leases(request), channel)) => drop(channel.send(&delegate(&request))),
                    // Old processes connect to find out whether the node still runs.
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
                    Err(error) => tracing::warn!(%error, "rejected a request on the control socket"),
                },
                Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
            }
        }
    }
}

fn read_request(stream: UnixStream) -> io::Result<(Message, Channel)> {
    // The request names a program that this process will run.
    let user = stream.peer_cred()?.uid();
    if user != 0 && user != geteuid().as_raw() {
        return Err(io::Error::other(format!(
            "user {user} is neither root nor the node's user"
        )));
    }
    let channel = blocking(stream, CLIENT_TIMEOUT)?;
    Ok((channel.receive::<Message>()?.message, channel))
}

/// Connects to the node that runs in `data_dir`.
pub async fn connect(data_dir: &Path, timeout: Duration) -> io::Result<Channel> {
    let (path, _directory) = socket_path(data_dir, FILE)?;
    blocking(UnixStream::connect(path).await?, timeout)
}

/// Whether an error of [`connect`] means that no node runs.
pub fn is_stopped(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
}

pub fn remove(data_dir: &Path) {
    // A file that stays refuses connections, and the next start replaces it.
    fs::remove_file(data_dir.join(FILE)).ok();
}

fn blocking(stream: UnixStream, timeout: Duration) -> io::Result<Channel> {
    let stream = stream.into_std()?;
    stream.set_nonblocking(false)?;
    let channel = Channel::new(stream);
    channel.set_timeout(timeout)?;
    Ok(channel)
}

/// Binds a socket to which only the node's user and root can connect.
pub fn bind(directory: &Path, name: &str) -> io::Result<UnixListener> {
    let (path, _directory) = socket_path(directory, name)?;
    let listener = UnixListener::bind(&path)?;
    fs::set_permissions(&path, Permissions::from_mode(0o600))?;
    Ok(listener)
}

/// A path of a socket that fits into a socket address. It is valid while the returned directory is open.
pub fn socket_path(directory: &Path, name: &str) -> io::Result<(PathBuf, Option<File>)> {
    let path = directory.join(name);
    if path.as_os_str().len() <= MAX_PATH_BYTES {
        return Ok((path, None));
    }
    let directory = File::open(directory)?;
    let path = format!("/proc/self/fd/{}/{name}", directory.as_raw_fd());
    Ok((path.into(), Some(directory)))
}
