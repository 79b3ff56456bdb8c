//! Explains why a node has no working leader.

use std::time::Duration;

use crate::config::latency::Headroom;
use crate::raft::context::Context;
use crate::raft::timeouts::REMEDY;
use crate::raft::{status, timeouts};

/// A sync that has run for this long is named as the cause.
const STALLED_SYNC: Duration = Duration::from_secs(2);

/// The voters that a node reaches, by its own pings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// Voters that answered their last ping, and this node if it votes.
    pub reachable: u64,
    /// All voters.
    pub voters: u64,
    /// The most likely reason why no leader works although a majority is reachable; `None` if none is.
    pub cause: Option<String>,
}

pub(crate) fn quorum(context: &Context) -> Quorum {
    let voters = status::status(context).voters;
    let peers = context.timeouts.peers().clone();
    let reachable = voters.iter().filter_map(|node| match peers.get(node) {
        Some(peer) => Some((*node, peer.pong.disk, peer.pong.problem.clone())),
        None => (*node == context.node_id()).then(|| (*node, context.raft.disk_latency(), context.raft.problem())),
    });
    let reachable: Vec<_> = reachable.collect();
    let faults = reachable.iter().filter_map(|(node, disk, problem)| {
        let name = context.applied.name_of(*node);
        match problem {
            Some(problem) => Some(format!("the store of {name} has failed ({problem})")),
            None => (disk.running >= STALLED_SYNC).then(|| {
                format!(
                    "an fdatasync on {name} has not returned for {} s",
                    disk.running.as_secs()
                )
            }),
        }
    });
    Quorum {
        reachable: reachable.len() as u64,
        voters: voters.len() as u64,
        cause: (2 * reachable.len() > voters.len()).then(|| cause(context, faults.collect())),
    }
}

fn cause(context: &Context, faults: Vec<String>) -> String {
    if !faults.is_empty() {
        return faults.join(", ");
    }
    let latency = timeouts::latency(context);
    match latency.headroom(&context.config.tuning) {
        Headroom::Exceeded => format!("latency exceeds the Raft timeouts: {latency}; {REMEDY}"),
        Headroom::Stretched => format!("an election is in progress, and is slow: {latency}"),
        Headroom::Ample | Headroom::Close => {
            "an election is in progress; if this persists, check that every node can reach the peer.listen address of every other".to_owned()
        }
    }
}
