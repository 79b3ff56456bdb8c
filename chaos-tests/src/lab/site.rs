//! A lab for kernel forwarding. Endpoints have boxes of their own, so traffic between them and the clients must pass a node. Its
//! clients are beside the nodes, and behind a router ([`routed`](super::routed)).

use std::borrow::{Borrow, BorrowMut};
use std::collections::BTreeMap;
use std::io::Write;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU16, Ordering};

use serde_json::json;

use super::bgp::{self, Speakers};
use super::profile::Feature;
use super::restore;
use super::{Lab, Layout, NODES, OUTSIDE, Setup, name};
use crate::api::path_of;
use crate::scenario::Fixture;
use crate::{descriptors, manifest, wait};

/// The boxes that are configured for DirectReturn.
pub const ENDPOINTS: [u8; 3] = [5, 6, 7];
/// The node that [`Site::lose_victim`] cuts off.
pub const VICTIM: u8 = 3;
/// A box that knows nothing of Guideway.
pub const UNCONFIGURED: u8 = 8;
/// A box that a test may put behind a router.
pub const REMOTE: u8 = 9;

/// The index of IPv4 in pairs of addresses.
pub const IPV4: usize = 0;
/// The indexes of both address families.
pub const FAMILIES: [usize; 2] = [IPV4, 1];

/// The last byte of the first NAT source address, in both families.
pub(super) const FIRST_SOURCE: u8 = 200;

/// How the listeners' addresses attract traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topology {
    /// One node answers ARP and NDP.
    Layer2,
    /// All nodes announce them with BIRD, and the outside box routes by ECMP.
    Ecmp,
    /// The same for the NAT source addresses, so that the two directions of a flow mostly pass different nodes.
    EcmpBothWays,
}

/// A running lab with an IPv4 and an IPv6 address for listeners. If a test fails, dropping it prints the nodes' logs and metrics.
#[derive(Debug)]
pub struct Site {
    /// The addresses that all routes share.
    pub addresses: [IpAddr; 2],
    next_port: AtomicU16,
    /// The metrics of each node before the current case.
    pub(super) baselines: BTreeMap<u8, String>,
    topology: Topology,
    /// Whether the pool's default is Auto, and the endpoints are not set up for DirectReturn.
    pub(super) is_auto: bool,
    /// Unless the topology is [`Topology::Layer2`].
    speakers: Option<Speakers>,
    /// Its nodes and boxes.
    pub lab: Lab,
}

impl Site {
    /// The layout that [`Site::start_with`] needs, for a test to adjust.
    pub fn layout() -> Layout {
        let mut layout = Layout {
            boxes: REMOTE,
            ..Layout::default()
        };
        layout.settings.insert("access_log.to", "\"/etc/guideway/access.log\"");
        layout
    }

    /// Starts three nodes as root.
    pub fn start(topology: Topology) -> Site {
        Site::start_with(topology, &Setup::Plain, &Site::layout())
    }

    /// Starts the nodes, with pools for listeners and for NAT.
    pub fn start_with(topology: Topology, setup: &Setup, layout: &Layout) -> Site {
        let site = Site::start_without_sources(topology, setup, layout);
        match topology {
            Topology::Layer2 | Topology::Ecmp => site.add_sources(),
            Topology::EcmpBothWays => site.route_sources(),
        }
        site
    }

    /// Starts the nodes, with a pool for listeners.
    pub fn start_without_sources(topology: Topology, setup: &Setup, layout: &Layout) -> Site {
        let site = Site::start_nodes(topology, setup, layout, false);
        let [v4, v6] = site.addresses;
        site.configure(&ENDPOINTS, &format!("--address {v4} --address {v6}"));
        site
    }

    /// Starts the nodes with only one pool, whose default is Auto. Its routes set no mode, and [`Mode::of`](super::route::Mode::of)
    /// takes its addresses for NAT sources.
    pub fn start_auto(topology: Topology, setup: &Setup, layout: &Layout) -> Site {
        let site = Site::start_nodes(topology, setup, layout, true);
        if topology != Topology::Layer2 {
            site.route_sources();
        }
        site
    }

    /// A site on a running lab, whose pool gives each of these addresses one owner.
    pub fn with_addresses(lab: Lab, addresses: [IpAddr; 2]) -> Site {
        Site {
            is_auto: false,
            addresses,
            next_port: AtomicU16::new(6000),
            baselines: BTreeMap::new(),
            topology: Topology::Layer2,
            speakers: None,
            lab,
        }
    }

