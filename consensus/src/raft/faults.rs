//! The faults of a member's disk, clock and peer port. `guideway status`, `/readyz` and the metrics all take them from here.

use std::time::{Duration, Instant};

use guideway_plan::{Explanation, NodeId};

use crate::raft::context::Context;
use crate::raft::{leader_contact, time};
use crate::runtime::clock;

/// A write that takes this long means a hung disk, and not a slow one.
const HUNG_WRITE: Duration = Duration::from_secs(10);

const SYNCHRONIZE: &str = "synchronize every node's clock with NTP";

/// A fault of a member's host.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HostFault {
    /// In CamelCase, like the reason of a condition.
    pub reason: &'static str,
    /// The cause in a few words, for those who may not see the details.
    pub summary: &'static str,
    /// The cause with its effect, and the remedy.
    pub explanation: Explanation,
}

/// Why this node's store takes no writes, if it has failed or hangs.
pub(crate) fn store_failure(context: &Context) -> Option<String> {
    let running = context.raft.disk_latency().running;
    let hung = || {
        format!(
            "a write to {:?} has not returned for {} s; check the disk",
            context.config.data_dir,
            running.as_secs()
        )
    };
    context.raft.failure().or_else(|| (running >= HUNG_WRITE).then(hung))
}

/// The faults of this node, the worst first.
pub(crate) fn own(context: &Context) -> Vec<HostFault> {
    let fault = |reason, summary, cause: String, remedy: &str| HostFault {
        reason,
        summary,
        explanation: Explanation::new(cause, remedy),
    };
    let mut faults = Vec::from_iter(store_failure(context).map(|problem| {
        let message = format!("its store takes no writes, so it serves its last configuration: {problem}");
        fault(
            "StoreFailed",
            "its store has failed",
            message,
            "repair the disk, and restart the node",
        )
    }));
    let space = context.space.report();
    if space.free_bytes < space.mark_bytes {
        let [free, mark] = [space.free_bytes, space.mark_bytes].map(|bytes| bytes >> 20);
        let message = format!(
            "{:?} has {free} MiB free, and the cluster refuses changes below {mark} MiB (store.free_space_mark)",
            space.path
        );
        faults.push(fault("DiskFull", "its disk is full", message, "free space there"));
    }
    if let Some(skew) = time::skew(context, clock::now()) {
        let message = format!("its clock is {skew} the cluster's, so it misjudges when certificates and tokens expire");
        faults.push(fault("ClockSkew", "its clock is wrong", message, SYNCHRONIZE));
    }
    if context.timeouts.pings().is_own_port_blocked(Instant::now()) && !leader_contact::has_recent_contact(context) {
        faults.push(peer_port_blocked(&context.config.facts.peer_address));
    }
    let state = context.applied.current().state;
    if time::behind_state(context).is_some()
        && let Some(skew) = time::skew(context, state.time())
    {
        let message = format!(
            "the cluster's time is {skew} the clocks, so Bans and joins may be refused and deadlines come late"
        );
        let remedy = format!(
            "if the clocks are wrong, {SYNCHRONIZE}, and if they are right, the leader sets it back within a minute"
        );
        faults.push(fault(
            "ClusterTimeAhead",
            "the cluster's time is ahead of its clock",
            message,
            &remedy,
        ));
    }
    faults
}

/// The fault of a member that runs, but cannot be reached at its peer address.
fn peer_port_blocked(address: &str) -> HostFault {
    HostFault {
        reason: "PeerPortBlocked",
        summary: "its peer port is blocked",
        explanation: Explanation::new(
            format!("it runs, but the other nodes cannot connect to {address}, so it gets no configuration"),
            "open that TCP port for them in its firewall",
        ),
    }
}

/// The fault of a peer that this node cannot ask: its port is blocked, or one of the two takes the other's certificate for expired.
/// Members renew theirs long before.
pub(crate) fn of_peer(context: &Context, node: NodeId, is_running: bool) -> Option<HostFault> {
    let is_blocked = context.timeouts.pings().is_blocked(node, Instant::now())
        || (is_running && !context.timeouts.peers().contains_key(&node));
    if is_blocked && !context.timeouts.has_expired_certificate(node) {
        return Some(peer_port_blocked(
            &context.applied.current().state.node(node)?.facts.peer_address,
        ));
    }
    context.timeouts.has_expired_certificate(node).then(|| HostFault {
        reason: "ClockSkew",
        summary: "its clock is wrong",
        explanation: Explanation::new(
            format!(
                "its clock differs so much from that of {} that one takes the other's certificate for expired",
                context.config.facts.name
            ),
            SYNCHRONIZE,
        ),
    })
}
