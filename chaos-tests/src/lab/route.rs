//! A Gateway, route, Backend and policy of one name in a [`Site`], with their servers.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use super::site::{ENDPOINTS, FAMILIES, FIRST_SOURCE, Site};
use super::{NODES, OUTSIDE};
use crate::scenario::{self, Case};
use crate::workload::clients::{Connection, Flow};
use crate::workload::preamble::{ORIGINAL_CLIENT, Preamble, TLS_NAME};
use crate::workload::servers::{Greeting, Server};
use crate::{manifest, wait};

/// So many sessions in a row meet every endpoint, and with ECMP every node.
const STREAK: usize = 30;

/// `forwarding.mode`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// `Proxy`
    Proxy,
    /// `NAT`
    Nat,
    /// `DirectReturn`
    DirectReturn,
}

impl Mode {
    /// The modes of kernel forwarding.
    pub const FORWARDED: [Mode; 2] = [Mode::Nat, Mode::DirectReturn];

    /// A case for each of them.
    pub fn in_both<C: Fn(&Site, Mode) + Copy + Send + Sync + 'static>(case: C) -> [Case<Site>; 2] {
        let name = |mode: Mode| format!("{} with {}", scenario::name_of::<C>(), mode.name());
        Mode::FORWARDED.map(|mode| Case::named(name(mode), move |site| case(site, mode)))
    }

    /// As the API spells it.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Proxy => "Proxy",
            Mode::Nat => "NAT",
            Mode::DirectReturn => "DirectReturn",
        }
    }

    /// The mode of a session, from the source address that its endpoint sees.
    pub fn of(peer: IpAddr) -> Mode {
        if Mode::proxy_of(peer).is_some() {
            Mode::Proxy
        } else if last_byte(peer) >= FIRST_SOURCE {
            Mode::Nat
        } else {
            Mode::DirectReturn
        }
    }

    /// The node that proxies a session, from the same address.
    pub fn proxy_of(peer: IpAddr) -> Option<u8> {
        Some(last_byte(peer)).filter(|last| NODES.contains(last))
    }
}

fn last_byte(address: IpAddr) -> u8 {
    match address {
        IpAddr::V4(address) => address.octets()[3],
        IpAddr::V6(address) => address.octets()[15],
    }
}

/// A route on a port of its own. Changes of its fields take effect with [`Route::apply`].
#[derive(Debug)]
pub struct Route {
    /// The name of its objects and of its listener.
    pub name: String,
    /// `TCP`, `UDP`, or `TLS`: with termination, unless the preamble is a ClientHello.
    pub protocol: &'static str,
    /// The port of the listener and of the endpoints.
    pub port: u16,
    /// The port of the endpoints instead, if it is set.
    pub endpoint_port: Option<u16>,
    /// Its mode.
    pub mode: Mode,
    /// Endpoints with their weights.
    pub endpoints: Vec<(IpAddr, u32)>,
    /// Other fields of its BackendTrafficPolicy.
    pub policy: Value,
    /// By box.
    pub servers: BTreeMap<u8, Server>,
    /// Whether its policy leaves the mode to the pool.
    pub inherits_mode: bool,
    /// The preamble of its connections.
    pub preamble: Preamble,
    /// `forwarding.preserveClientAddress`
    pub preserves_client_address: bool,
    addresses: [IpAddr; 2],
    clients: [IpAddr; 2],
    is_applied: AtomicBool,
}

impl Route {
    /// Starts a server in each of [`ENDPOINTS`], and makes the first two the endpoints.
    pub fn new(site: &Site, protocol: &'static str, mode: Mode) -> Route {
        Route::without_servers(site, protocol, mode).with_servers(site)
    }

