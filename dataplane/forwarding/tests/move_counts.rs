//! The session counts in the report of a move. Node 2 is the new owner.

use guideway_forwarding::{Cluster, Event, Reason};
use guideway_plan::node::Protocol;

use crate::bed::frames::{IN, tcp};
use crate::bed::{client, cluster, until, vip};
use crate::packets::connect;
use crate::replication::pair;

/// A client with a stale neighbour entry sends through a node that does not hold the address, and so that node takes its session over.
#[test]
fn packets_before_a_move_resume_no_session() {
    let [old, new] = pair(true, Protocol::Tcp);
    let (vip, clients) = (vip(true), [1, 2].map(|number| client(true, number)));
    let [ended, open] = clients.map(|client| (client, connect(&old, client, vip)));
    let exchange_packets = |(client, (source, endpoint))| {
        new.forward(&tcp((endpoint, source, IN), "", (501, Some(101)), &[]));
        new.forward(&tcp((client, vip, IN), "", (101, Some(501)), &[]));
    };
    let wait_for_counts = |resumed, unconfirmed| {
        until(&format!("{resumed} resumed and {unconfirmed} unconfirmed"), || {
            let counts = new.forwarder.move_counts(vip.ip());
            ((counts.resumed, counts.unconfirmed) == (resumed, unconfirmed)).then_some(())
        });
    };
    let hold = |held| new.forwarder.set_cluster(Cluster { held, ..cluster(2) });
    until("both sessions", || (old.forwarder.session_count() == 2).then_some(()));
    new.pull_from(&old);
    [ended, open].into_iter().for_each(exchange_packets);
    wait_for_counts(2, 0);
    new.forward(&tcp((ended.0, vip, IN), "R", (101, Some(501)), &[]));
    new.wait_for(Event::Closed(Reason::ClientRst));

    // The second round is that of an address that leaves and returns.
    for _ in 0..2 {
        hold(cluster(1).held);
        wait_for_counts(0, 1);
        exchange_packets(open);
        wait_for_counts(1, 0);
        hold(cluster(2).held);
    }
}
