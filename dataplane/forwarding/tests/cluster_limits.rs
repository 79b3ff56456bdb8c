//! Limits with `scope: Cluster` count the flows that the stream has brought. No record passes between these nodes.

use std::ops::Range;

use guideway_forwarding::Cluster;
use guideway_plan::Plan;
use guideway_plan::node::Protocol;
use guideway_plan::plan::{Algorithm, BackendSettings, ClientSettings, ClusterGuard, GuardSettings, LimitScope, Pool};
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::syn;
use crate::bed::{Node, REDIRECT, active_active, client, cluster, mode, plan, pool, socket, vip};
use crate::packets::connect;

fn limited(pool: Pool, node: Option<u32>, cluster: Option<u32>) -> Plan {
    let guard = GuardSettings {
        connections: node,
        connections_per_route: cluster,
        cluster: ClusterGuard {
            connections_per_route: cluster,
            ..ClusterGuard::default()
        },
        ..GuardSettings::default()
    };
    let settings = ClientSettings {
        guard,
        ..ClientSettings::default()
    };
    plan(socket(true, Protocol::Tcp), pool, settings)
}

fn admitted(node: &Node, clients: Range<u32>) -> usize {
    let is_admitted = |number: &u32| node.run(&syn(client(true, *number), vip(true))).action == REDIRECT;
    clients.filter(is_admitted).count()
}

#[test]
fn snapshot_counts_only_toward_cluster_limits() {
    for (of_node, of_cluster, expected) in [(4, 5, 2), (4, 50, 4)] {
        let plan = limited(
            pool(true, &[1], mode(ForwardingMode::Nat)),
            Some(of_node),
            Some(of_cluster),
        );
        let [first, _second] = active_active(&plan);
        (0..3).for_each(|number| _ = connect(&first, client(true, number), vip(true)));
        let restarted = Node::start(2, 4096);
        let held = cluster(1).held.into_iter().filter(|address| *address != vip(true).ip());
        restarted.forwarder.set_cluster(Cluster {
            held: held.collect(),
            ..cluster(2)
        });
        restarted.apply(&plan);
        restarted.pull_from(&first);
        assert_eq!(admitted(&restarted, 10..20), expected);
    }
}

#[test]
fn mixed_scopes_of_one_endpoint_need_the_proxy() {
    let settings = BackendSettings {
        max_connections: Some(5),
        ..mode(ForwardingMode::Nat)
    };
    let mut pool = pool(true, &[1], settings);
    (pool.balancing.algorithm, pool.balancing.scope) = (Algorithm::LeastConnections, LimitScope::Cluster);
    let refused = Node::start(1, 4096).forwarder.apply(&limited(pool, None, None));
    assert_eq!(refused.len(), 1);
}
