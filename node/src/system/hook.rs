//! Runs an executable from the configuration file in a process group of its own. Dropping the future kills the group.

use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::process::{ChildStderr, Command};
use tokio::time::timeout;

/// Bytes at the end of a hook's standard error that are kept.
const OUTPUT_BYTES: usize = 400;

/// How long standard error is read after the hook has ended. A process that has left the group may keep it open.
const OUTPUT_GRACE: Duration = Duration::from_millis(200);

/// Why a call failed. `output` is the end of its standard error, after a colon unless it is empty.
#[derive(Debug)]
pub(crate) enum HookError {
    Run(std::io::Error),
    Exit { status: ExitStatus, output: String },
    Timeout { after: Duration, output: String },
}

/// Kills a process group when it is dropped.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        // It fails when every process has ended.
        let _empty = self.0.map(|group| kill_process_group(group, Signal::KILL).is_err());
    }
}

pub(crate) async fn run(path: &Path, arguments: &[&str], after: Duration) -> Result<(), HookError> {
    let mut child = command(path).args(arguments).spawn().map_err(HookError::Run)?;
    let group = Group(child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())));
    let (stderr, mut tail) = (child.stderr.take(), Vec::new());
    let exit = async {
        let status = timeout(after, child.wait()).await;
        drop(group);
        status
    };
    let status = {
        let (mut exit, mut reading) = (std::pin::pin!(exit), std::pin::pin!(read_tail(stderr, &mut tail)));
        tokio::select! {
            () = &mut reading => exit.await,
            status = &mut exit => {
                let _is_open = timeout(OUTPUT_GRACE, reading).await.is_err();
                status
            }
        }
    };
    let output = one_line(&tail);
    match status {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(HookError::Exit { status, output }),
        Ok(Err(error)) => Err(HookError::Run(error)),
        Err(_) => Err(HookError::Timeout { after, output }),
    }
}

fn command(path: &Path) -> Command {
    let mut command = Command::new(path);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    // With the unit's `NotifyAccess=all`, systemd would take the hook's notifications for the node's.
    command.env_remove("NOTIFY_SOCKET").process_group(0);
    command
}

async fn read_tail(stderr: Option<ChildStderr>, tail: &mut Vec<u8>) {
    let Some(mut stderr) = stderr else { return };
    let mut buffer = vec![0; 4096];
    while let Ok(length @ 1..) = stderr.read(&mut buffer).await {
        tail.extend(&buffer[..length]);
        tail.drain(..tail.len().saturating_sub(OUTPUT_BYTES));
    }
}

/// Without control characters, and after a colon unless it is empty.
fn one_line(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output).replace(char::is_control, " ");
    match text.trim() {
        "" => String::new(),
        text => format!(": {text}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_has_no_control_characters() {
        assert_eq!(one_line(b"a\x1b[2J\nb\n"), ": a [2J b");
    }
}
