//! Splice pipes: leased while bytes are in them, kept ready between leases, bounded over all workers and divided between
//! namespaces.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use guideway_accounting::{ListenerCounters, Shares};
use guideway_plan::fair;
use rustix::pipe::PipeFlags;

use crate::core::time::Micros;
use crate::state::Shared;

/// The pipe size. Smaller pipes make splicing slower than copying.
pub(super) const PIPE_BYTES: usize = 1 << 20;
/// Empty pipes that a worker pools until it is idle; further ones are closed.
const MAX_POOLED: usize = 8;
/// The backoff after pipe creation fails.
const REFUSAL_PAUSE: std::time::Duration = std::time::Duration::from_secs(1);

/// A pipe of [`PIPE_BYTES`].
#[derive(Debug)]
pub(super) struct Pipe {
    pub(super) read: OwnedFd,
    pub(super) write: OwnedFd,
}

/// One worker's pipes.
#[derive(Debug)]
pub(super) struct Pipes {
    shared: Arc<Shared>,
    pooled: Vec<Pipe>,
    refused_until: Micros,
}

impl Pipes {
    pub(super) fn new(shared: Arc<Shared>) -> Pipes {
        Pipes {
            shared,
            pooled: Vec::new(),
            refused_until: Micros(0),
        }
    }

    /// An empty pipe; `None` when all are in use, the listener's namespace has its share, or the kernel allows no more.
    pub(super) fn lease(&mut self, listener: &ListenerCounters, now: Micros) -> Option<Pipe> {
        let shared = &self.shared;
        let held = leased_pipes(shared, listener).load(Ordering::Relaxed);
        if held > 0 && shared.guards.fair_share.namespaces() > 1 {
            let free = shared.pipes.limit().saturating_sub(shared.pipes.used()) + self.pooled.len();
            if !fair::admits(held, free) {
                Shares::count_exceeded("pipes", listener.names.namespace());
                return None;
            }
        }
        let pipe = self.take(now)?;
        leased_pipes(&self.shared, listener).fetch_add(1, Ordering::Relaxed);
        Some(pipe)
    }

    fn take(&mut self, now: Micros) -> Option<Pipe> {
        if let Some(pipe) = self.pooled.pop() {
            return Some(pipe);
        }
        if now < self.refused_until || !self.shared.pipes.try_take_one() {
            return None;
        }
        match create() {
            Ok(pipe) => Some(pipe),
            Err(errno) => {
                self.shared.pipes.release(1);
                self.refused_until = now.after(REFUSAL_PAUSE);
                tracing::debug!(%errno, "failed to create a 1 MiB splice pipe; bulk transfers fall back to copying");
                None
            }
        }
    }

    /// Takes back an empty pipe.
    pub(super) fn give_back(&mut self, listener: &ListenerCounters, pipe: Pipe) {
        if self.pooled.len() < MAX_POOLED {
            leased_pipes(&self.shared, listener).fetch_sub(1, Ordering::Relaxed);
            self.pooled.push(pipe);
        } else {
            self.discard(listener, pipe);
        }
    }

    /// Closes the pooled pipes.
    pub(super) fn release(&mut self) {
        self.shared.pipes.release(self.pooled.drain(..).count());
    }

    /// Closes a pipe that may hold bytes.
    pub(super) fn discard(&mut self, listener: &ListenerCounters, pipe: Pipe) {
        drop(pipe);
        self.shared.pipes.release(1);
        leased_pipes(&self.shared, listener).fetch_sub(1, Ordering::Relaxed);
    }
}

/// Counts a leased pipe that the previous process has handed over, beyond the budget if need be.
pub(super) fn adopt(shared: &Shared, listener: &ListenerCounters) {
    shared.pipes.take(1);
    leased_pipes(shared, listener).fetch_add(1, Ordering::Relaxed);
}

fn leased_pipes<'a>(shared: &Shared, listener: &'a ListenerCounters) -> &'a AtomicUsize {
    &listener.namespace_usage(&shared.guards.fair_share).pipes
}

fn create() -> Result<Pipe, rustix::io::Errno> {
    let (read, write) = rustix::pipe::pipe_with(PipeFlags::NONBLOCK | PipeFlags::CLOEXEC)?;
    rustix::pipe::fcntl_setpipe_size(&write, PIPE_BYTES)?;
    Ok(Pipe { read, write })
}
