//! An HTTP/3 download between ngtcp2's client and servers.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;
use std::time::{Duration, Instant};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::mesh::wait_settled;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::{Cluster, manifest, wait};
use serde_json::json;

use super::fixture::{NODES, expose, list, wait_replicated};

const FILE_BYTES: usize = 4 << 20;

/// A NAT in front of the client, which relays only while the test calls it.
pub(crate) struct Nat {
    inside: UdpSocket,
    pub(crate) outside: UdpSocket,
    client: Option<SocketAddr>,
    downloaded: usize,
}

impl Nat {
    /// Both of its sockets are on `home`.
    pub(crate) fn new(home: IpAddr, listener: SocketAddr) -> Nat {
        let inside = UdpSocket::bind((home, 0)).expect("a free port");
        inside.set_nonblocking(true).expect("O_NONBLOCK");
        Nat {
            inside,
            outside: Nat::outside(home, listener),
            client: None,
            downloaded: 0,
        }
    }

    /// The address that the client sends to.
    pub(crate) fn address(&self) -> SocketAddr {
        self.inside.local_addr().expect("bound")
    }

    pub(crate) fn outside(from: IpAddr, listener: SocketAddr) -> UdpSocket {
        let socket = UdpSocket::bind((from, 0)).expect("a free port");
        socket.connect(listener).expect("a route");
        socket
            .set_read_timeout(Some(Duration::from_millis(5)))
            .expect("a timeout");
        socket
    }

    /// Relays until `is_done`, which gets the bytes downloaded and whether a datagram of the client is waiting. That datagram
    /// is the first through the next mapping.
    pub(crate) fn relay(&mut self, mut is_done: impl FnMut(usize, bool) -> bool) {
        let (mut buffer, began) = (vec![0; 65_536], Instant::now());
        loop {
            assert!(
                began.elapsed() < Duration::from_secs(60),
                "stalled after {} bytes",
                self.downloaded
            );
            let waiting = self.inside.peek_from(&mut buffer).is_ok();
            if is_done(self.downloaded, waiting) {
                return;
            }
            if waiting && let Ok((length, client)) = self.inside.recv_from(&mut buffer) {
                self.client = Some(client);
                self.outside.send(&buffer[..length]).ok();
            } else if let (Ok(length), Some(client)) = (self.outside.recv(&mut buffer), self.client) {
                self.downloaded += length;
                self.inside.send_to(&buffer[..length], client).ok();
            }
        }
    }
}

pub(crate) fn serve(address: SocketAddr, certificate: &Certificate, root: &Path) -> Process {
    let (key, chain) = (certificate.key.display(), certificate.certificate.display());
    let (root, ip, port) = (root.display(), address.ip(), address.port());
    Process::start_shell(&format!(
        "/usr/sbin/gtlsserver --quiet --timeout=300s --htdocs={root} {ip} {port} {key} {chain}"
    ))
}

/// Saves `/file` in a directory.
pub(crate) fn download(server: SocketAddr, directory: &Path) -> Process {
    let (directory, ip, port) = (directory.display(), server.ip(), server.port());
    Process::start_shell(&format!(
        "gtlsclient --quiet --timeout=300s --handshake-timeout=60s --exit-on-all-streams-close \
         --download={directory} {ip} {port} https://localhost/file"
    ))
}

#[test]
fn download_survives_rebinding_and_node_loss() {
    let mut cluster = Cluster::start();
    let (api, port, directory) = (cluster.api(2), cluster.free_port(), cluster.directory().to_owned());
    let certificate = Certificate::make(&directory, "example.test");
    let content: Vec<u8> = (0u32..).flat_map(u32::to_be_bytes).take(FILE_BYTES).collect();
    let [root, saved] = ["htdocs", "saved"].map(|name| directory.join(name));
    [&root, &saved]
        .iter()
        .for_each(|path| std::fs::create_dir(path).expect("a directory"));
    std::fs::write(root.join("file"), &content).expect("written");
    let endpoints = [0, 1, 2].map(|number| {
        let ip = cluster.addresses().endpoint(number);
        SocketAddr::from((ip, cluster.addresses().free_port()))
    });
    let _servers = endpoints.map(|address| serve(address, &certificate, &root));
    let fields = json!({"healthCheck": {"active": {"type": "QUIC", "initialState": "Down", "timeout": "10s"}}});
    let policy = manifest::backend_traffic_policy("a", "TLSRoute", "a", fields);
    expose(&api, port, &[("a", &endpoints)], vec![policy]);
    // This client sends no other name to an IP address.
    let mut route = manifest::route_to_backend("TLSRoute", "a", "edge", "quic", "a");
    route["spec"]["hostnames"] = json!(["localhost"]);
    api.apply(&route);
    wait::until("the servers pass the QUIC health check", || {
        let all = list(&api, "endpointhealths")?;
        let healthy = all.iter().filter(|health| health["status"]["health"] == "Up");
        (healthy.count() == endpoints.len())
            .then_some(())
            .ok_or(format!("{all:?}"))
    });
    wait_settled(&cluster, &NODES);

    let [home, away] = [0, 1].map(|number| IpAddr::from(cluster.addresses().client(number)));
    let mut nat = Nat::new(home, cluster.listener(0, port));
    let mut client = download(nat.address(), &saved);
    nat.relay(|downloaded, waiting| waiting && downloaded > FILE_BYTES / 4);
    wait_replicated(&cluster, 1, 2);
    nat.outside = Nat::outside(away, cluster.listener(1, port));
    nat.relay(|downloaded, waiting| waiting && downloaded > FILE_BYTES / 2);
    wait_replicated(&cluster, 2, 4);
    cluster.kill(1);
    nat.outside.connect(cluster.listener(2, port)).expect("a route");
    nat.relay(|_, _| client.exited().is_some());
    assert!(
        std::fs::read(saved.join("file")).is_ok_and(|file| file == content),
        "{}",
        client.tail()
    );
}
