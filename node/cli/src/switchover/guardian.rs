//! Ends the command of a switchover if the CLI is killed. The cluster reopens the old writer a few seconds later, and the command must not
//! demote it then.
//!
//! The guardian is a second process, because a killed one can do nothing, and the kernel's parent-death signal reaches no grandchild.

use std::io;
use std::process::Stdio;
use std::time::{Duration, Instant};

use guideway_system::process_tree::ProcessTree;
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};
use tokio::time::sleep;

use super::POLL_INTERVAL;
use crate::exit::Failure;

/// The hidden subcommand that runs [`watch`].
pub(crate) const COMMAND: &str = "switchover-guardian";

/// Well below the time after which the cluster abandons a switchover.
const KILL_DELAY: Duration = Duration::from_secs(1);

/// A running guardian. Dropping it leaves the command alone.
pub(super) struct Guardian(Child);

impl Guardian {
    /// It has its own process group, so that the terminal's signals do not end it.
    pub(super) fn start() -> io::Result<Guardian> {
        let mut command = Command::new("/proc/self/exe");
        command.arg(COMMAND).stdin(Stdio::piped()).stdout(Stdio::null());
        command.process_group(0).kill_on_drop(true).spawn().map(Guardian)
    }

    pub(super) async fn guard(&mut self, pid: u32) -> io::Result<()> {
        match &mut self.0.stdin {
            Some(pipe) => pipe.write_all(pid.to_string().as_bytes()).await,
            None => Err(io::ErrorKind::BrokenPipe.into()),
        }
    }
}

/// Reads a process ID from standard input, and ends that process with its descendants once the input is closed.
pub(crate) async fn watch() -> Result<(), Failure> {
    let text = io::read_to_string(io::stdin()).unwrap_or_default();
    let Ok(pid) = text.parse() else { return Ok(()) };
    let (mut tree, kill_at) = (ProcessTree::of(pid), Instant::now() + KILL_DELAY);
    tree.terminate();
    while tree.is_running() && Instant::now() < kill_at {
        sleep(POLL_INTERVAL).await;
    }
    tree.kill();
    Ok(())
}
