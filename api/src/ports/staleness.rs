//! The state of a node without a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use guideway_plan::NodeId;
use guideway_resources::meta::{Timestamp, UnixMillis};

/// How old a node's state is, and what the node knows without the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Staleness {
    /// When the state was last known to be current.
    pub since: UnixMillis,
    /// Voters that the node reaches, itself included.
    pub reachable: u64,
    /// All voters.
    pub voters: u64,
    /// The node that serves the API.
    pub node: NodeId,
    /// The peers whose failover heartbeats it receives.
    pub heard: BTreeSet<NodeId>,
    /// The owner of each floating address by those heartbeats. For a BGP address, the node itself if it holds the address.
    pub owners: BTreeMap<IpAddr, NodeId>,
}

impl Staleness {
    /// Whether enough voters answer for a quorum, so that the cause is not their absence.
    pub(crate) fn reaches_majority(&self) -> bool {
        2 * self.reachable > self.voters
    }

    /// The warning of every response.
    pub(crate) fn warning(&self, now: Timestamp) -> String {
        let state = match self.reaches_majority() {
            true => "no leader: this node has none, although the other voters answer it".to_owned(),
            false => format!(
                "no quorum: this node has no leader and reaches {} of {} voters",
                self.reachable, self.voters
            ),
        };
        let age = (now.unix_seconds - Timestamp::from(self.since).unix_seconds).max(0);
        format!("{state}; its data may be up to {age} s old")
    }
}
