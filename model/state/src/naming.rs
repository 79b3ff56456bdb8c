//! What DNS names of endpoints stand for.
//!
//! Every node looks the names up with its own resolvers. An address that one finds joins the agreed set at once; it leaves when
//! every node that has answers has missed it for long enough, which each node finds out by its own clock. So answers that take
//! turns among many addresses, and nodes that are told different things, change nothing once everything has been seen. See
//! [`crate::state`].

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_plan::node::Incarnation;
use guideway_resources::meta::UnixMillis;
use serde::{Deserialize, Serialize};

/// What a node has found out about one name by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// Addresses of its last answer.
    pub found: BTreeSet<IpAddr>,
    /// Agreed ones that its answers have lacked for long enough to let them go.
    pub missed: BTreeSet<IpAddr>,
    /// Why it has no answer, if it has none.
    pub problem: Option<String>,
}

/// What a node reports of a name: all that it has to object, and what it adds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NameReport {
    /// Addresses that the agreed set lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub found: Vec<IpAddr>,
    /// Addresses of the set that may go, for all this node knows, ascending.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed: Vec<IpAddr>,
    /// Why it has no answer; of a longer text the first [`NameReport::PROBLEM_BYTES`] are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// What is kept of a node's last report, if it objects to something.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Objection {
    /// The start of the node that reported it.
    pub incarnation: Incarnation,
    /// Addresses that may go, ascending.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missed: Vec<IpAddr>,
    /// Why the node has no answer: then it has no say in what goes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// An address that a name no longer stands for: sessions that it has stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Departed {
    /// The address.
    pub address: IpAddr,
    /// Until when UDP flows stay with it.
    pub until: UnixMillis,
}

impl NameReport {
    /// Bytes of a problem that are kept.
    pub const PROBLEM_BYTES: usize = 160;
}
