//! Tells a slow new process from a hung one by the scheduler states of its threads. That needs no message, so it works
//! with a new process of any version, also while its binary is still being loaded.

use std::time::{Duration, Instant};
use std::{fs, io};

use guideway_admin::control::MAX_EXTENSION;
use guideway_system::channel::Channel;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// A process makes progress if it is busy in one of this many samples. The timers of an idle one stay below that.
const BUSY_ONE_IN: u32 = 4;

/// How a wait for a message ended.
pub(super) enum Waited {
    Readable,
    /// The process was idle or stopped for a whole timeout.
    Idle,
    /// The process is still busy after [`MAX_EXTENSION`].
    Busy,
}

/// Waits for a message from the process `pid`, for one `timeout` after another while it makes progress.
pub(super) fn wait(channel: &Channel, pid: u32, spawned: Instant, timeout: Duration) -> io::Result<Waited> {
    loop {
        let (start, mut samples, mut busy) = (Instant::now(), 0_u32, 0_u32);
        while samples == 0 || start.elapsed() < timeout {
            if channel.is_readable_within(SAMPLE_INTERVAL)? {
                return Ok(Waited::Readable);
            }
            samples += 1;
            busy += u32::from(is_busy(pid));
        }
        if busy < samples.div_ceil(BUSY_ONE_IN) {
            return Ok(Waited::Idle);
        }
        if spawned.elapsed() >= MAX_EXTENSION {
            return Ok(Waited::Busy);
        }
        tracing::info!(pid, "the new process is still busy; waiting for it");
    }
}

/// Whether a thread runs, or waits for a CPU or the disk (proc_pid_stat(5)). False without `/proc`.
fn is_busy(pid: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten()
        .flatten();
    let mut stats = threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok());
    stats.any(|stat| {
        stat.rsplit_once(") ")
            .is_some_and(|(_, fields)| fields.starts_with(['R', 'D']))
    })
}
