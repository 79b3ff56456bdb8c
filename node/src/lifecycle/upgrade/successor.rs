//! The new process, as the old one sees it.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::time::{Duration, Instant};

use guideway_system::channel::Channel;
use guideway_system::text::duration;

use super::progress::{self, Waited};
use super::protocol::Message;
use crate::system::notify;
use crate::system::sections::Sections;

/// The exit code of a binary that does not know `--handover`.
const USAGE: i32 = 2;

/// How long the last message of a process that has gone is waited for.
const LAST_MESSAGE_TIMEOUT: Duration = Duration::from_millis(100);

/// Why the new process did not take over.
#[derive(Debug, thiserror::Error)]
pub(super) enum SuccessorError {
    #[error("cannot run {}: {source}; the node's user must be able to run it inside the unit's sandbox", path.display())]
    Spawn { path: PathBuf, source: io::Error },
    #[error("the new process failed while {step}: {reason}")]
    Failed { step: &'static str, reason: String },
    #[error(
        "the new process did not respond for {} while {step}, and was killed; see the node's log, or allow more time with \
         --timeout",
        duration::format(*timeout)
    )]
    Hung { step: &'static str, timeout: Duration },
    #[error(
        "the new process did not respond for {} while {step}, and was killed so that traffic resumes; try again when the \
         node has less load",
        duration::format(*timeout)
    )]
    PausedTooLong { step: &'static str, timeout: Duration },
    #[error(
        "the new process was still {step} after {}, and was killed; reduce the node's load, or allow more time with \
         --timeout 600",
        duration::format(guideway_admin::control::MAX_EXTENSION)
    )]
    TooSlow { step: &'static str },
    #[error("the new binary is too old: it cannot take over from a running node; restart the node to run it")]
    TooOld,
    #[error("the new process ended ({status}) while {step}; see the node's log")]
    Exited { step: &'static str, status: ExitStatus },
    #[error("cannot exchange messages with the new process while {step}: {source}")]
    Channel { step: &'static str, source: io::Error },
}

/// A child whose standard input is the other end of the channel. It stays in this process's cgroup and sandbox.
pub(super) struct Successor {
    pub(super) child: Child,
    channel: Channel,
    spawned: Instant,
    /// While traffic is paused, no timeout is extended.
    pub(super) is_traffic_paused: bool,
    step: &'static str,
    timeout: Duration,
}

impl Successor {
    pub(super) fn spawn(binary: &Path, config: &Path, stop_with: Option<i32>) -> Result<Successor, SuccessorError> {
        let spawn = || -> io::Result<Successor> {
            let (near, far) = UnixStream::pair()?;
            let mut command = Command::new(binary);
            command.args(["run", "--handover", "--config"]).arg(config);
            command.args(stop_with.map(|pid| format!("--stop-with={pid}")));
            command.env_remove(notify::WATCHDOG_PID).stdin(OwnedFd::from(far));
            Ok(Successor {
                child: command.spawn()?,
                channel: Channel::new(near),
                spawned: Instant::now(),
                is_traffic_paused: false,
                step: "starting",
                timeout: Duration::ZERO,
            })
        };
        spawn().map_err(|source| SuccessorError::Spawn {
            path: binary.to_owned(),
            source,
        })
    }

    /// Sets the next step's name, for errors, and its timeout.
    pub(super) fn begin(&mut self, step: &'static str, timeout: Duration) -> Result<(), SuccessorError> {
        (self.step, self.timeout) = (step, timeout);
        self.channel.set_timeout(timeout).map_err(|error| self.explain(error))
    }

    pub(super) fn send(&mut self, message: &Message) -> Result<(), SuccessorError> {
        self.send_with(message, &[], &[])
    }

    pub(super) fn send_with(
        &mut self,
        message: &Message,
        payload: &[u8],
        descriptors: &[BorrowedFd<'_>],
    ) -> Result<(), SuccessorError> {
        let sent = self.channel.send_with(message, payload, descriptors);
        sent.map_err(|error| self.explain(error))
    }

    pub(super) fn send_sections(&mut self, sections: &Sections) -> Result<(), SuccessorError> {
        for (name, section) in sections.iter() {
            let descriptors: Vec<_> = section.descriptors.iter().map(AsFd::as_fd).collect();
            self.send_with(&Message::Section { name: name.clone() }, &section.payload, &descriptors)?;
        }
        Ok(())
    }

    /// Receives the next message, and fails if `wanted` returns `None` for it.
    pub(super) fn wait_for<T>(&mut self, wanted: impl FnOnce(Message) -> Option<T>) -> Result<T, SuccessorError> {
        let (step, timeout) = (self.step, self.timeout);
        if !self.is_traffic_paused {
            match progress::wait(&self.channel, self.child.id(), self.spawned, timeout) {
                Ok(Waited::Readable) => {}
                Ok(Waited::Idle) => return Err(SuccessorError::Hung { step, timeout }),
                Ok(Waited::Busy) => return Err(SuccessorError::TooSlow { step }),
                Err(error) => return Err(self.explain(error)),
            }
        }
        match self.channel.receive::<Message>().map(|frame| frame.message) {
            Ok(Message::Failed { reason }) => Err(SuccessorError::Failed { step, reason }),
            Ok(message) => wanted(message).ok_or_else(|| self.explain(io::Error::other("unexpected message"))),
            Err(error) => Err(self.explain(error)),
        }
    }

    /// Returns once the process is gone, and with it its lock on the store and its copies of the sockets.
    pub(super) fn kill(&mut self) -> io::Result<ExitStatus> {
        self.child.kill()?;
        self.child.wait()
    }

    fn explain(&mut self, source: io::Error) -> SuccessorError {
        use io::ErrorKind::{BrokenPipe, ConnectionReset, TimedOut, UnexpectedEof, WouldBlock};
        let (step, timeout) = (self.step, self.timeout);
        match source.kind() {
            WouldBlock | TimedOut if self.is_traffic_paused => return SuccessorError::PausedTooLong { step, timeout },
            WouldBlock | TimedOut => return SuccessorError::Hung { step, timeout },
            BrokenPipe | ConnectionReset | UnexpectedEof => {}
            _ => return SuccessorError::Channel { step, source },
        }
        let last = (self.channel.set_timeout(LAST_MESSAGE_TIMEOUT)).and_then(|()| self.channel.receive::<Message>());
        if let Ok(Message::Failed { reason }) = last.map(|frame| frame.message) {
            return SuccessorError::Failed { step, reason };
        }
        // Its end of the channel closes only as it exits, so this does not change its status.
        match self.kill() {
            Ok(status) if status.code() == Some(USAGE) => SuccessorError::TooOld,
            Ok(status) => SuccessorError::Exited { step, status },
            Err(_) => SuccessorError::Channel { step, source },
        }
    }
}
