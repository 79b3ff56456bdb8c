//! Lets Drains and Bans reach the sessions of old processes. Each listens on a Unix socket beside its file, and takes one request for each
//! connection.

use std::io;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use guideway_admin::control;
use guideway_dataplane::{CloseReason, DataPlane, IdleSession};
use guideway_plan::session::{LocalSessionId, SessionRow};
use guideway_system::channel::Channel;
use serde::{Deserialize, Serialize};

use super::{DIRECTORY, processes, socket_name};

const TIMEOUT: Duration = Duration::from_secs(2);

/// Rows or IDs in one message, which keeps it within the limit of a [`Channel`].
const BATCH: usize = 500;

/// The process that has a session: `None` for the one that runs the node, or else the PID of an old one.
pub(crate) type Process = Option<u32>;

/// Processes of successive versions exchange these.
#[derive(Serialize, Deserialize)]
enum Request {
    /// The response is batches of rows, and an empty one at the end. Without that, some are missing.
    List,
    /// The response to these is the number of sessions that were closed.
    Drain(Vec<LocalSessionId>),
    DrainIdle(Vec<IdleSession>),
    Ban(Vec<LocalSessionId>),
}

/// The ways in which sessions are closed.
#[derive(Clone, Copy)]
pub(crate) enum Close<'a> {
    Drain(&'a [LocalSessionId]),
    DrainIdle(&'a [IdleSession]),
    Ban(&'a [LocalSessionId]),
}

/// The sessions of all processes of a node. Every call blocks.
#[derive(Clone, Copy)]
pub(crate) struct AllSessions<'a> {
    pub(crate) data_dir: &'a Path,
    pub(crate) data_plane: &'a DataPlane,
}

impl AllSessions<'_> {
    /// Shows each session to `visit`. Those of a worker or process that times out are missing.
    pub(crate) fn visit(self, mut visit: impl FnMut(Process, SessionRow)) {
        self.data_plane.visit_sessions(|row| visit(None, row));
        let _is_partial = self.visit_old(visit).is_err();
    }

    /// The same for the old processes alone, with an error if some are missing.
    pub(crate) fn visit_old(self, mut visit: impl FnMut(Process, SessionRow)) -> io::Result<()> {
        let others = processes(self.data_dir)
            .into_keys()
            .filter(|pid| *pid != std::process::id());
        let results = Vec::from_iter(others.map(|pid| {
            let channel = match self.ask(pid, &Request::List) {
                // It has just exited.
                Err(error) if control::is_stopped(&error) => return Ok(()),
                channel => channel?,
            };
            loop {
                let rows: Vec<SessionRow> = channel.receive()?.message;
                if rows.is_empty() {
                    return Ok(());
                }
                rows.into_iter().for_each(|row| visit(Some(pid), row));
            }
        }));
        results.into_iter().collect()
    }

    /// Closes sessions of one process, and returns how many.
    pub(crate) fn close(self, process: Process, close: Close<'_>) -> usize {
        let Some(pid) = process else {
            return close_own(self.data_plane, close);
        };
        let requests: Vec<Request> = match close {
            Close::Drain(ids) => ids.chunks(BATCH).map(|ids| Request::Drain(ids.to_vec())).collect(),
            Close::DrainIdle(idle) => idle
                .chunks(BATCH)
                .map(|idle| Request::DrainIdle(idle.to_vec()))
                .collect(),
            Close::Ban(ids) => ids.chunks(BATCH).map(|ids| Request::Ban(ids.to_vec())).collect(),
        };
        let closed = |request| io::Result::Ok(self.ask(pid, request)?.receive::<usize>()?.message);
        requests.iter().map_while(|request| closed(request).ok()).sum()
    }

    fn ask(self, pid: u32, request: &Request) -> io::Result<Channel> {
        let (path, _directory) = control::socket_path(&self.data_dir.join(DIRECTORY), &socket_name(pid))?;
        let channel = Channel::new(UnixStream::connect(path)?);
        channel.set_timeout(TIMEOUT)?;
        channel.send(request)?;
        Ok(channel)
    }
}

fn close_own(data_plane: &DataPlane, close: Close<'_>) -> usize {
    let answer = match close {
        Close::Drain(ids) => data_plane.close_sessions(ids, CloseReason::Drained),
        Close::DrainIdle(idle) => data_plane.close_idle_sessions(idle, CloseReason::Drained),
        Close::Ban(ids) => data_plane.close_sessions(ids, CloseReason::Banned),
    };
    answer.found
}

/// The old process's side of one connection. Blocks.
pub(crate) fn respond(stream: UnixStream, data_plane: &DataPlane) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    let channel = Channel::new(stream);
    channel.set_timeout(TIMEOUT)?;
    let closed = match channel.receive::<Request>()?.message {
        Request::List => {
            let answer = data_plane.sessions(|_| true);
            answer.found.chunks(BATCH).try_for_each(|rows| channel.send(&rows))?;
            return if answer.silent == 0 {
                channel.send(&Vec::<SessionRow>::new())
            } else {
                Ok(())
            };
        }
        Request::Drain(ids) => close_own(data_plane, Close::Drain(&ids)),
        Request::DrainIdle(idle) => close_own(data_plane, Close::DrainIdle(&idle)),
        Request::Ban(ids) => close_own(data_plane, Close::Ban(&ids)),
    };
    channel.send(&closed)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rows of a response are those of `peer-rpc.txt`.
    #[test]
    fn requests_match_the_release() {
        let golden = include_str!("../../../../chaos-tests/released/0.7.0/formats/old-process-requests.txt");
        assert_eq!(golden.lines().count(), 4);
        for line in golden.lines() {
            let request: Request = serde_json::from_str(line).expect("a request");
            assert_eq!(serde_json::to_string(&request).expect("JSON"), line);
        }
    }
}
