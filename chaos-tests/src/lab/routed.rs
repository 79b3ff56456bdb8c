//! Clients that are not beside the nodes. All but one are behind the outside box, which is their router:
//!
//! ```text
//! far ── 40 ms ────┐
//! narrow ── 1 400 ─┼─ access ─ outside ─ the data network ─ nodes and endpoints
//! lossy ── 2 % ────┘
//! ```

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use super::route::Route;
use super::site::{ENDPOINTS, Site};
use super::{NODES, OUTSIDE};
use crate::workload::clients::Connection;

/// The round-trip time of [`Link::Far`].
pub const FAR: Duration = Duration::from_millis(40);

/// The path MTU of [`Link::Narrow`].
pub const NARROW_MTU: u32 = 1400;

/// The network path between a client and the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// Nothing: the client is the outside box, on the data network.
    Near,
    /// Distance.
    Far,
    /// A smaller MTU that only the router knows of, and no MSS clamping.
    Narrow,
    /// A link that drops 2 % of the packets in each direction.
    Lossy,
    /// Loopback: the client runs on the last node.
    OnNode,
}

/// A client's box, and its IPv4 and IPv6 address.
#[derive(Clone, Copy, Debug)]
pub struct Client {
    /// Its way to the nodes.
    pub link: Link,
    /// Its box.
    pub number: u8,
    /// By family.
    pub addresses: [IpAddr; 2],
}

impl Client {
    /// Opens a TCP connection on a route.
    pub fn connect(&self, site: &Site, route: &Route, family: usize) -> io::Result<Connection> {
        let open = || Connection::open_with(route.preamble, route.target(family), self.addresses[family]);
        site.lab.inside(self.number, open)
    }
}

impl Site {
    /// The clients behind the router, and the one on a node. From now on the outside box routes, and the other boxes have a route to them.
    pub fn routed_clients(&self) -> [Client; 4] {
        self.route_outside();
        let ([v4, v6], [via_v4, via_v6]) = (access(0), self.host(OUTSIDE));
        for number in self.lab.members().iter().chain(&ENDPOINTS) {
            let routes = format!("ip route replace {v4}/24 via {via_v4}; ip route replace {v6}/64 via {via_v6}");
            self.lab.must(*number, &routes);
        }
        [Link::Far, Link::Narrow, Link::Lossy, Link::OnNode].map(|link| self.client(link))
    }

    /// The client of a link. Those behind the router need [`Site::routed_clients`].
    pub fn client(&self, link: Link) -> Client {
        let number = match link {
            Link::Near => OUTSIDE,
            Link::OnNode => NODES[2],
            Link::Far => self.lab.layout.boxes + 1,
            Link::Narrow => self.lab.layout.boxes + 2,
            Link::Lossy => self.lab.layout.boxes + 3,
        };
        let addresses = if number > OUTSIDE {
            access(number)
        } else {
            self.host(number)
        };
        Client {
            link,
            number,
            addresses,
        }
    }

    /// Changes the round-trip time of [`Link::Far`], in steps of 2 ms.
    pub fn set_distance(&mut self, rtt: Duration) {
        let port = format!("port{}", self.client(Link::Far).number);
        let delay_ms = u32::try_from(rtt.as_millis() / 2).expect("a short delay");
        self.lab.boxes.delay_port(("access", &port), delay_ms);
    }

    /// Changes the path MTU of [`Link::Narrow`].
    pub fn set_narrow_mtu(&self, mtu: u32) {
        for address in self.client(Link::Narrow).addresses {
            (self.lab.boxes).ip(OUTSIDE, &format!("route replace {address} dev eth2 mtu lock {mtu}"));
        }
    }

    /// How many packets the link of [`Link::Lossy`] has dropped.
    pub fn lost_packets(&self) -> u64 {
        let counter = self.lab.boxes.read_on_switch("nft list counter netdev access lost");
        let packets = counter.split_whitespace().skip_while(|word| *word != "packets").nth(1);
        packets.and_then(|packets| packets.parse().ok()).expect("a counter")
    }

    pub(super) fn add_access_network(&mut self) {
        self.lab.boxes.on_switch("ip link add access up type bridge");
        self.lab.boxes.connect(OUTSIDE, "eth2", ("access", "router"));
        self.address_on_access(OUTSIDE, "eth2");
        for link in [Link::Far, Link::Narrow, Link::Lossy] {
            let number = self.lab.boxes.add("access");
            assert_eq!(number, self.client(link).number);
            self.address_on_access(number, "eth0");
            for router in access(OUTSIDE) {
                self.lab.boxes.ip(number, &format!("route add default via {router}"));
            }
        }
        self.set_distance(FAR);
        self.set_narrow_mtu(NARROW_MTU);
        let lossy = self.client(Link::Lossy).number;
        for hook in ["ingress", "egress"] {
            self.lab.boxes.on_switch(&format!(
                "nft 'add table netdev access; add counter netdev access lost; \
                 add chain netdev access of_{hook} {{ type filter hook {hook} device port{lossy} priority 0; }}; \
                 add rule netdev access of_{hook} meta l4proto {{ tcp, udp }} numgen random mod 100 < 2 counter name lost drop'"
            ));
        }
    }

    fn address_on_access(&self, number: u8, interface: &str) {
        let [v4, v6] = access(number);
        self.lab.boxes.ip(number, &format!("addr add {v4}/24 dev {interface}"));
        self.lab
            .boxes
            .ip(number, &format!("addr add {v6}/64 dev {interface} nodad"));
    }
}

fn access(last: u8) -> [IpAddr; 2] {
    [
        [172, 30, 0, last].into(),
        [0x2001, 0xdb8, 0x100, 0, 0, 0, 0, u16::from(last)].into(),
    ]
}
