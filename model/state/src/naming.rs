//! DNS resolution results for endpoint names.
//!
//! Every node resolves the names itself. An address joins the replicated set as soon as one node finds it. It is
//! removed once every node that gets answers misses it, so split-horizon DNS causes no churn.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_plan::node::Incarnation;
use guideway_resources::meta::UnixMillis;
use serde::{Deserialize, Serialize};

/// One node's resolution state for a name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The addresses in the last DNS response.
    pub found: BTreeSet<IpAddr>,
    /// Replicated addresses that have been absent long enough to be removed.
    pub missed: BTreeSet<IpAddr>,
    /// The resolution error, if any.
    pub problem: Option<String>,
}

/// A node's report for a name: new addresses, and all of its removal votes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NameReport {
    /// Addresses to add to the replicated set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub found: Vec<IpAddr>,
    /// Addresses that this node votes to remove, ascending.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed: Vec<IpAddr>,
    /// The resolution error, truncated to `NameReport::PROBLEM_BYTES`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The removal votes or the error from a node's last report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DownVote {
    /// The reporting node's incarnation.
    pub incarnation: Incarnation,
    /// Addresses that the node votes to remove, ascending.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed: Vec<IpAddr>,
    /// The resolution error. A node with an error does not vote on removals.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// An address that a name no longer resolves to. It keeps its existing sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Departed {
    /// The address.
    pub address: IpAddr,
    /// When its UDP flows are moved to other endpoints.
    pub until: UnixMillis,
}

impl NameReport {
    /// Maximum length of an error message in bytes.
    pub(crate) const PROBLEM_BYTES: usize = 160;
}
