//! A closed session has the true counts, or lower bounds, when its packets have passed several nodes. Both nodes hold all addresses, as with BGP.

use std::net::SocketAddr;

use guideway_forwarding::{Event, Reason};
use guideway_plan::node::Protocol;
use guideway_plan::plan::{ClientSettings, Plan};
use guideway_plan::values::ForwardingMode;

use crate::bed::frames::{IN, ends, syn, tcp};
use crate::bed::{Node, active_active, client, exchange, mode, only_close, plan, pool, socket, until, vip};

type Path = (SocketAddr, SocketAddr, u8);

const GREETING: [u8; 64] = [b'x'; 64];

fn service(forwarding: ForwardingMode) -> Plan {
    let pool = pool(true, &[1], mode(forwarding));
    plan(socket(true, Protocol::Tcp), pool, ClientSettings::default())
}

fn nodes(forwarding: ForwardingMode) -> [Node; 2] {
    active_active(&service(forwarding))
}

/// Lets node 1 find that node 2 has restarted, without what it had not reported.
fn restart_second(first: &Node, forwarding: ForwardingMode) {
    let second = Node::start(2, 4096);
    second.apply(&service(forwarding));
    first.pull_from(&second);
}

/// Sends a SYN through node 1, and waits until node 2 has the flow. Returns the paths of the client's packets and of the replies.
fn open(nodes: &[Node; 2]) -> (Path, Path) {
    let (client, vip) = (client(true, 1), vip(true));
    let (source, endpoint) = ends(&nodes[0].forward(&syn(client, vip))).expect("TCP");
    let reply = (endpoint, source, IN);
    // A reset with this number changes nothing.
    let stray = tcp(reply, "R", (7, None), &[]);
    until("the replica", || {
        exchange(nodes);
        (ends(&nodes[1].run(&stray).frame) == Some((vip, client))).then_some(())
    });
    ((client, vip, IN), reply)
}

/// The greeting passes a third node, which is cut off before it reports.
#[test]
fn replies_between_the_handshake_and_the_fin_count_whichever_nodes_saw_those() {
    const NO_NODE: usize = 2;
    for (syn_ack_node, fin_node) in [(0, 1), (1, 0), (NO_NODE, 0), (NO_NODE, 1)] {
        let nodes = nodes(ForwardingMode::Nat);
        let (request, reply) = open(&nodes);
        if let Some(node) = nodes.get(syn_ack_node) {
            node.forward(&tcp(reply, "S", (500, Some(101)), &[]));
        }
        nodes[0].forward(&tcp(request, "", (101, Some(501)), &[]));
        nodes[fin_node].forward(&tcp(reply, "F", (565, Some(101)), &[]));
        nodes[0].forward(&tcp(request, "F", (101, Some(566)), &[]));
        assert_eq!(
            only_close(&nodes),
            (Reason::BackendFin, 0, Some(64)),
            "{syn_ack_node} {fin_node}"
        );
    }
}

#[test]
fn replies_that_move_to_another_node_add_up() {
    let nodes = nodes(ForwardingMode::Nat);
    let (request, reply) = open(&nodes);
    nodes[0].forward(&tcp(reply, "S", (500, Some(101)), &[]));
    nodes[0].forward(&tcp(request, "", (101, Some(501)), &[]));
    nodes[0].forward(&tcp(reply, "", (501, Some(101)), &GREETING));
    nodes[1].forward(&tcp(reply, "F", (565, Some(101)), b"bye"));
    nodes[0].forward(&tcp(request, "F", (101, Some(569)), &[]));
    assert_eq!(only_close(&nodes), (Reason::BackendFin, 0, Some(67)));
}

/// The replies move to node 2 after the handshake. It is lost, and the answer to a third node's probe reaches node 1.
#[test]
fn replies_that_only_a_lost_node_has_seen_leave_a_lower_bound() {
    let nodes = nodes(ForwardingMode::Nat);
    let (request, reply) = open(&nodes);
    nodes[0].forward(&tcp(reply, "S", (500, Some(101)), &[]));
    nodes[0].forward(&tcp(request, "", (101, Some(501)), &[]));
    nodes[1].forward(&tcp(reply, "F", (501, Some(101)), &GREETING));
    nodes[0].forward(&tcp(request, "F", (101, Some(566)), &[]));
    nodes[0].wait_for(Event::Opened);
    restart_second(&nodes[0], ForwardingMode::Nat);
    nodes[0].forward(&tcp(request, "R", (102, None), &[]));
    assert_eq!(
        until("the close", || nodes[0].last_close()),
        (Reason::EndNotSeen, 0, Some(0))
    );
}

/// The client's FIN passes node 2, which is lost. The answers to a third node's probes reach node 1.
#[test]
fn fin_that_only_a_lost_node_has_seen_is_no_byte() {
    let nodes = nodes(ForwardingMode::DirectReturn);
    let request = (client(true, 1), vip(true), IN);
    nodes[0].forward(&syn(request.0, request.1));
    nodes[0].forward(&tcp(request, "", (101, Some(501)), &[]));
    nodes[0].wait_for(Event::Opened);
    restart_second(&nodes[0], ForwardingMode::DirectReturn);
    nodes[0].forward(&tcp(request, "", (102, Some(566)), &[]));
    nodes[0].forward(&tcp(request, "R", (102, None), &[]));
    assert_eq!(
        until("the close", || nodes[0].last_close()),
        (Reason::EndNotSeen, 0, None)
    );
}
