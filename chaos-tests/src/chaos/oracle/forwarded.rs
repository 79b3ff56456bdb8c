//! No forwarded TCP connection is lost, whatever happens to the nodes or to the set of endpoints.
//!
//! The same NAT connections stay open for the whole run, through the floating addresses of [`owners`]. No schedule
//! stops all nodes at once or closes a TCP connection, so no loss is excused.

use std::io::{self, Read, Write};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::owners;
use crate::chaos::service;
use crate::workload::stream::Stream;
use crate::workload::traffic::Session;
use crate::{Cluster, api, manifest, wait};

/// Name of the Gateway, the TCPRoute, its policy and the source pool.
const NAME: &str = "forwarded";

const CONNECTIONS: usize = 100;

/// The number of the client's address, which no proxied session uses.
const CLIENT: u8 = 19;

/// The last byte of the first NAT source address; each node has one.
const FIRST_SOURCE: u8 = 240;

/// The read timeout once a probe's deadline has passed: enough to read a reply that has arrived.
const LAST_TRY: Duration = Duration::from_millis(1);

/// The forwarded connections of a run.
#[derive(Debug, Default)]
pub(in crate::chaos) struct Forwarded {
    listeners: Vec<SocketAddr>,
    open: Vec<Connection>,
    probes: u64,
    /// Connections that were opened.
    pub(in crate::chaos) opened: usize,
}

#[derive(Debug)]
struct Connection {
    /// Listener, client and endpoint, for the journal.
    name: String,
    stream: Stream,
}

/// The source address of the forwarded connections.
pub(in crate::chaos) fn client(cluster: &Cluster) -> IpAddr {
    cluster.addresses().client(CLIENT).into()
}

impl Forwarded {
    /// Creates a NAT route to the endpoints of the proxied route, and waits until every node can forward it.
    pub(in crate::chaos) fn set_up(cluster: &Cluster, replicates: bool) -> Forwarded {
        let (api, port, addresses) = (cluster.api(0), cluster.free_port(), owners::addresses(cluster));
        let sources: Vec<IpAddr> = (FIRST_SOURCE..)
            .take(cluster.size())
            .map(|last| cluster.boxes().host(last).into())
            .collect();
        let pool: Vec<String> = sources.iter().map(IpAddr::to_string).collect();
        let mut gateway = manifest::gateway(NAME, &[("tcp", port)]);
        gateway["spec"]["addresses"] = addresses.iter().map(|address| json!({"value": address})).collect();
        api.apply(&manifest::address_pool(NAME, &pool, json!({"purpose": "Source"})));
        api.apply_together(&[
            gateway.clone(),
            manifest::tcp_route_to_backend(NAME, NAME, "tcp", service::NAME),
            manifest::backend_traffic_policy(NAME, "TCPRoute", NAME, json!({"forwarding": {"mode": "NAT"}})),
        ]);
        api.wait_condition(&gateway, "Programmed", "True");
        for source in sources {
            wait::until("a source address is on its home node", || check_home(cluster, source));
        }
        let peers = (cluster.size() - 1) as f64;
        for node in 0..cluster.size() {
            cluster.wait_sample(&[node], "guideway_forwarding_flows_limit", &[], |slots| slots > 0.0);
            if replicates {
                cluster.wait_sample(&[node], "guideway_forwarding_peers_synchronized", &[], |count| {
                    count >= peers
                });
            }
        }
        Forwarded {
            listeners: addresses.map(|address| SocketAddr::new(address, port)).to_vec(),
            ..Forwarded::default()
        }
    }

    /// Opens the connections, and confirms that the kernel carries them. Does nothing without [`Forwarded::set_up`].
    pub(in crate::chaos) fn open(&mut self, cluster: &Cluster) {
        for &listener in self.listeners.iter().cycle().take(CONNECTIONS) {
            let session = wait::until("a forwarded connection opens", || {
                Session::open(listener, client(cluster)).map_err(|error| format!("{listener}: {error}"))
            });
            let endpoint = session.label().to_owned();
            let stream = session.into_stream();
            let from = stream.local_addr().expect("a connected socket has an address");
            let name = format!("from {from} through {listener} to {endpoint}");
            self.open.push(Connection { name, stream });
        }
        self.opened = self.open.len();
        let nodes: Vec<usize> = (0..cluster.size()).collect();
        cluster.wait_sample(&nodes, "guideway_forwarding_flows", &[("state", "carried")], |flows| {
            flows >= self.opened as f64
        });
    }

    /// Sends a line through each connection and expects it back within `timeout`. Describes and drops those that fail.
    ///
    /// They share one deadline, because a node drops the packets of an unknown flow without a reset.
    pub(in crate::chaos) fn probe(&mut self, timeout: Duration) -> Vec<String> {
        self.probes += 1;
        let line = format!("probe {}\n", self.probes);
        let mut lost = Vec::new();
        let mut survives =
            |name: &str, result: io::Result<()>| result.map_err(|error| lost.push(format!("{name}: {error}"))).is_ok();
        self.open
            .retain_mut(|open| survives(&open.name, open.stream.write_all(line.as_bytes())));
        let deadline = Instant::now() + timeout;
        self.open
            .retain_mut(|open| survives(&open.name, receive(&mut open.stream, &line, deadline)));
        lost
    }

    /// The client addresses of the connections that are open.
    pub(in crate::chaos) fn clients(&self) -> Vec<SocketAddr> {
        self.open
            .iter()
            .filter_map(|open| open.stream.local_addr().ok())
            .collect()
    }

    /// Closes the connections, and returns a summary for the journal.
    pub(in crate::chaos) fn end(&mut self) -> String {
        let (left, opened, probes) = (self.open.len(), self.opened, self.probes);
        self.open.clear();
        format!("{left} of {opened} forwarded connections survived {probes} probes")
    }
}

fn receive(stream: &mut Stream, line: &str, deadline: Instant) -> io::Result<()> {
    stream.set_read_timeout(Some(deadline.saturating_duration_since(Instant::now()).max(LAST_TRY)))?;
    let mut reply = vec![0; line.len()];
    match stream.read_exact(&mut reply) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(io::ErrorKind::TimedOut.into()),
        Err(error) => Err(error),
        Ok(()) if reply == line.as_bytes() => Ok(()),
        Ok(()) => Err(io::Error::other(format!(
            "sent {line:?}, received {:?}",
            String::from_utf8_lossy(&reply)
        ))),
    }
}

fn check_home(cluster: &Cluster, source: IpAddr) -> Result<(), String> {
    let path = api::path_of(&manifest::floating_address(source));
    let text = cluster.api(0).get(&path).map_err(|error| error.to_string())?.text();
    let address: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    let (owner, home) = (&address["status"]["owner"], &address["status"]["home"]);
    if owner.is_string() && owner == home {
        Ok(())
    } else {
        Err(text)
    }
}
