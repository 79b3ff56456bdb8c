//! Network namespaces joined by veth pairs. They go with the test's process.
//!
//! ```text
//!  node .1 ── network 1, MTU 1500 ── .2 router .1 ── network 2, MTU 1400 ── .2 host
//! ```

use std::fs::File;
use std::io::Read;
use std::net::{IpAddr, UdpSocket};
use std::os::fd::AsFd;
use std::process::{Child, Command, Stdio};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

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

/// A network namespace, kept by a process that ends when its standard input does.
pub(crate) struct Namespace(Child);

impl Namespace {
    /// With its loopback up, and without duplicate address detection or ICMP rate limits.
    pub(crate) fn new() -> Namespace {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "echo; exec cat"]);
        let holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut namespace = Namespace(holder.expect("unshare"));
        let ready = namespace.0.stdout.as_mut().expect("a pipe").read_exact(&mut [0]);
        ready.expect("this test makes network namespaces: run it as root");
        namespace.run(
            "ip link set lo up; cd /proc/sys/net
            echo 0 >ipv6/conf/default/accept_dad; echo 0 >ipv6/icmp/ratelimit; echo 0 >ipv4/icmp_ratemask",
        );
        namespace
    }

    /// Sockets, threads and processes that `inside` makes stay in the namespace.
    pub(crate) fn enter<T: Send>(&self, inside: impl FnOnce() -> T + Send) -> T {
        let file = File::open(format!("/proc/{}/ns/net", self.0.id())).expect("its holder lives");
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network)).expect("setns");
                inside()
            });
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    pub(crate) fn run(&self, script: &str) {
        let status = self.enter(|| Command::new("sh").args(["-ec", script]).status());
        assert!(status.expect("sh").success(), "{script}");
    }

    pub(crate) fn socket(&self, address: IpAddr) -> UdpSocket {
        self.enter(|| client_on(address))
    }

    /// Joins this namespace, as host 1 of a network, to another, as host 2. The interface is `netNETWORK` in both.
    fn link(&self, other: &Namespace, network: u8, mtu: u16) {
        let (name, peer) = (format!("net{network}"), other.0.id());
        self.run(&format!("ip link add {name} type veth peer name {name} netns {peer}"));
        for (namespace, host) in [(self, 1), (other, 2)] {
            let [v4, v6] = [Family::V4, Family::V6].map(|family| family.address(network, host));
            namespace.run(&format!(
                "ip address add {v4}/24 dev {name}; ip address add {v6}/64 dev {name}; ip link set {name} mtu {mtu} up"
            ));
        }
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // Closes its standard input first.
        self.0.wait().expect("a child");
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
        let [node, router, host] = [(); 3].map(|()| Namespace::new());
        node.link(&router, 1, 1500);
        router.link(&host, 2, 1400);
        router.run("cd /proc/sys/net; echo 1 >ipv4/ip_forward; echo 1 >ipv6/conf/all/forwarding");
        node.run(&format!("ip route add default via {}", family.address(1, 2)));
        host.run(&format!("ip route add default via {}", family.address(2, 1)));
        let server = host.enter(|| Server::serve_on(family.address(2, 2), echo));
        node.enter(|| {
            eventually("the links to be up", || {
                let client = client_on(family.address(1, 1));
                answers(&client, server.address()).then_some(()).ok_or("no reply")
            });
        });
        // Dropping sends a wake-up datagram, which must come from the server's namespace.
        host.enter(|| drop(server));
        Network { node, router, host }
    }
}
