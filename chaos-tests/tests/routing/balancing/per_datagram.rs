//! One sender and three collectors.

use guideway_chaos_tests::workload::datagrams::{self, DatagramEndpoint};
use guideway_chaos_tests::{Cluster, manifest, wait};
use serde_json::json;

use super::{serve, wait_reason};

/// Datagrams that are sent at once: few enough for any socket buffer.
const BURST: usize = 20;

/// Whether the collectors have all datagrams of a burst.
fn has_arrived(collectors: &[DatagramEndpoint], burst: usize) -> bool {
    let prefix = format!("{burst} ");
    let received = collectors.iter().flat_map(DatagramEndpoint::received);
    received.filter(|line| line.starts_with(prefix.as_bytes())).count() == BURST
}

#[test]
fn datagrams_follow_weights_and_avoid_dead_endpoints() {
    let cluster = Cluster::start_single();
    let start = |number| DatagramEndpoint::start(cluster.addresses().endpoint(number), true);
    let mut collectors: Vec<DatagramEndpoint> = (0..3).map(start).collect();
    let backend = manifest::weighted_backend("logs", collectors.iter().map(DatagramEndpoint::address).zip([1, 1, 2]));
    let policy = json!({"udp": {"mode": "OneWay", "balancing": "PerDatagram"}});
    let port = serve(&cluster, "UDP", backend, policy);
    let sender = datagrams::client(cluster.listener(0, port), cluster.addresses().client(0)).expect("a socket");
    let send = |burst: usize| {
        for line in 0..BURST {
            sender
                .send(format!("{burst} {line}").as_bytes())
                .expect("the node listens");
        }
    };

    let mut sent = 15;
    for burst in 0..sent {
        send(burst);
        wait::until(&format!("burst {burst} arrives"), || {
            let counts: Vec<usize> = collectors.iter().map(|collector| collector.received().len()).collect();
            has_arrived(&collectors, burst)
                .then_some(())
                .ok_or(format!("{counts:?}"))
        });
    }
    let counts: Vec<usize> = collectors.iter().map(|collector| collector.received().len()).collect();
    assert_eq!(counts, [75, 75, 150]);
    wait_reason(&cluster, "logs", "datagram");
    let pins = cluster.api(0).list("/apis/guideway.dev/v1alpha1/pins", 500);
    assert_eq!(pins, Ok(Vec::new()));

    collectors.pop();
    let first = sent;
    wait::until("the other two collectors get a whole burst", || {
        if (first..sent).any(|burst| has_arrived(&collectors, burst)) {
            return Ok(());
        }
        send(sent);
        sent += 1;
        Err(format!("{} bursts were incomplete", sent - first))
    });
}
