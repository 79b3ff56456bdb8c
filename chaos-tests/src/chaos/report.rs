//! The report of a run.

use std::collections::BTreeMap;
use std::fmt;
use std::io::Write;
use std::process::ExitCode;

use serde::Serialize;

/// The last line of a run, as JSON: a public interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    /// The schedule's seed.
    pub seed: u64,
    /// Endpoint changes and acknowledged writes.
    pub operations: u64,
    /// Faults, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// UDP flows, long-lived TCP sessions and short connections.
    pub sessions: u64,
    /// Flows that left a valid endpoint, proxied connections that were cut on a live node, and lost forwarded
    /// connections.
    pub moved: u64,
    /// Acknowledged writes that are missing.
    pub lost_writes: u64,
    /// Writes without a response, which may have been committed.
    pub unknown: u64,
    /// The overall result.
    pub verdict: Verdict,
}

/// The overall result of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// No oracle was violated, and the run exercised what it should.
    Ok,
    /// An oracle was violated.
    Violated,
    /// The run did not exercise what it should, or could not finish.
    Unknown,
}

impl Report {
    /// Performs a run, prints its report, and returns the exit code of its verdict.
    pub fn exit_with(seed: u64, run: impl FnOnce() -> Report + Send + 'static) -> ExitCode {
        // The run moves its thread into a network namespace, and the thread must exit before that is removed.
        let report = std::thread::spawn(run)
            .join()
            .unwrap_or_else(|_| Report::unfinished(seed));
        if writeln!(std::io::stdout(), "{report}").is_err() {
            return ExitCode::from(2);
        }
        match report.verdict {
            Verdict::Ok => ExitCode::SUCCESS,
            Verdict::Violated => ExitCode::FAILURE,
            Verdict::Unknown => ExitCode::from(3),
        }
    }

    /// The report of a run that could not finish.
    pub fn unfinished(seed: u64) -> Report {
        Report {
            seed,
            operations: 0,
            faults: BTreeMap::new(),
            sessions: 0,
            moved: 0,
            lost_writes: 0,
            unknown: 0,
            verdict: Verdict::Unknown,
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = serde_json::to_string(self).map_err(|_| fmt::Error)?;
        f.write_str(&line)
    }
}
