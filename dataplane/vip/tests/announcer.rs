//! The views of a real announcer, in a network namespace of its own. Needs root and `ip`.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use guideway_netns::Namespace;
use guideway_plan::NodeId;
use guideway_plan::floating::{Assignment, ProblemKind};
use guideway_plan::node::Incarnation;
use guideway_plan::values::Announce;
use guideway_vip::core::Membership;
use guideway_vip::wire::HeartbeatKey;
use guideway_vip::{Announcer, Config, Listening, Settings, View};

const NODE: NodeId = NodeId(1);

/// The only member of a cluster.
struct Node {
    announcer: Announcer,
    view: Arc<(Mutex<View>, Condvar)>,
    may_lease: Arc<AtomicBool>,
    _namespaces: [Namespace; 2],
}

impl Node {
    fn start() -> Node {
        let [own, other] = [Namespace::new(), Namespace::new()];
        own.link("eth0", &other, "eth0");
        own.ip("addr add 198.18.0.1/24 dev eth0");
        let may_lease = Arc::new(AtomicBool::new(true));
        let config = Config {
            identity: (NODE, Incarnation(1)),
            key: HeartbeatKey::new(b"secret"),
            port: 7446,
            interval: Duration::from_millis(100),
            may_lease: {
                let may_lease = Arc::clone(&may_lease);
                Arc::new(move || may_lease.load(Ordering::Relaxed))
            },
        };
        let view = Arc::<(Mutex<View>, Condvar)>::default();
        let shared = Arc::clone(&view);
        let publish = move |view| {
            *shared.0.lock().expect("the lock") = view;
            shared.1.notify_all();
        };
        Node {
            announcer: own.within(|| Announcer::start(config, publish).expect("it starts")),
            view,
            may_lease,
            _namespaces: [own, other],
        }
    }

    fn configure(&self, announce: Announce, addresses: &[(IpAddr, Listening)]) {
        let assignment = |address| Assignment {
            address,
            announce,
            interface: None,
            order: vec![NODE],
            impaired: Vec::new(),
            owner: None,
            epoch: 0,
            move_to: None,
            placement: Vec::new(),
            hook: (announce == Announce::Hook).then(|| "provider".to_owned()),
        };
        let addresses = (addresses.iter()).map(|(address, listening)| (assignment(*address), *listening));
        self.announcer.configure(Settings {
            membership: Membership {
                members: [NODE].into(),
                voters: [NODE].into(),
                caught_up: true,
                ..Membership::default()
            },
            addresses: Arc::new(addresses.collect()),
            ..Settings::default()
        });
    }

    fn wait_for(&self, is_wanted: impl Fn(&View) -> bool) -> View {
        let (view, changed) = &*self.view;
        let view = view.lock().expect("the lock");
        let waited = changed.wait_timeout_while(view, Duration::from_secs(60), |view| !is_wanted(view));
        let view = waited.expect("the lock").0.clone();
        assert!(is_wanted(&view), "{view:?}");
        view
    }
}

fn host(last: u8) -> IpAddr {
    [198, 18, 0, last].into()
}

fn holds(view: &View, address: IpAddr) -> bool {
    view.reports.get(&address).is_some_and(|report| report.is_held_by(NODE))
}

/// The cluster counts every node that reports an address without a problem as able to take it over.
#[test]
fn an_address_is_reported_only_once_the_node_can_take_it() {
    for announce in [Announce::Layer2, Announce::Hook, Announce::Bgp] {
        let (node, ready, late) = (Node::start(), host(100), host(101));
        node.configure(announce, &[(ready, Listening::Yes), (late, Listening::NotYet)]);
        let view = node.wait_for(|view| holds(view, ready));
        assert_eq!(view.reports.get(&late), None, "{announce:?}");
        node.configure(announce, &[(ready, Listening::Yes), (late, Listening::Yes)]);
        node.wait_for(|view| holds(view, late));
    }
}

/// After an in-place upgrade, a node can hold an address whose listeners the new process has not reported yet.
#[test]
fn a_node_that_is_not_ready_reports_its_problems_and_the_addresses_that_it_holds() {
    let (node, held, elsewhere) = (Node::start(), host(100), IpAddr::from([203, 0, 113, 7]));
    node.configure(Announce::Layer2, &[(held, Listening::Yes)]);
    node.wait_for(|view| holds(view, held));
    node.configure(Announce::Layer2, &[held, elsewhere].map(|one| (one, Listening::NotYet)));
    let view = node.wait_for(|view| view.reports.contains_key(&elsewhere));
    let problem = view.reports[&elsewhere].problem.as_ref();
    assert_eq!(problem.map(|problem| problem.kind), Some(ProblemKind::NoInterface));
    assert!(holds(&view, held), "{view:?}");
}

#[test]
fn an_address_is_added_only_while_the_node_allows_it() {
    let (node, address) = (Node::start(), host(100));
    node.may_lease.store(false, Ordering::Relaxed);
    node.configure(Announce::Bgp, &[(address, Listening::Yes)]);
    let view = node.wait_for(|view| view.reports.contains_key(&address));
    assert!(!holds(&view, address), "{view:?}");
    node.may_lease.store(true, Ordering::Relaxed);
    node.wait_for(|view| holds(view, address));
}
