//! The transparency oracle: whatever succeeds in mode Proxy succeeds in mode Auto. [`benchmark`] compares the times.

pub mod benchmark;

use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use serde_json::json;

use super::OUTSIDE;
use super::route::{Mode, Route};
use super::routed::{Client, Link};
use super::site::{ENDPOINTS, FAMILIES, Site};
use crate::wait;
use crate::workload::preamble::Preamble;
use crate::workload::servers::{GREETING_BYTES, block};
use crate::workload::transfer::{self, Transfer};

/// A kind of route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// A TCPRoute.
    Tcp,
    /// A TLSRoute with passthrough.
    Sni,
    /// A TCPRoute with `preserveClientAddress`.
    PreservingTcp,
    /// A UDPRoute whose flows end with their replies.
    Udp,
    /// A UDPRoute with `preserveClientAddress`.
    PreservingUdp,
}

/// A client's workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// On a TCP connection.
    Transfer(Transfer),
    /// So many datagrams of this length, one after the other on one socket. Only those of a narrow or lossy link may be repeated.
    Datagrams(usize, usize),
}

/// A route with its servers.
#[derive(Debug)]
pub struct Served {
    /// The route.
    pub route: Route,
    _servers: Vec<transfer::Server>,
}

/// The time of some work, or its error.
pub type Outcome = Result<Duration, String>;

impl Served {
    /// Applies the route in a site whose default is Auto. Without a mode it inherits that.
    pub fn apply(site: &Site, service: Service, mode: Option<Mode>) -> Served {
        let mut route = match service {
            Service::Tcp | Service::PreservingTcp => Route::without_servers(site, "TCP", Mode::Nat),
            Service::Sni => Route::with_preamble(site, Preamble::ClientHello),
            Service::Udp | Service::PreservingUdp => Route::new(site, "UDP", Mode::Nat),
        };
        (route.inherits_mode, route.mode) = (mode.is_none(), mode.unwrap_or(Mode::Nat));
        route.preserves_client_address = matches!(service, Service::PreservingTcp | Service::PreservingUdp);
        if service == Service::Udp {
            route.policy = json!({"udp": {"expectedReplies": 1}});
        }
        route.set_weights(site, &[(ENDPOINTS[0], 1), (ENDPOINTS[1], 1)]);
        let start = |number: &u8| {
            site.lab
                .inside(*number, || transfer::Server::start(route.preamble, route.port))
        };
        let servers = ENDPOINTS
            .iter()
            .filter(|_| route.protocol != "UDP")
            .map(start)
            .collect();
        route.apply(site);
        Served {
            route,
            _servers: servers,
        }
    }

    /// Waits until the route has its mode.
    pub fn wait(&self, site: &Site) {
        let (api, route) = (site.lab.api(1), &self.route);
        api.wait_condition(&route.gateway(), "Programmed", "True");
        api.wait_parent_condition(&route.object(), "Accepted", "True", "Accepted");
        for family in FAMILIES.into_iter().filter(|_| route.mode != Mode::Proxy) {
            if route.protocol != "UDP" {
                wait::until("connections are forwarded", || self.check_forwarding(site, family));
            } else if !route.preserves_client_address {
                route.wait_for_all(family, "NAT", |greeting| Mode::of(greeting.peer.ip()) == route.mode);
            }
        }
    }

    fn check_forwarding(&self, site: &Site, family: usize) -> Result<(), String> {
        let open = || {
            let mut stream = TcpStream::connect_timeout(&self.route.target(family), wait::DEADLINE)?;
            let client = stream.local_addr()?;
            stream
                .write_all(&self.route.preamble.encode(client))
                .map(|()| (stream, client))
        };
        let (_stream, client) = open().map_err(|error| error.to_string())?;
        let session = self.route.session(site, client);
        let reason = &session["status"]["survival"]["reason"];
        (reason == "NAT" || reason == "HandoverPending")
            .then_some(())
            .ok_or_else(|| session.to_string())
    }

    /// Does the work from a port of the client, or with 0 from any.
    pub fn run(&self, site: &Site, from: (Client, usize, u16), work: Work) -> Outcome {
        self.run_against(site, self.route.target(from.1), from, work)
    }

    fn run_against(&self, site: &Site, server: SocketAddr, from: (Client, usize, u16), work: Work) -> Outcome {
        let (client, family, port) = from;
        let from = SocketAddr::new(client.addresses[family], port);
        let tries = if matches!(client.link, Link::Narrow | Link::Lossy) {
            30
        } else {
            1
        };
        let outcome = site.lab.inside(client.number, || match work {
            Work::Transfer(transfer) => transfer.run(self.route.preamble, server, from),
            Work::Datagrams(count, bytes) => exchange((server, from), count, bytes, tries),
        });
        outcome.map_err(|error| error.to_string())
    }
}

/// The violation, if the work named `what` has failed only in mode Auto.
pub fn compare(what: &str, proxy: &Outcome, auto: &Outcome) -> Option<String> {
    let error = auto.as_ref().err().filter(|_| proxy.is_ok())?;
    Some(format!("{what}: {error}"))
}

/// Gives the outside box further IPv4 addresses. Limits and TCP timestamps are per address.
pub fn many_clients(site: &Site) -> Vec<IpAddr> {
    let addresses = Vec::from_iter((60..68).map(|last| site.lab.v4(last)));
    for address in &addresses {
        site.lab
            .boxes()
            .ip(OUTSIDE, &format!("address replace {address}/32 dev eth0"));
    }
    addresses
}

fn exchange((server, from): (SocketAddr, SocketAddr), count: usize, bytes: usize, tries: u32) -> io::Result<Duration> {
    let (start, socket, mut reply) = (Instant::now(), UdpSocket::bind(from)?, vec![0; GREETING_BYTES + bytes]);
    socket.connect(server)?;
    socket.set_read_timeout(Some(Duration::from_secs(15) / tries))?;
    for number in 0..count {
        let mut attempt = |_| {
            socket.send(block(number, bytes))?;
            while socket.recv(&mut reply)? < reply.len() || reply[GREETING_BYTES..] != *block(number, bytes) {}
            io::Result::Ok(())
        };
        if !(0..tries).map(&mut attempt).any(|result| result.is_ok()) {
            return Err(io::Error::other(format!("datagram {number} got no reply")));
        }
    }
    Ok(start.elapsed())
}
