//! A peer's report of cluster-wide limits.

use guideway_dataplane::core::cluster_limits::{Coordinator, Definition, INTERVAL, Report};
use guideway_dataplane::core::time::Micros;
use guideway_plan::NodeId;

/// A report survives a round trip, and no numbers in it make a node claim more than the limit.
pub(crate) fn check(bytes: &[u8]) {
    const LIMIT: u32 = 100;
    let Some(report) = Report::decode(bytes) else { return };
    assert_eq!(Report::decode(&report.encode()).as_ref(), Some(&report));
    let (own, peer) = (NodeId(!report.node.0), report.node);
    let mut coordinator = Coordinator::new(own, 0);
    coordinator.set_members(&[own, peer], Micros(0));
    let limits = report.limits.keys().cloned();
    coordinator.set_limits(limits.map(|key| (key, Definition::connections(LIMIT, true))).collect());
    let round = coordinator.begin_round(Micros(0)).report.sequence;
    coordinator.handle_response(peer, round, Some(report), Micros(0));
    let answer = coordinator.begin_round(Micros(0).after(INTERVAL)).report;
    let mut usages = answer.limits.values().flat_map(|usages| usages.values());
    assert!(usages.all(|usage| usage.claim <= LIMIT));
}
