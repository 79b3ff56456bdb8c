//! The further networks of [`Feature::ManyNics`]. Nothing routes between the back-end networks.
//!
//! ```text
//! clients ─ eth0 ┐       ┌ back0 ─ the first endpoint's box
//!                ├ nodes ┤
//! default ─ eth1 ┘       └ back1 ─ the second endpoint's box
//! ```

use std::net::IpAddr;

use super::profile::Feature;
use super::site::ENDPOINTS;
use super::{Lab, NODES, OUTSIDE};

/// The back-end networks, which are also the indexes of their boxes in [`ENDPOINTS`].
pub const BACK_ENDS: [u8; 2] = [0, 1];

/// The IPv4 and IPv6 address of a back-end network that end in a number, such as that of a box.
pub fn back_end_host(network: u8, last: u8) -> [IpAddr; 2] {
    [
        [172, 28, network, last].into(),
        [0x2001, 0xdb8, 0xb0 + u16::from(network), 0, 0, 0, 0, last.into()].into(),
    ]
}

impl Lab {
    /// Connects the nodes and the endpoints' boxes, if the lab has those.
    pub(super) fn add_back_ends(&self) {
        for network in self.back_ends() {
            let name = format!("back{network}");
            self.boxes.on_switch(&format!("ip link add {name} up type bridge"));
            for number in NODES.into_iter().chain([ENDPOINTS[usize::from(network)]]) {
                self.boxes.connect(number, &name, (&name, &format!("{name}-{number}")));
                let [v4, v6] = back_end_host(network, number);
                self.must(
                    number,
                    &format!("ip addr add {v4}/24 dev {name}; ip addr add {v6}/64 dev {name} nodad"),
                );
            }
        }
    }

    /// Its metric lets a case add another default route.
    pub(super) fn add_default_route(&self, node: u8) {
        if self.has(Feature::ManyNics) {
            let router = self.boxes.second_host(OUTSIDE);
            self.boxes
                .ip(node, &format!("route add default via {router} metric 2000"));
        }
    }

    /// The shell commands that set all switch ports of a node `up` or `down`.
    pub(super) fn set_ports(&self, node: u8, state: &str) -> String {
        let back_ends = self.back_ends().map(|network| format!("back{network}-"));
        let ports = ["port".to_owned(), "second".to_owned()].into_iter().chain(back_ends);
        let lines = String::from_iter(ports.map(|port| format!("link set {port}{node} {state}\n")));
        format!("ip -batch - <<END\n{lines}END\n")
    }

    /// The NICs of a node, with spaces between them.
    pub(super) fn nics(&self) -> String {
        (self.back_ends()).fold("eth0 eth1".to_owned(), |names, network| {
            format!("{names} back{network}")
        })
    }

    fn back_ends(&self) -> impl Iterator<Item = u8> + use<> {
        let has_them = self.has(Feature::ManyNics) && self.layout.boxes >= ENDPOINTS[1];
        BACK_ENDS.into_iter().filter(move |_| has_them)
    }
}
