//! What a run has found.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

/// The last line of a run, as JSON: a public interface.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Report {
    /// What drew the schedule.
    pub seed: u64,
    /// Changes of the set of endpoints, and writes that were answered.
    pub operations: u64,
    /// Faults, by kind.
    pub faults: BTreeMap<&'static str, u64>,
    /// UDP flows, TCP sessions that are held, and connections that came and went.
    pub sessions: u64,
    /// Flows that met another endpoint although theirs was in the set, proxied connections that were cut although their node lived, and
    /// forwarded connections that were lost.
    pub moved: u64,
    /// Acknowledged writes that are not there.
    pub lost_writes: u64,
    /// Writes that may or may not have been made: they had no answer in time.
    pub unknown: u64,
    /// What it comes to.
    pub verdict: Verdict,
}

/// What a run comes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// Every promise was kept, and everything that the run is for was tried.
    Ok,
    /// A promise was broken.
    Violated,
    /// The run did not try what it is for, or could not be brought to its end.
    Unknown,
}

impl Report {
    /// Of a run that could not be brought to its end.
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
