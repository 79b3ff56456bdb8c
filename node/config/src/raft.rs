//! The table `raft`: timeouts of the replicated log.

use std::time::Duration;

use guideway_consensus::Tuning;
use guideway_system::text::duration;

use super::reader::Reader;
use super::{keys, value};

/// Timeouts of the replicated log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Raft {
    /// Time between the leader's heartbeats.
    pub heartbeat_interval: Duration,
    /// Longest time without a heartbeat before an election.
    pub election_timeout: Duration,
    /// Largest factor by which timeouts are stretched on slow hardware.
    pub max_timeout_scale: u32,
    /// How long a member may be silent before it is marked down.
    pub liveness_timeout: Duration,
    /// How long a write or a linearizable read may take.
    pub request_timeout: Duration,
}

impl Raft {
    pub(super) fn read(reader: &mut Reader<'_>) -> Option<Raft> {
        let heartbeat = reader.read(&keys::RAFT_HEARTBEAT_INTERVAL, value::raft_heartbeat_interval);
        let election = reader.read(&keys::RAFT_ELECTION_TIMEOUT, value::raft_failure_timeout);
        let max_timeout_scale = reader.read(&keys::RAFT_MAX_TIMEOUT_SCALE, value::timeout_scale);
        let liveness_timeout = reader.read(&keys::RAFT_LIVENESS_TIMEOUT, value::raft_failure_timeout);
        let request_timeout = reader.read(&keys::RAFT_REQUEST_TIMEOUT, value::raft_request_timeout);
        let (heartbeat, election) = (heartbeat?, election?);
        if election < 5 * heartbeat {
            let problem = format!(
                "{} is less than five times raft.heartbeat_interval ({}); raise it, or lower the interval",
                duration::format(election),
                duration::format(heartbeat)
            );
            reader.invalid(&keys::RAFT_ELECTION_TIMEOUT, problem);
        }
        Some(Raft {
            heartbeat_interval: heartbeat,
            election_timeout: election,
            max_timeout_scale: max_timeout_scale?,
            liveness_timeout: liveness_timeout?,
            request_timeout: request_timeout?,
        })
    }

    /// The defaults of consensus with these timeouts.
    pub fn tuning(&self) -> Tuning {
        Tuning {
            heartbeat_interval: self.heartbeat_interval,
            // The ratio of the defaults, 625 ms to 850 ms.
            election_timeout_min: self.election_timeout * 25 / 34,
            election_timeout_max: self.election_timeout,
            max_timeout_scale: self.max_timeout_scale,
            liveness_timeout: self.liveness_timeout,
            request_deadline: self.request_timeout,
            ..Tuning::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::Config;

    fn parse(lines: &str) -> Result<Tuning, String> {
        let parsed = Config::parse(Path::new("guideway.toml"), &format!("name = \"a\"\n{lines}"));
        parsed
            .map(|(config, _)| config.raft.tuning())
            .map_err(|faults| faults.to_string())
    }

    #[test]
    fn defaults_match_consensus_defaults() {
        assert_eq!(parse(""), Ok(Tuning::default()));
    }

    #[test]
    fn short_election_timeout_is_rejected() {
        let error = parse("raft.heartbeat_interval = \"200ms\"").expect_err("too close");
        assert!(
            error.contains("raft.election_timeout: 850ms is less than five times"),
            "{error}"
        );
    }
}
