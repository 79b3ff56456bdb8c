//! The second-chance ring: the peers that get the packets of connections that this node does not know.

use std::collections::BTreeSet;

use guideway_forwarding::Cluster;
use guideway_plan::node::Protocol;
use guideway_plan::plan::ClientSettings;
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, tcp};
use crate::bed::{Node, REDIRECT, client, cluster, mode, plan, pool, socket, vip};

#[test]
fn peer_that_is_to_announce_an_address_gets_second_chances_before_it_reports_it() {
    for is_ipv4 in [true, false] {
        let pool = pool(is_ipv4, &[1], mode(ForwardingMode::Nat));
        let plan = plan(socket(is_ipv4, Protocol::Tcp), pool, ClientSettings::default());
        let [node, peer] = [1, 2].map(|number| Node::start(number, 4096));
        node.apply(&plan);
        peer.apply(&plan);
        node.pull_from(&peer);
        let stray = tcp((client(is_ipv4, 1), vip(is_ipv4), IN), "", (101, Some(501)), &[]);
        let is_passed_on = || node.run(&stray).action == REDIRECT;
        assert!(!is_passed_on());

        let address = vip(is_ipv4).ip();
        let announcers = BTreeSet::from([(peer.id, address)]);
        node.forwarder.set_announcers(announcers.clone());
        assert!(is_passed_on(), "before the next status");
        node.pull_from(&peer);
        assert!(is_passed_on(), "after a status without the address");

        peer.enter();
        peer.forwarder.set_cluster(Cluster {
            held: [address].into(),
            ..cluster(2)
        });
        node.pull_from(&peer);
        assert!(is_passed_on(), "after a status with the address");

        // The peer shuts down, which does not change the replicated state.
        peer.enter();
        peer.forwarder.set_cluster(cluster(2));
        peer.forwarder.release_address(address);
        node.pull_from(&peer);
        node.forwarder.set_announcers(announcers);
        assert!(!is_passed_on());
    }
}
