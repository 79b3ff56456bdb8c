//! Finds out whether the node reaches the endpoints of each route: by ping, and by TCP SYN where pings are filtered.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use guideway_forwarding::ProbeResults;
use guideway_plan::fair;
use guideway_plan::pin::PoolNumber;
use guideway_vip::{Groups, Pinger, Reachability};

use crate::data_path::DataPath;

/// Distinct sets of endpoints that are probed. The floating addresses get equal shares, and further routes count as reachable.
const MAX_GROUPS: usize = 128;

/// A route on a floating address.
pub(super) struct Target {
    pub(super) address: IpAddr,
    pub(super) route: String,
    pub(super) endpoints: Vec<SocketAddr>,
    /// Their addresses.
    pub(super) hosts: Vec<IpAddr>,
    pub(super) is_nat: bool,
    pub(super) pool: PoolNumber,
    pub(super) has_single_writer: bool,
    /// `None` without a single writer or without a health check.
    pub(super) passes_writer_check: Option<bool>,
}

#[derive(Default)]
pub(super) struct Probes {
    pinger: Option<Pinger>,
    /// The hosts to ping, and the number of groups that are left out.
    ping_groups: (BTreeSet<Vec<IpAddr>>, usize),
    syn_groups: Groups<SocketAddr>,
    /// The endpoints that got a SYN in the last round.
    sent: BTreeSet<SocketAddr>,
    pub(super) results: ProbeResults,
}

impl Probes {
    pub(super) fn set_targets(&mut self, targets: &[Target]) {
        self.ping_groups = bounded(targets.iter().map(|target| (target.address, target.hosts.clone())));
    }

    /// Evaluates the last round and starts the next.
    pub(super) async fn round(&mut self, data_path: &DataPath, targets: &[Target]) {
        if self.pinger.is_none() {
            self.pinger = Pinger::open().ok();
        }
        let (groups, skipped) = self.ping_groups.clone();
        if let Some(pinger) = &mut self.pinger {
            pinger.round(groups);
        }
        let pings = self.pinger.as_ref().map(Pinger::groups);
        let filtered = (targets.iter()).filter(|target| pings.is_none_or(|pings| pings.is_filtered(&target.hosts)));
        let (groups, skipped_syns) = bounded(filtered.map(|target| (target.address, target.endpoints.clone())));
        metrics::gauge!(crate::telemetry::metrics::list::REACHABILITY_GROUPS_SKIPPED.name)
            .set(skipped.max(skipped_syns) as f64);
        let results = data_path.block_on_forwarder(|forwarder| forwarder.probe_results());
        self.results = results.await.unwrap_or_default();
        let next = self.syn_groups.round(groups, self.results.answered.as_ref());
        if !(next.is_empty() && self.sent.is_empty()) {
            self.sent.clone_from(&next);
            let send = data_path.block_on_forwarder(move |forwarder| forwarder.probe_endpoints(&next));
            send.await;
        }
    }

    pub(super) fn reachability(&self, target: &Target) -> Reachability<()> {
        let pings = self.pinger.as_ref().map(Pinger::groups);
        let pinged = pings.map(|pings| pings.reachability(&target.hosts));
        // A new writer may never have answered this node.
        let is_writer_silent = target.has_single_writer
            && !target.endpoints.is_empty()
            && pings.is_some_and(|pings| pings.is_filtered(&target.hosts));
        match (
            pinged.unwrap_or_default(),
            self.syn_groups.reachability(&target.endpoints),
        ) {
            _ if target.passes_writer_check == Some(false) => Reachability::Lost,
            (Reachability::Reached(_), _) | (_, Reachability::Reached(_)) => Reachability::Reached(()),
            (Reachability::Lost, _) | (_, Reachability::Lost) => Reachability::Lost,
            _ if target.passes_writer_check == Some(true) => Reachability::Reached(()),
            _ if is_writer_silent && self.syn_groups.is_filtered(&target.endpoints) => Reachability::Lost,
            (Reachability::Unknown, Reachability::Unknown) => Reachability::Unknown,
        }
    }

    /// Whether all probed endpoints of a NAT route ignore the node's source address. Only those of the listener's family count.
    pub(super) fn is_source_blocked(&self, target: &Target) -> bool {
        let usable = (target.endpoints.iter()).filter(|endpoint| endpoint.is_ipv4() == target.address.is_ipv4());
        let mut usable = usable.peekable();
        target.is_nat && usable.peek().is_some() && usable.all(|endpoint| self.results.blocked.contains(endpoint))
    }
}

/// The groups to probe, and the number of the others.
fn bounded<T: Ord>(groups: impl Iterator<Item = (IpAddr, Vec<T>)>) -> (BTreeSet<Vec<T>>, usize) {
    let (mut probed, mut skipped) = (BTreeSet::new(), BTreeSet::new());
    for (_, group) in fair::interleave(BTreeSet::from_iter(groups), |(address, _)| *address) {
        if probed.len() < MAX_GROUPS {
            probed.insert(group);
        } else if !probed.contains(&group) {
            skipped.insert(group);
        }
    }
    (probed, skipped.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_of_one_address_do_not_displace_those_of_another() {
        let greedy = (0..200).map(|group| (IpAddr::from([192, 0, 2, 1]), vec![group]));
        let (probed, skipped) = bounded(greedy.chain([(IpAddr::from([192, 0, 2, 2]), vec![999])]));
        assert!(probed.contains(&vec![999]));
        assert_eq!((probed.len(), skipped), (MAX_GROUPS, 201 - MAX_GROUPS));
    }
}
