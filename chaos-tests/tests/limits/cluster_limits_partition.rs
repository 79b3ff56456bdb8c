//! Promise: in a partition, the majority has the whole of a cluster-wide limit and a node that is cut off has its share.
//! Afterwards nothing is admitted until the cluster is below the limit again.
//!
//! Needs root, which makes network namespaces, and the tools: ip, nft.

use guideway_chaos_tests::Cluster;

use crate::limits::cluster_limits::{ALL, LIMIT, Service};

const PEERS_LOST: &str = "guideway_dataplane_cluster_limit_peers_lost";
const CUT_OFF: &str = "guideway_dataplane_cluster_limit_cut_off";

#[test]
fn cut_off_node_falls_back_to_its_share() {
    let cluster = Cluster::start_in_boxes(&[], 32_768..=60_999);
    let service = Service::limited(&cluster);
    let [first, second] = [0, 1].map(|node| cluster.listener(node, 0).ip());
    cluster.in_box(
        2,
        &format!(
            "nft 'add table ip cut; add chain ip cut input {{ type filter hook input priority 0; }}; \
             add rule ip cut input ip saddr {{ {first}, {second} }} drop; \
             add chain ip cut output {{ type filter hook output priority 0; }}; \
             add rule ip cut output ip daddr {{ {first}, {second} }} drop'"
        ),
    );
    cluster.wait_sample(&ALL, PEERS_LOST, &[], |sum| sum == 4.0);
    assert_eq!(ALL.map(|node| cluster.sample(&[node], CUT_OFF, &[])), [0.0, 0.0, 1.0]);
    let _alone = service.fill(&cluster, &[2], 34);
    let mut together = service.fill(&cluster, &[0, 1], LIMIT);

    cluster.in_box(2, "nft delete table ip cut");
    cluster.wait_sample(&ALL, PEERS_LOST, &[], |sum| sum == 0.0);
    assert_eq!(service.offer(&cluster, &ALL).len(), 0);
    together.truncate(50);
    service.fill(&cluster, &[2], LIMIT - 50 - 34);
}
