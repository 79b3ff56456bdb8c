//! `spec.singleWriter` and `status.writer` of a Backend.

use std::net::SocketAddr;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::time_span::{DurationBounds, GatewayDuration};
use crate::meta::{Timestamp, UnixMillis};
use crate::validation::FieldErrors;

const LEASE_DURATION: Duration = Duration::from_secs(3);
const HOLD_NEW_SESSIONS: Duration = Duration::from_secs(10);

/// How long the first epoch waits for the Backend's first endpoint, once another has passed its check.
const FIRST_ENDPOINT_WAIT_SECONDS: i64 = 3;

/// Sends all connections to one endpoint, the writer, and never lets clients' data reach two endpoints at once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SingleWriter {
    /// How long a node passes data to the writer without hearing from a quorum, and so how long a change of the writer waits for an
    /// unreachable node. From 1s to 1m. Default 3s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_duration: Option<GatewayDuration>,
    /// How long a new connection waits for a writer before it is refused. Up to 5m. Default 10s.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold_new_sessions: Option<GatewayDuration>,
}

/// The writer of a Backend with `singleWriter`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct WriterStatus {
    /// Whether there is a writer.
    pub phase: WriterPhase,
    /// The writer; set only in the phase Open.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub endpoint: Option<SocketAddr>,
    /// The number of the current or last epoch; 0 before the first writer.
    pub epoch: u64,
    /// Since when it has had this writer, or none.
    pub since: Timestamp,
    /// The writer of the last epoch that has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub previous: Option<SocketAddr>,
    /// The endpoints that may be the writer, in order of preference.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub eligible: Vec<SocketAddr>,
    /// IDs of the nodes that may hold a lease of this epoch.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lease_holders: Vec<u64>,
    /// The longest `leaseDuration` of this epoch.
    pub longest_lease_milliseconds: u64,
    /// The switchover in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub switchover: Option<SwitchoverStatus>,
}

/// Whether a Backend has a writer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum WriterPhase {
    /// An epoch is open, and nodes may take leases.
    Open,
    /// The epoch has ended, and some nodes may still hold a lease.
    Fencing,
    /// No node holds a lease. The next epoch waits for an eligible endpoint, or for a switchover.
    #[default]
    Vacant,
}

/// A switchover in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "RunningSwitchover")]
pub struct SwitchoverStatus {
    /// The name that its client has chosen.
    pub name: String,
    /// How far it has come.
    pub phase: SwitchoverPhase,
    /// The endpoint that is to be the writer. Default: any but the previous one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub to: Option<SocketAddr>,
    /// About when the cluster abandons it without a further step, and takes any eligible endpoint.
    pub expires: Timestamp,
}

/// The progress of a switchover. New connections wait in every phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum SwitchoverPhase {
    /// The writer keeps its connections, so that those which have just begun can log in.
    Holding,
    /// The epoch has ended, and no other opens.
    Fenced,
    /// The next epoch opens once the wanted writer is eligible.
    Selecting,
}

impl SingleWriter {
    /// `leaseDuration`, or its default.
    pub fn lease_duration(&self) -> Duration {
        (self.lease_duration.as_ref()).map_or(LEASE_DURATION, GatewayDuration::length)
    }

    /// `holdNewSessions`, or its default.
    pub fn hold_new_sessions(&self) -> Duration {
        (self.hold_new_sessions.as_ref()).map_or(HOLD_NEW_SESSIONS, GatewayDuration::length)
    }

    pub(super) fn check(&self, path: &str, errors: &mut FieldErrors) {
        DurationBounds::LEASE.check(self.lease_duration.as_ref(), &format!("{path}.leaseDuration"), errors);
        DurationBounds::HOLD.check(
            self.hold_new_sessions.as_ref(),
            &format!("{path}.holdNewSessions"),
            errors,
        );
    }
}

impl WriterStatus {
    /// The end of the first epoch's wait for the first endpoint, while it waits. The endpoints of a new Backend pass their first checks
    /// in any order.
    pub fn first_endpoint_deadline(&self) -> Option<Timestamp> {
        (self.epoch == 0 && !self.eligible.is_empty() && self.switchover.is_none()).then_some(Timestamp {
            unix_seconds: self.since.unix_seconds.saturating_add(FIRST_ENDPOINT_WAIT_SECONDS),
        })
    }

    /// When it changes without any other cause.
    pub fn next_timer(&self) -> Option<UnixMillis> {
        let expires = self.switchover.as_ref().map(|switchover| switchover.expires);
        expires.or(self.first_endpoint_deadline()).map(UnixMillis::from)
    }

    /// Why there is no writer; `None` if there is one.
    pub fn vacancy(&self) -> Option<&'static str> {
        match (self.phase, &self.switchover) {
            (WriterPhase::Open, _) => None,
            (_, Some(_)) => Some("a switchover is in progress"),
            (WriterPhase::Fencing, None) => Some("the nodes are giving up their leases for the previous writer"),
            (WriterPhase::Vacant, None) if self.eligible.is_empty() => Some("no endpoint is eligible"),
            (WriterPhase::Vacant, None) => Some("the first endpoint has not passed its check yet"),
        }
    }
}
