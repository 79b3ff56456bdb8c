//! Standby endpoints whose sessions are to be closed because a primary endpoint is back.

use std::net::SocketAddr;
use std::time::Duration;

use guideway_plan::node::Protocol;
use guideway_resources::kind::Kind;
use guideway_resources::probe::{CheckTarget, Probe};

use super::State;

/// The standby endpoints of one backendRef with `failback: Close`, while a primary endpoint of it takes sessions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueFailback {
    /// `namespace/name` of the route.
    pub route: String,
    /// Protocol of its sessions.
    pub protocol: Protocol,
    /// The standby endpoints.
    pub standby: Vec<SocketAddr>,
    /// The primary endpoints that are UP, each with its active check; never empty.
    pub primaries: Vec<CheckTarget>,
}

impl DueFailback {
    /// The longest that a node's check takes to find a dead primary endpoint down. A younger session may be on a standby endpoint
    /// because of a failure that the check has not seen yet.
    pub fn detection_time(&self) -> Duration {
        let times = self.primaries.iter().map(|CheckTarget { check, .. }| {
            let probe_ms = (check.interval_ms.saturating_add(check.timeout_ms))
                .saturating_add(check.options.connect_timeout_ms.unwrap_or(0));
            probe_ms.saturating_mul(u64::from(check.unhealthy_threshold))
        });
        Duration::from_millis(times.max().unwrap_or(0))
    }
}

impl State {
    /// Where sessions on standby endpoints are to be closed, as far as the cluster knows.
    pub fn due_failbacks(&self) -> Vec<DueFailback> {
        let mut due = Vec::new();
        // A record lists its standby endpoints with those that are draining.
        for (route, _) in self
            .pool_records()
            .iter()
            .filter(|(_, record)| !record.draining.is_empty())
        {
            let Some(desired) = self.desired_pool_of(route) else {
                continue;
            };
            for (standby, mut primaries) in desired.closed_on_failback() {
                primaries.retain(|watched| {
                    let is_up =
                        !matches!(watched.check.probe, Probe::Sessions | Probe::Agent) && !self.is_down(watched);
                    is_up && self.takes_sessions(route, watched.endpoint)
                });
                if primaries.is_empty() {
                    continue;
                }
                due.push(DueFailback {
                    route: format!("{}/{}", route.namespace, route.name),
                    protocol: match route.kind {
                        Kind::UdpRoute => Protocol::Udp,
                        _ => Protocol::Tcp,
                    },
                    standby,
                    primaries,
                });
            }
        }
        due
    }
}
