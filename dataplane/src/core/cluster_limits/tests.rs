//! Single exchanges between coordinators. `chaos-tests/simulation/src/limits.rs` runs them under load and faults.

mod released;

use std::net::{IpAddr, Ipv4Addr};

use guideway_plan::plan::{ListenerName, Rate};

use super::*;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn listener() -> ListenerName {
    ListenerName {
        namespace: "default".to_owned(),
        gateway: "edge".to_owned(),
        listener: "sql".to_owned(),
    }
}

struct Cluster {
    nodes: [Coordinator; 3],
    limits: [SharedLimit; 3],
    now: Micros,
}

impl Cluster {
    fn new(key: &LimitKey, definition: Definition) -> Cluster {
        let nodes = NODES.map(|node| {
            let mut coordinator = Coordinator::new(node, 0);
            coordinator.set_members(&NODES, Micros(0));
            coordinator.set_limits([(key.clone(), definition)].into());
            coordinator
        });
        let limits = nodes.each_ref().map(|node| node.limit(key).expect("a limit"));
        let now = Micros(0);
        let mut cluster = Cluster { nodes, limits, now };
        cluster.run(INTERVAL, &[0, 1, 2]);
        cluster
    }

    /// One round of a node, to which only `reachable` respond.
    fn round(&mut self, node: usize, reachable: &[usize]) {
        let Round { report, peers } = self.nodes[node].begin_round(self.now);
        for index in (0..3).filter(|index| peers.contains(&NODES[*index])) {
            let request = Report::decode(&report.encode()).filter(|_| reachable.contains(&index));
            let response = request.map(|request| self.nodes[index].handle_request(request, self.now));
            self.nodes[node].handle_response(NODES[index], report.sequence, response, self.now);
        }
    }

    fn run(&mut self, time: Duration, live: &[usize]) {
        let end = self.now.after(time);
        while self.now < end {
            self.now = self.now.after(INTERVAL);
            live.iter().for_each(|node| self.round(*node, live));
        }
    }

    /// How many of `count` sessions are admitted, if each may wait for three rounds.
    fn open(&mut self, node: usize, client: IpAddr, count: usize, reachable: &[usize]) -> usize {
        let open = |_: &usize| {
            let verdict = self.limits[node].lock().enter(client, 0, self.now);
            let Admission::Waiting(wait) = verdict else {
                return verdict == Admission::Admitted;
            };
            for _ in 0..3 {
                self.round(node, reachable);
                let verdict = self.limits[node].lock().retry(client, wait, self.now);
                if verdict != Admission::Waiting(wait) {
                    return verdict == Admission::Admitted;
                }
            }
            self.limits[node].lock().cancel(client);
            false
        };
        (0..count).filter(open).count()
    }
}

#[test]
fn client_with_one_connection_moves_between_nodes() {
    let mut cluster = Cluster::new(&LimitKey::Client(listener()), Definition::connections(1, false));
    let client = Ipv4Addr::new(192, 0, 2, 1).into();
    for node in [2, 0, 1] {
        assert_eq!(cluster.open(node, client, 2, &[0, 1, 2]), 1);
        assert!(!cluster.limits[node].lock().leave(client));
    }
    cluster.run(2 * LEASE, &[0, 1, 2]);
    assert!(
        cluster
            .nodes
            .iter_mut()
            .all(|node| node.take_status() == Status::default())
    );
}

#[test]
fn clients_within_base_share_are_not_reported() {
    let mut cluster = Cluster::new(&LimitKey::Client(listener()), Definition::connections(30, false));
    assert_eq!(cluster.open(1, Ipv4Addr::new(192, 0, 2, 1).into(), 10, &[]), 10);
    assert!(cluster.nodes[1].begin_round(cluster.now).report.limits.is_empty());
}

#[test]
fn clients_beyond_the_table_are_limited_per_node() {
    let mut cluster = Cluster::new(&LimitKey::Client(listener()), Definition::connections(1, false));
    let enter = |number| {
        cluster.limits[2]
            .lock()
            .enter(Ipv4Addr::from_bits(number).into(), 0, cluster.now)
    };
    let waiting = (1..3000).filter(|number| matches!(enter(*number), Admission::Waiting(_)));
    assert_eq!(waiting.count(), MAX_NEGOTIATED_CLIENTS);
    assert_eq!([enter(5000), enter(5000)], [Admission::Admitted, Admission::Refused]);
    assert!(cluster.nodes[2].take_status().overflows > 0);
}

#[test]
fn handed_over_connections_outlast_the_lease() {
    for (survives, expected) in [(false, 100), (true, 20)] {
        let mut cluster = Cluster::new(&LimitKey::Listener(listener()), Definition::connections(100, survives));
        assert_eq!(cluster.open(2, ALL_CLIENTS, 80, &[0, 1, 2]), 80);
        cluster.run(INTERVAL, &[0, 1, 2]);
        cluster.run(LEASE + INTERVAL, &[0, 1]);
        assert_eq!(cluster.open(0, ALL_CLIENTS, 200, &[0, 1]), expected);
    }
}