    fn start_nodes(topology: Topology, setup: &Setup, layout: &Layout, is_auto: bool) -> Site {
        descriptors::allow_all();
        let mut lab = Lab::start_with(setup, layout);
        let (bridge, port) = match lab.has(Feature::TwoNics) {
            true => ("second", "second"),
            false => ("switch", "port"),
        };
        for number in ENDPOINTS.into_iter().filter(|_| layout.profile.has(Feature::Distance)) {
            lab.boxes.delay_port((bridge, &format!("{port}{number}")), 1);
        }
        let (addresses, speakers) = match topology {
            _ if is_auto => {
                let (addresses, announce) = match topology {
                    Topology::Layer2 => ([lab.v4(220), lab.v6(220)], "Layer2"),
                    _ => (
                        ["203.0.113.220", "2001:db8:ff::dc"].map(|text| text.parse().expect("an address")),
                        "BGP",
                    ),
                };
                let create = format!(
                    "pool create public {} {} --announce {announce}",
                    addresses[0], addresses[1]
                );
                lab.guideway(1, &create).expect("a pool");
                (addresses, (announce == "BGP").then(|| bgp::start(&lab, ["bird"; 3])))
            }
            Topology::Layer2 => {
                lab.add_pool();
                ([lab.v4(100), lab.v6(0x100)], None)
            }
            Topology::Ecmp | Topology::EcmpBothWays => {
                // `guideway bgp-config` lists the pools, so they come first.
                if topology == Topology::EcmpBothWays {
                    let sources: Vec<String> = routed_sources().map(|address| address.to_string()).collect();
                    let fields = json!({"announce": "BGP", "purpose": "Source"});
                    lab.api(1).apply(&manifest::address_pool("sources", &sources, fields));
                }
                let texts = ["203.0.113.5", "2001:db8:ff::10"].map(str::to_owned);
                lab.api(1)
                    .apply(&manifest::address_pool("routed", &texts, json!({"announce": "BGP"})));
                let addresses: [IpAddr; 2] = texts.map(|text| text.parse().expect("an address"));
                (addresses, Some(bgp::start(&lab, ["bird"; 3])))
            }
        };
        let mut site = Site {
            is_auto,
            addresses,
            next_port: AtomicU16::new(6000),
            baselines: BTreeMap::new(),
            topology,
            speakers,
            lab,
        };
        site.add_access_network();
        site
    }

    /// Runs the output of `guideway endpoint-config` with these arguments in boxes.
    pub fn configure(&self, boxes: &[u8], arguments: &str) {
        let script = self.lab.must(
            1,
            &format!("guideway endpoint-config {arguments} --config /etc/guideway/guideway.toml"),
        );
        for number in boxes {
            self.lab
                .must(*number, &format!("sh -e <<'END_OF_SCRIPT'\n{script}\nEND_OF_SCRIPT"));
        }
    }

    /// Creates a Layer 2 pool with one NAT source address for each node and family.
    pub fn add_sources(&self) {
        let addresses: Vec<String> = self.sources().map(|address| address.to_string()).collect();
        self.lab.api(1).apply(&manifest::address_pool(
            "sources",
            &addresses,
            json!({"purpose": "Source"}),
        ));
        self.wait_for_sources();
    }

    /// Makes the outside box a router that sends no redirects.
    pub(super) fn route_outside(&self) {
        self.lab.must(
            OUTSIDE,
            "cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding; \
             for file in ipv4/conf/*/send_redirects; do echo 0 >$file; done; \
             nft 'add table ip6 router; add chain ip6 router out { type filter hook output priority 0; }; \
             add rule ip6 router out icmpv6 type nd-redirect drop'",
        );
    }

    /// Makes the outside box the endpoints' router.
    fn route_sources(&self) {
        self.route_outside();
        for (number, router) in ENDPOINTS
            .into_iter()
            .flat_map(|number| self.host(OUTSIDE).map(|ip| (number, ip)))
        {
            self.lab.boxes().ip(number, &format!("route add default via {router}"));
        }
    }

    pub(crate) fn sources(&self) -> impl Iterator<Item = IpAddr> {
        (FIRST_SOURCE..)
            .take(NODES.len() - usize::from(self.lab.has(Feature::Witness)))
            .flat_map(|last| self.backend_host(last))
    }

    fn wait_for_sources(&self) {
        if self.topology == Topology::EcmpBothWays {
            return routed_sources().for_each(|address| bgp::wait_next_hops(&self.lab, address, self.lab.members()));
        }
        for address in self.sources().filter(|_| !self.is_auto) {
            let path = path_of(&manifest::floating_address(address));
            wait::until(&format!("{address} is on its home node"), || {
                let status = self.lab.api(1).get(&path).map_err(|error| error.to_string())?.json()["status"].take();
                match self.lab.holders(address)[..] {
                    [holder] if status["home"] == name(holder) => Ok(()),
                    ref holders => Err(format!("{holders:?} have it; {status}")),
                }
            });
        }
    }

    /// The addresses of the data network that end in a number, such as that of a box.
    pub fn host(&self, last: u8) -> [IpAddr; 2] {
        [self.lab.v4(last), self.lab.v6(last.into())]
    }

