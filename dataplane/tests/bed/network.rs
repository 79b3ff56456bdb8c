//! Network namespaces joined by veth pairs.
//!
//! ```text
//!  node .1 ── network 1, MTU 1500 ── .2 router .1 ── network 2, MTU 1400 ── .2 host
//! ```

use std::net::IpAddr;

use guideway_netns::Namespace;

use super::datagrams::{Server, answers, client_on, echo};
use super::eventually;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Family {
    V4,
    V6,
}

impl Family {
    /// `10.NETWORK.0.HOST`, or `fd00:NETWORK::HOST`.
    pub(crate) fn address(self, network: u8, host: u8) -> IpAddr {
        match self {
            Family::V4 => [10, network, 0, host].into(),
            Family::V6 => [0xfd00, network.into(), 0, 0, 0, 0, 0, host.into()].into(),
        }
    }
}

/// A namespace without duplicate address detection or ICMP rate limits.
fn namespace() -> Namespace {
    let namespace = Namespace::new();
    namespace.run(
        "cd /proc/sys/net; echo 0 >ipv6/conf/default/accept_dad; echo 0 >ipv6/icmp/ratelimit; echo 0 >ipv4/icmp_ratemask",
    );
    namespace
}

/// Joins hosts 1 and 2 of a network. The interface is `netNETWORK` in both.
fn link(hosts: [&Namespace; 2], network: u8, mtu: u16) {
    let name = format!("net{network}");
    hosts[0].link(&name, hosts[1], &name);
    for (namespace, host) in hosts.into_iter().zip(1..) {
        let [v4, v6] = [Family::V4, Family::V6].map(|family| family.address(network, host));
        namespace.run(&format!(
            "ip link set {name} mtu {mtu}; ip address add {v4}/24 dev {name}; ip address add {v6}/64 dev {name}"
        ));
    }
}

pub(crate) struct Network {
    pub(crate) node: Namespace,
    pub(crate) router: Namespace,
    pub(crate) host: Namespace,
}

impl Network {
    /// Returns when the node reaches the host.
    pub(crate) fn new(family: Family) -> Network {
        let [node, router, host] = [(); 3].map(|()| namespace());
        link([&node, &router], 1, 1500);
        link([&router, &host], 2, 1400);
        router.run("cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding");
        node.run(&format!("ip route add default via {}", family.address(1, 2)));
        host.run(&format!("ip route add default via {}", family.address(2, 1)));
        let server = host.within(|| Server::serve_on(family.address(2, 2), echo));
        node.within(|| {
            eventually("the links to be up", || {
                let client = client_on(family.address(1, 1));
                answers(&client, server.address()).then_some(()).ok_or("no reply")
            });
        });
        // Dropping sends a wake-up datagram, which must come from the server's namespace.
        host.within(|| drop(server));
        Network { node, router, host }
    }
}
