//! A node with a NAT listener, and connections through it that are made with `BPF_PROG_TEST_RUN`.

use std::net::SocketAddr;
use std::time::Duration;

use aya::programs::{SchedClassifier, TestRun as _, TestRunOptions};
use guideway_forwarding::{Cluster, FloatingAddress};
use guideway_plan::node::Protocol;
use guideway_plan::plan::ClientSettings;
use guideway_plan::values::ForwardingMode;
use guideway_plan::{NodeId, Plan};
use rustix::time::{ClockId, clock_gettime};

use crate::tests::bed::frames::{IN, ends, tcp};
use crate::tests::bed::{Node, REDIRECT, client, cluster, host, mode, plan, pool, socket, vip};

/// The source and the destination of a frame.
pub(crate) type Ends = (SocketAddr, SocketAddr);

pub(crate) fn cpu_seconds(clock: ClockId) -> f64 {
    (Duration::try_from(clock_gettime(clock)).unwrap_or_default()).as_secs_f64()
}

/// One listener with 64 endpoints.
pub(crate) fn nat_plan() -> Plan {
    let pool = pool(true, &[1; 64], mode(ForwardingMode::Nat));
    plan(socket(true, Protocol::Tcp), pool, ClientSettings::default())
}

/// A node whose table is a third larger than `flows`, in a cluster that has enough source addresses for ten million flows.
pub(crate) fn start(number: u8, flows: u32) -> Node {
    let (node, mut cluster): (Node, Cluster) = (Node::start(number, flows + flows / 3), cluster(number));
    for address in (203..206).map(|last| host(true, last)) {
        let home = Some(NodeId(1));
        cluster
            .addresses
            .insert(address, FloatingAddress { interface: None, home });
        cluster.held.extend((number == 1).then_some(address));
    }
    node.forwarder.set_cluster(cluster);
    node
}

/// The client's first data.
pub(crate) fn segment(number: u32) -> Vec<u8> {
    tcp((client(true, number), vip(true), IN), "", (101, Some(501)), &[0; 8])
}

/// Runs the program without the forwarder's lock, as real packets do. Returns the ends of its output if that goes to an endpoint.
pub(crate) fn run(program: &SchedClassifier, frame: &[u8]) -> Option<Ends> {
    let mut output = [0; 128];
    let result = program.test_run(TestRunOptions {
        data_in: Some(frame),
        data_out: Some(&mut output),
        ..TestRunOptions::default()
    });
    let result = result
        .ok()
        .filter(|result| result.return_value.cast_signed() == REDIRECT)?;
    ends(&output[..result.data_size_out as usize]).filter(|(from, _)| *from != vip(true))
}

/// Completes the handshake of a client whose SYN was translated to these ends.
pub(crate) fn establish(program: &SchedClassifier, number: u32, (source, endpoint): Ends) {
    run(program, &tcp((endpoint, source, IN), "S", (500, Some(101)), &[]));
    run(program, &segment(number));
}
