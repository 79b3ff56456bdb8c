//! Resource limits and usage of this process.

use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// File descriptors that the process may open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DescriptorLimit {
    /// The previous soft limit.
    pub before: u64,
    /// The current soft limit; `u64::MAX` means unlimited.
    pub now: u64,
}

/// Raises the soft limit of file descriptors to the hard one: a relayed session costs two.
pub(crate) fn raise_descriptor_limit() -> io::Result<DescriptorLimit> {
    let limit = getrlimit(Resource::Nofile);
    let before = limit.current.unwrap_or(u64::MAX);
    let now = limit.maximum.unwrap_or(u64::MAX);
    if before < now {
        let raised = Rlimit {
            current: limit.maximum,
            maximum: limit.maximum,
        };
        setrlimit(Resource::Nofile, raised)?;
    }
    Ok(DescriptorLimit { before, now })
}

/// A sample of `/proc/self`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ProcessStats {
    pub(crate) start_time_seconds: f64,
    pub(crate) cpu_seconds: f64,
    pub(crate) resident_bytes: f64,
    pub(crate) virtual_bytes: f64,
    pub(crate) open_fds: f64,
    pub(crate) max_fds: f64,
    pub(crate) threads: f64,
}

impl ProcessStats {
    /// Reads `/proc/self/stat` (proc_pid_stat(5)) and counts `/proc/self/fd`.
    pub(crate) fn read() -> io::Result<ProcessStats> {
        let stat = std::fs::read_to_string("/proc/self/stat")?;
        let uptime = std::fs::read_to_string("/proc/uptime")?;
        let open_fds =
            guideway_dataplane::open_descriptors().ok_or_else(|| io::Error::other("cannot read /proc/self/fd"))?;
        let max_fds = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let mut stats = parse(&stat, &uptime, unix_seconds())
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "cannot parse /proc/self/stat"))?;
        stats.open_fds = number(open_fds);
        stats.max_fds = number(max_fds);
        Ok(stats)
    }
}

fn unix_seconds() -> f64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0.0, |since| since.as_secs_f64())
}

/// Gauges are floats; counts of this process stay far below 2^53.
fn number(count: u64) -> f64 {
    count as f64
}

/// The command name may hold spaces and parentheses, so fields are counted after the last `)`: there
/// the state is field 3.
fn parse(stat: &str, uptime: &str, now: f64) -> Option<ProcessStats> {
    let (_, rest) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = rest.split_whitespace().collect();
    let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok().map(self::number);
    let ticks = number(rustix::param::clock_ticks_per_second());
    let page = number(rustix::param::page_size() as u64);
    let uptime: f64 = uptime.split_whitespace().next()?.parse().ok()?;
    Some(ProcessStats {
        start_time_seconds: now - uptime + field(22)? / ticks,
        cpu_seconds: (field(14)? + field(15)?) / ticks,
        resident_bytes: field(24)? * page,
        virtual_bytes: field(23)?,
        threads: field(20)?,
        open_fds: 0.0,
        max_fds: 0.0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_this_process() {
        let stats = ProcessStats::read().expect("/proc is mounted");
        assert!(stats.resident_bytes > 100_000.0, "{stats:?}");
        assert!(stats.threads >= 1.0, "{stats:?}");
        assert!(stats.open_fds >= 3.0 && stats.open_fds <= stats.max_fds, "{stats:?}");
        let age = unix_seconds() - stats.start_time_seconds;
        assert!((-1.0..3600.0).contains(&age), "{stats:?}");
    }

    #[test]
    fn command_name_cannot_shift_fields() {
        let fields = (3..=30).map(|field| field.to_string()).collect::<Vec<_>>().join(" ");
        let stat = format!("42 (a) b) 7) {fields}");
        let stats = parse(&stat, "1000.00 1.0", 5000.0).expect("well-formed");
        assert_eq!(stats.threads, 20.0);
        assert!(stats.resident_bytes >= 24.0 * 4096.0);
    }

    #[test]
    fn soft_limit_becomes_hard_one() {
        let limit = raise_descriptor_limit().expect("raising to the hard limit needs no privilege");
        assert_eq!(getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX), limit.now);
    }
}