    /// The same on the network of the endpoints and NAT source addresses.
    pub fn backend_host(&self, last: u8) -> [IpAddr; 2] {
        match self.lab.has(Feature::TwoNics) {
            true => [self.lab.boxes.second_host(last).into(), self.lab.second_v6(last)],
            false => self.host(last),
        }
    }

    /// Gives the outside box eight more addresses from this one on, for clients. No other case may use them.
    pub fn add_clients(&self, first: u8) -> Vec<IpAddr> {
        let addresses = Vec::from_iter((first..first + 8).map(|last| self.lab.v4(last)));
        for address in &addresses {
            self.lab.must(OUTSIDE, &format!("ip addr add {address}/32 dev eth0"));
        }
        addresses
    }

    /// The first of ten unused ports.
    pub fn ports(&self) -> u16 {
        self.next_port.fetch_add(10, Ordering::Relaxed)
    }

    /// Adds the next node, and waits until it can take traffic.
    pub fn join(&mut self) {
        let node = NODES[self.lab.members().len()];
        self.lab.join();
        if let Some(speakers) = &mut self.speakers {
            speakers.add(&self.lab, node, "bird");
        }
        self.wait_for_members();
    }

    /// Waits until every member can take traffic. A route must use the addresses.
    pub fn wait_for_members(&self) {
        for address in self.addresses {
            if self.speakers.is_some() {
                bgp::wait_next_hops(&self.lab, address, self.lab.members());
            } else {
                self.lab.settled(address);
            }
        }
        self.wait_for_sources();
    }

    /// Waits until these nodes, and no others, take the traffic.
    pub fn wait_for_takeover(&self, nodes: &[u8]) {
        for address in self.addresses {
            if self.speakers.is_some() {
                bgp::wait_next_hops(&self.lab, address, nodes);
            } else {
                self.lab.sole_owner(address, nodes);
            }
        }
    }

    /// Cuts the power of [`VICTIM`], and waits until the others take the traffic.
    pub fn lose_victim(&mut self) {
        self.lab.cut_power(VICTIM);
        self.wait_for_takeover(&self.lab.running());
    }

    /// Moves Layer 2 addresses to a node. With ECMP it has a share of the traffic anyway.
    pub fn gather_on(&self, node: u8) {
        if self.speakers.is_none() {
            self.addresses
                .iter()
                .for_each(|address| self.lab.move_to(*address, node));
        }
    }

    /// Turns transmit checksum offload off in boxes. With it, veth never verifies a checksum.
    pub fn disable_offload(&self, boxes: impl IntoIterator<Item = u8>) {
        for number in boxes {
            self.lab.must(number, "ethtool -K eth0 tx off; ethtool -K eth1 tx off");
        }
    }

    /// Makes boxes ignore pings.
    pub fn filter_pings(&self, boxes: &[u8]) {
        for number in boxes {
            self.lab.must(
                *number,
                "cd /proc/sys/net; echo 1 >ipv4/icmp_echo_ignore_all; echo 1 >ipv6/icmp/echo_ignore_all",
            );
        }
    }
}

/// The NAT source addresses of [`Topology::EcmpBothWays`].
fn routed_sources() -> impl Iterator<Item = IpAddr> {
    (FIRST_SOURCE..).take(NODES.len()).flat_map(|last| {
        [
            IpAddr::from([203, 0, 113, last]),
            IpAddr::from([0x2001, 0xdb8, 0xff, 0, 0, 0, 0, u16::from(last)]),
        ]
    })
}

impl Fixture for Site {
    type Snapshot = (restore::Snapshot, [IpAddr; 2]);

    fn snapshot(&self) -> Self::Snapshot {
        (self.lab.snapshot(), self.addresses)
    }

    fn restore(&mut self, (lab, addresses): &Self::Snapshot) {
        self.addresses = *addresses;
        self.lab.restore(lab);
        if self.speakers.is_some() {
            bgp::wait_for_sessions(&self.lab);
        }
        if lab.pools.contains_key("sources") {
            self.wait_for_sources();
        }
        self.baselines = self
            .lab
            .members()
            .iter()
            .map(|node| (*node, self.metrics(*node)))
            .collect();
    }

    fn check(&self, since: std::time::SystemTime) {
        self.lab.check(since);
    }

    fn diagnostics(&self) -> String {
        self.logs_and_metrics()
    }
}

impl Borrow<Lab> for Site {
    fn borrow(&self) -> &Lab {
        &self.lab
    }
}

impl BorrowMut<Lab> for Site {
    fn borrow_mut(&mut self) -> &mut Lab {
        &mut self.lab
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if std::thread::panicking() {
            writeln!(std::io::stderr(), "{}", self.diagnostics()).ok();
        }
    }
}