    /// A NAT route whose connections begin in the proxy, without servers or endpoints.
    pub fn with_preamble(site: &Site, preamble: Preamble) -> Route {
        let is_tls = preamble == Preamble::ClientHello;
        let mut route = Route::without_servers(site, if is_tls { "TLS" } else { "TCP" }, Mode::Nat);
        route.preamble = preamble;
        if !is_tls {
            route.policy = json!({"proxyProtocol": {"version": "V2"}});
        }
        route
    }

    /// Adds the servers and endpoints of [`Route::new`].
    pub fn with_servers(mut self, site: &Site) -> Route {
        self.servers = ENDPOINTS
            .map(|number| (number, self.start_server(site, number, self.port)))
            .into();
        self.set_weights(site, &[(ENDPOINTS[0], 1), (ENDPOINTS[1], 1)]);
        self
    }

    /// [`Route::new`] and [`Route::serve`].
    pub fn served(site: &Site, protocol: &'static str, mode: Mode) -> Route {
        let route = Route::new(site, protocol, mode);
        route.serve(site);
        route
    }

    /// A route without servers or endpoints.
    pub fn without_servers(site: &Site, protocol: &'static str, mode: Mode) -> Route {
        let port = site.ports();
        Route {
            name: format!("{protocol}-{}-{port}", mode.name()).to_lowercase(),
            protocol,
            port,
            endpoint_port: None,
            mode,
            endpoints: Vec::new(),
            policy: json!({}),
            servers: BTreeMap::new(),
            inherits_mode: site.is_auto,
            preamble: Preamble::None,
            preserves_client_address: false,
            addresses: site.addresses,
            clients: site.host(OUTSIDE),
            is_applied: AtomicBool::new(false),
        }
    }

    /// Starts a server of the route's protocol in a box.
    pub fn start_server(&self, site: &Site, number: u8, port: u16) -> Server {
        site.lab.inside(number, || match self.protocol {
            "UDP" if site.is_auto => Server::udp(number, port, &site.backend_host(number)),
            "UDP" => Server::udp(number, port, &[site.backend_host(number), site.addresses].concat()),
            _ => Server::tcp_after(self.preamble, number, port),
        })
    }

    /// Makes both addresses of these boxes the endpoints.
    pub fn set_weights(&mut self, site: &Site, boxes: &[(u8, u32)]) {
        let endpoints = boxes
            .iter()
            .flat_map(|(number, weight)| site.backend_host(*number).map(|address| (address, *weight)));
        self.endpoints = endpoints.collect();
    }

    /// The Gateway.
    pub fn gateway(&self) -> Value {
        let listener = match self.protocol {
            "TLS" if self.preamble == Preamble::ClientHello => {
                json!({"name": self.name, "port": self.port, "protocol": "TLS", "tls": {"mode": "Passthrough"}})
            }
            "TLS" => manifest::terminating_listener(&self.name, self.port, TLS_NAME),
            protocol => json!({"name": self.name, "port": self.port, "protocol": protocol}),
        };
        let mut gateway = manifest::gateway_with(&self.name, json!([listener]));
        gateway["spec"]["addresses"] = json!(self.addresses.map(|address| json!({"value": address})));
        gateway
    }

    /// The route object.
    pub fn object(&self) -> Value {
        let name = &self.name;
        let mut route = manifest::route_to_backend(&format!("{}Route", self.protocol), name, name, name, name);
        if self.protocol == "TLS" {
            route["spec"]["hostnames"] = json!([TLS_NAME]);
        }
        route
    }

    /// All of its objects.
    pub fn objects(&self) -> Vec<Value> {
        let (name, mut policy) = (&self.name, self.policy.clone());
        if !self.inherits_mode {
            policy["forwarding"] = json!({"mode": self.mode.name()});
        }
        if self.preserves_client_address {
            let mode = if self.inherits_mode { "Auto" } else { self.mode.name() };
            policy["forwarding"] = json!({"mode": mode, "preserveClientAddress": true});
        }
        let port = self.endpoint_port.unwrap_or(self.port);
        let endpoints = (self.endpoints.iter()).map(|(address, weight)| (SocketAddr::new(*address, port), *weight));
        let trusted = json!({"proxyProtocol": {"trustedCIDRs": self.clients}});
        let inbound =
            (self.preamble == Preamble::ProxyHeader).then(|| manifest::client_traffic_policy(name, name, trusted));
        let mut objects = vec![
            manifest::weighted_backend(name, endpoints),
            self.gateway(),
            self.object(),
            manifest::backend_traffic_policy(name, &format!("{}Route", self.protocol), name, policy),
        ];
        objects.extend(inbound);
        objects
    }

