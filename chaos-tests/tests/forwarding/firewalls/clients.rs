//! Clients that a firewall may refuse. Their sessions are not recorded for the truth oracle, since most are meant to fail.

use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

use guideway_chaos_tests::lab::OUTSIDE;
use guideway_chaos_tests::lab::route::Route;
use guideway_chaos_tests::lab::site::Site;
use guideway_chaos_tests::wait;
use socket2::{Domain, Socket, Type};

/// How long a client waits that is expected to be refused. Where it is expected to be served, it tries again.
const PATIENCE: Duration = Duration::from_millis(100);

/// One client with a service's address and protocol.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Visit {
    pub(crate) client: IpAddr,
    pub(crate) target: SocketAddr,
    pub(crate) is_tcp: bool,
    /// The length of a UDP client's first datagram.
    pub(crate) bytes: usize,
}

impl Visit {
    pub(crate) fn new(route: &Route, client: IpAddr) -> Visit {
        Visit {
            client,
            target: route.target(usize::from(client.is_ipv6())),
            is_tcp: route.protocol == "TCP",
            bytes: 5,
        }
    }

    /// Each client with each route.
    pub(crate) fn all(routes: &[Route], clients: &[IpAddr]) -> Vec<Visit> {
        let of_route = |route| clients.iter().map(move |client| Visit::new(route, *client));
        routes.iter().flat_map(of_route).collect()
    }

    /// Whether the server's greeting arrives, without a retransmission. A handshake alone may come from a SYN cookie.
    pub(crate) fn is_served_within(self, timeout: Duration) -> bool {
        // The kernel might reuse the port of an earlier flow, which was admitted then.
        static OPENED: AtomicU16 = AtomicU16::new(0);
        let port = 1024 + OPENED.fetch_add(1, Ordering::Relaxed) % 18_000;
        let kind = if self.is_tcp { Type::STREAM } else { Type::DGRAM };
        let mut socket = Socket::new(Domain::for_address(self.target), kind, None).expect("a socket");
        socket.set_linger(Some(Duration::ZERO)).expect("SO_LINGER");
        socket.set_read_timeout(Some(timeout)).expect("a timeout");
        socket
            .bind(&SocketAddr::new(self.client, port).into())
            .expect("an own address");
        if socket.connect_timeout(&self.target.into(), timeout).is_err() {
            return false;
        }
        let request = vec![b'x'; if self.is_tcp { 0 } else { self.bytes }];
        let mut reply = vec![0; 16_384];
        if !self.is_tcp && socket.send(&request).is_err() {
            return false;
        }
        let length = socket.read(&mut reply).unwrap_or(0);
        length > 0 && reply[..length].ends_with(&request)
    }

    pub(crate) fn is_served(self) -> bool {
        self.is_served_within(PATIENCE)
    }

    /// Fails if a first attempt is lost.
    #[track_caller]
    pub(crate) fn assert_served(self) {
        assert!(self.is_served_within(wait::DEADLINE), "{self:?} is not served");
    }
}

/// Gives the outside box another address of each family.
pub(crate) fn add_client(site: &Site, last: u8) -> [IpAddr; 2] {
    let [ipv4, ipv6] = site.host(last);
    let add = format!("ip addr replace {ipv4}/32 dev eth0; ip addr replace {ipv6}/128 dev eth0 nodad preferred_lft 0");
    site.lab.must(OUTSIDE, &add);
    [ipv4, ipv6]
}

/// Runs `steps` while the visits are repeated, each at least three times, and fails if one is served.
pub(crate) fn without_serving(visits: &[Visit], steps: impl FnOnce()) {
    struct Done<'a>(&'a AtomicBool);
    impl Drop for Done<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for visit in visits {
            let is_done = &is_done;
            scope.spawn(move || {
                let mut attempts = 0;
                while attempts < 3 || !is_done.load(Ordering::Relaxed) {
                    assert!(!visit.is_served(), "{visit:?} is served");
                    attempts += 1;
                    #[expect(clippy::disallowed_methods, reason = "paces a client that is rejected at once")]
                    std::thread::park_timeout(PATIENCE / 2);
                }
            });
        }
        let _done = Done(&is_done);
        steps();
    });
}
