//! Ends this process when another one ends, so that a demo's nodes do not outlive it.
//!
//! Each watch has a thread that sleeps in poll(2) until its process ends, or this one does.

use std::io;
use std::os::fd::OwnedFd;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, Signal, getppid, pidfd_open, set_parent_process_death_signal};
use tokio::sync::watch;

/// Watches one process.
pub struct ParentWatch {
    gone: watch::Receiver<bool>,
}

/// Why a process cannot be watched.
#[derive(Debug, thiserror::Error)]
#[error("cannot watch process {pid}: {source}; if it has exited, omit --stop-with")]
pub struct ParentWatchError {
    pid: i32,
    source: io::Error,
}

impl ParentWatch {
    /// Watches `pid`. If it is the parent, the kernel also kills this process in the moment the parent is gone, even
    /// when this one hangs.
    pub fn of(pid: i32) -> Result<ParentWatch, ParentWatchError> {
        let arm = || -> io::Result<ParentWatch> {
            let wanted = Pid::from_raw(pid).ok_or(io::ErrorKind::InvalidInput)?;
            if getppid() == Some(wanted) {
                set_parent_process_death_signal(Some(Signal::KILL))?;
            }
            // Opened after the signal is armed, so a parent that ended in between is found missing here.
            ParentWatch::watch(wanted)
        };
        arm().map_err(|source| ParentWatchError { pid, source })
    }

    /// Watches `pid` without arming the parent-death signal.
    pub fn watch(pid: Pid) -> io::Result<ParentWatch> {
        let descriptor = pidfd_open(pid, PidfdFlags::empty())?;
        let (ended, gone) = watch::channel(false);
        std::thread::Builder::new().name("guardian".to_owned()).spawn(move || {
            wait_for_end(&descriptor);
            ended.send_replace(true);
        })?;
        Ok(ParentWatch { gone })
    }

    /// Returns when the process has ended.
    pub async fn gone(&self) {
        // If the watcher thread has died, treat the process as exited.
        self.gone.clone().wait_for(|gone| *gone).await.ok();
    }
}

/// A process descriptor becomes readable when its process has ended (pidfd_open(2)).
fn wait_for_end(descriptor: &OwnedFd) {
    loop {
        let mut wanted = [PollFd::new(descriptor, PollFlags::IN)];
        match poll(&mut wanted, None) {
            Err(Errno::INTR) => {}
            Err(error) => {
                tracing::warn!(%error, "failed to watch the --stop-with process; assuming that it has exited");
                return;
            }
            Ok(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};
    use std::time::Duration;

    #[tokio::test]
    async fn process_exit_is_detected() {
        let mut child = Command::new("cat").stdin(Stdio::piped()).spawn().expect("cat starts");
        let parent_watch = ParentWatch::of(i32::try_from(child.id()).expect("a pid")).expect("it runs");
        let mut gone = std::pin::pin!(parent_watch.gone());
        assert!(futures_util::FutureExt::now_or_never(gone.as_mut()).is_none());
        child.kill().expect("it runs");
        tokio::time::timeout(Duration::from_secs(20), gone)
            .await
            .expect("its end is noticed");
        child.wait().expect("it ended");
    }

    #[tokio::test]
    async fn missing_process_is_an_error() {
        let mut child = Command::new("true").spawn().expect("true starts");
        let pid = i32::try_from(child.id()).expect("a pid");
        child.wait().expect("it ends");
        let error = ParentWatch::of(pid).err().expect("it has ended");
        assert!(error.to_string().contains("--stop-with"), "{error}");
    }
}