#[test]
fn broken_link_leaves_the_other_side_its_share() {
    let mut cluster = Cluster::new(&LimitKey::Listener(listener()), Definition::connections(100, false));
    while cluster.now < Micros(0).after(2 * LEASE) {
        cluster.now = cluster.now.after(INTERVAL);
        for (node, reachable) in [(0, [1, 1]), (1, [0, 2]), (2, [1, 1])] {
            cluster.round(node, &reachable);
        }
    }
    assert_eq!(cluster.open(0, ALL_CLIENTS, 200, &[1]), 67);
}

#[test]
fn queue_outlasts_a_full_cluster() {
    let mut cluster = Cluster::new(&LimitKey::Listener(listener()), Definition::connections(2, false));
    assert_eq!(cluster.open(0, ALL_CLIENTS, 2, &[0, 1, 2]), 2);
    let [queued, excess] = [(); 2].map(|()| match cluster.limits[1].lock().enter(ALL_CLIENTS, 1, cluster.now) {
        Admission::Waiting(wait) => wait,
        verdict => panic!("{verdict:?}"),
    });
    cluster.run(INTERVAL, &[0, 1, 2]);
    let retry = |cluster: &Cluster, wait| cluster.limits[1].lock().retry(ALL_CLIENTS, wait, cluster.now);
    assert_eq!(retry(&cluster, queued), Admission::Waiting(queued));
    assert_eq!(retry(&cluster, excess), Admission::Refused);
    cluster.limits[0].lock().leave(ALL_CLIENTS);
    cluster.run(2 * INTERVAL, &[0, 1, 2]);
    assert_eq!(retry(&cluster, queued), Admission::Admitted);
}

#[test]
fn datagram_flows_borrow_unused_tokens() {
    let rate = Rate {
        amount: 30,
        period: Duration::from_secs(3600),
        burst: 30,
    };
    let mut cluster = Cluster::new(&LimitKey::ListenerRate(listener()), Definition::rate(rate));
    for (node, expected) in [(0, 30), (1, 0)] {
        let enter =
            |_: &u32| cluster.limits[node].lock().enter_at_once(ALL_CLIENTS, cluster.now) == Admission::Admitted;
        assert_eq!((0..50).filter(enter).count(), expected);
        cluster.run(INTERVAL, &[0, 1, 2]);
    }
}

#[test]
fn retired_limit_stays_while_in_use() {
    let mut cluster = Cluster::new(&LimitKey::Listener(listener()), Definition::connections(1, false));
    cluster.nodes[0].set_limits(BTreeMap::new());
    cluster.round(0, &[]);
    assert!(cluster.nodes[0].has_limits());
    cluster.limits[0] = cluster.limits[1].clone();
    cluster.round(0, &[]);
    assert!(!cluster.nodes[0].has_limits());
}

/// A node with 3 000 limits of the namespace `greedy`, whose names are long, and with one of [`listener`].
fn beside_greedy_namespace(key: fn(ListenerName) -> LimitKey) -> Coordinator {
    let greedy = (0..3000).map(|number| ListenerName {
        namespace: "greedy".to_owned(),
        gateway: "g".repeat(253),
        listener: format!("{number:0253}"),
    });
    let limits = greedy
        .chain([listener()])
        .map(|name| (key(name), Definition::connections(1, false)));
    let mut node = Coordinator::new(NODES[0], 0);
    node.set_members(&NODES, Micros(0));
    node.set_limits(limits.collect());
    node
}

#[test]
fn negotiated_clients_are_divided_by_namespace() {
    let node = beside_greedy_namespace(LimitKey::Client);
    let limit = node.limit(&LimitKey::Client(listener())).expect("a limit");
    let enter = |number| limit.lock().enter(Ipv4Addr::from_bits(number).into(), 0, Micros(0));
    let waiting = (1..3000).filter(|number| matches!(enter(*number), Admission::Waiting(_)));
    assert_eq!(waiting.count(), MAX_NEGOTIATED_CLIENTS / 2);
}

#[test]
fn oversized_request_omits_limits_of_the_largest_namespace() {
    let mut node = beside_greedy_namespace(LimitKey::Listener);
    for limit in node.limits.values() {
        limit.lock().enter(ALL_CLIENTS, 0, Micros(0));
    }
    let mut report = node.begin_round(Micros(0)).report;
    assert!(report.encode().len() > Report::MAX_REQUEST_BYTES);
    assert_eq!(report.fit_request(&BTreeMap::new()), ["greedy".to_owned()].into());
    assert!((Report::MAX_REQUEST_BYTES - 1000..=Report::MAX_REQUEST_BYTES).contains(&report.encode().len()));
    assert!(report.limits.contains_key(&LimitKey::Listener(listener())));
    assert!(report.fit_request(&BTreeMap::new()).is_empty());
}