    /// Applies its objects.
    pub fn apply(&self, site: &Site) {
        self.is_applied.store(true, Ordering::Relaxed);
        site.lab.api(1).apply_together(&self.objects());
    }

    /// Applies a ClientTrafficPolicy with these fields to its listener.
    pub fn apply_client_policy(&self, site: &Site, fields: Value) {
        site.lab
            .api(1)
            .apply(&manifest::client_traffic_policy(&self.name, &self.name, fields));
    }

    /// Returns the first connections of clients that have tried since before `start`, so many in each family. All must have its mode.
    pub fn connect_during(&self, count: usize, start: impl FnOnce()) -> Vec<Connection> {
        let connect = |family| {
            let what = format!("the first connection to {}", self.name);
            wait::until(&what, || self.try_connect(family).map_err(|error| error.to_string()))
        };
        let connections: Vec<Connection> = std::thread::scope(|scope| {
            let families = FAMILIES.into_iter().cycle().take(count * FAMILIES.len());
            let clients = Vec::from_iter(families.map(|family| scope.spawn(move || connect(family))));
            start();
            clients
                .into_iter()
                .map(|client| client.join().expect("a connection"))
                .collect()
        });
        (connections.iter()).for_each(|connection| self.assert_mode(connection.client, connection.greeting));
        connections
    }

    /// Applies its objects. The clients of a new TCP route connect before it exists.
    pub fn start(&self, site: &Site) {
        let is_new = self.protocol != "UDP" && !self.is_applied.load(Ordering::Relaxed);
        self.connect_during(is_new.into(), || self.apply(site));
    }

    /// [`Route::start`], and waits until new sessions have its mode.
    pub fn serve(&self, site: &Site) {
        self.start(site);
        site.lab.api(1).wait_condition(&self.gateway(), "Programmed", "True");
        for family in FAMILIES {
            self.wait_for_all(family, self.mode.name(), |greeting| {
                Mode::of(greeting.peer.ip()) == self.mode
            });
        }
    }

    /// The listener's address in a family.
    pub fn target(&self, family: usize) -> SocketAddr {
        SocketAddr::new(self.addresses[family], self.port)
    }

    /// Opens a TCP connection from the outside box.
    pub fn try_connect(&self, family: usize) -> io::Result<Connection> {
        Connection::open_with(self.preamble, self.target(family), self.clients[family])
    }

    /// Opens a TCP connection at the first attempt, and checks its mode.
    #[track_caller]
    pub fn connect(&self, family: usize) -> Connection {
        let connection = match self.try_connect(family) {
            Ok(connection) => connection,
            Err(error) => panic!("{} at {}: {error}", self.name, self.target(family)),
        };
        self.assert_mode(connection.client, connection.greeting);
        connection
    }

    /// Connects until a connection reaches a box.
    pub fn connect_to(&self, family: usize, number: u8) -> Connection {
        wait::until(&format!("{} reaches box {number}", self.name), || {
            match self.try_connect(family) {
                Ok(connection) if connection.greeting.endpoint == number => Ok(connection),
                other => Err(format!("{other:?}")),
            }
        })
    }

    /// Opens a UDP flow from the outside box, and checks its mode.
    #[track_caller]
    pub fn flow(&self, family: usize) -> Flow {
        let flow = wait::until(&format!("a reply through {}", self.name), || {
            Flow::open(self.target(family), self.clients[family]).map_err(|error| error.to_string())
        });
        self.assert_mode(flow.client, flow.greeting);
        flow
    }

