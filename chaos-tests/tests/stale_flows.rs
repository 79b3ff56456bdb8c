//! Promise: a UDP flow that has changed its endpoint on one node keeps the new one when it returns to a node that still
//! has an entry with the old one.

use guideway_chaos_tests::Cluster;
use guideway_chaos_tests::chaos::close_some;
use guideway_chaos_tests::mesh::{Mesh, wait_pinned};

const DRAINED: usize = 0;

#[test]
fn returning_flow_ignores_its_stale_entry() {
    let mut cluster = Cluster::start();
    let mut mesh = Mesh::start(&cluster, 2, &[(DRAINED, 1), (1, 1)]);
    mesh.open(&cluster, 100, None);
    let drained = mesh.endpoints[DRAINED].label().to_owned();
    // The flows of node 0 go through node 1, while both live.
    let ways = [1, 1, 2];
    let (_, away) = close_some(&cluster, &mut mesh, &ways, DRAINED);
    assert_eq!(away.moved.keys().collect::<Vec<_>>(), [&drained]);
    wait_pinned(&cluster, &[0, 1, 2]);
    cluster.kill(1);
    let back = mesh.ask_group_through(&cluster, 0, 0);
    assert!(
        back.kept > 0 && back.moved.keys().all(|home| *home == drained),
        "{back:?}"
    );
}
