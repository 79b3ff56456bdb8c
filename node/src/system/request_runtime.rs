//! The async runtime of the API and the metrics server.
//!
//! A list, export or backup takes CPU time in proportion to the state. On threads of its own it cannot delay Raft's
//! tasks and heartbeats.

use std::io;
use std::num::NonZero;
use std::sync::{Mutex, PoisonError};

use tokio::runtime::{Builder, Handle, Runtime};

/// At least two, so that one large request does not hold up `/readyz`.
const MIN_THREADS: usize = 2;
const MAX_THREADS: usize = 4;

/// Starts the runtime at the first call; nodes of one process share it.
pub(crate) fn handle() -> io::Result<Handle> {
    static RUNTIME: Mutex<Option<Runtime>> = Mutex::new(None);
    let mut runtime = RUNTIME.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(runtime) = &*runtime {
        return Ok(runtime.handle().clone());
    }
    let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
    let started = Builder::new_multi_thread()
        .worker_threads(cpus.clamp(MIN_THREADS, MAX_THREADS))
        .thread_name("requests")
        .enable_all()
        .build()?;
    Ok(runtime.insert(started).handle().clone())
}