    /// Checks that the server has seen the source address of the route's mode.
    #[track_caller]
    pub fn assert_mode(&self, client: SocketAddr, greeting: Greeting) {
        if self.preserves_client_address {
            // Only the proxy chooses another port.
            let is_kept = greeting.peer.ip() == client.ip() && (self.mode == Mode::Proxy || greeting.peer == client);
            return assert!(is_kept, "{}: {client} got {greeting:?}", self.name);
        }
        assert_eq!(
            (Mode::of(greeting.peer.ip()), greeting.peer == client),
            (self.mode, self.mode == Mode::DirectReturn),
            "{}: {client} got {greeting:?}",
            self.name
        );
    }

    /// The greeting of a new session to any port.
    pub fn probe(&self, family: usize, port: u16) -> Result<Greeting, String> {
        let (server, client) = (SocketAddr::new(self.addresses[family], port), self.clients[family]);
        let greeting = match self.protocol {
            "UDP" => Flow::open(server, client).map(|flow| flow.greeting),
            _ => Connection::open_with(self.preamble, server, client).map(|connection| connection.greeting),
        };
        greeting.map_err(|error| format!("{server}: {error}"))
    }

    /// Waits until many new sessions in a row are as wanted.
    pub fn wait_for_all(&self, family: usize, what: &str, is_wanted: impl Fn(Greeting) -> bool) {
        wait::until(&format!("sessions of {}: {what}", self.name), || {
            (0..STREAK).try_for_each(|_| {
                let greeting = self.probe(family, self.port)?;
                is_wanted(greeting).then_some(()).ok_or_else(|| format!("{greeting:?}"))
            })
        });
    }

    /// The client that the nodes report for a connection.
    pub fn reported(&self, client: SocketAddr) -> SocketAddr {
        match self.preamble {
            Preamble::ProxyHeader => SocketAddr::new(ORIGINAL_CLIENT.parse().expect("an address"), client.port()),
            Preamble::None | Preamble::ClientHello | Preamble::HttpRequest => client,
        }
    }

    /// Waits until the kernel forwards a client's connection, and returns its Session.
    pub fn handed_over(&self, site: &Site, client: SocketAddr) -> Value {
        wait::until(&format!("the handover of {client} on {}", self.name), || {
            let session = self.session(site, self.reported(client));
            (session["spec"]["forwarding"] == "NAT")
                .then(|| session.clone())
                .ok_or_else(|| session.to_string())
        })
    }

    /// Waits for the Session of a client.
    pub fn session(&self, site: &Site, client: SocketAddr) -> Value {
        wait::until(&format!("the session of {client} on {}", self.name), || {
            let selector = format!("fieldSelector=spec.listener.name%3D{}", self.name);
            let answer = site
                .lab
                .api(1)
                .get(&format!("/apis/guideway.dev/v1alpha1/sessions?{selector}"));
            let list = answer.map_err(|error| error.to_string())?.json();
            let mut sessions = list["items"].as_array().into_iter().flatten();
            let found = sessions.find(|session| session["spec"]["client"] == json!(client));
            found.cloned().ok_or_else(|| list.to_string())
        })
    }

    /// Waits for the access log's line about a client's session that closed for this reason.
    pub fn logged(&self, site: &Site, client: SocketAddr, reason: &str) -> Value {
        let (route, client) = (format!("{}/{}", manifest::NAMESPACE, self.name), client.to_string());
        wait::until(&format!("{client} on {route} is logged with {reason}"), || {
            let mut lines = site.access_log();
            lines.retain(|line| line["route"] == route && line["client"] == client);
            let found = lines.iter().find(|line| line["reason"] == reason);
            found.cloned().ok_or_else(|| format!("{lines:?}"))
        })
    }
}
