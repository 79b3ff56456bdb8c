//! Servers and clients on aioquic, and the objects in front of them.

use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, SocketAddr};
use std::process::{Child, ChildStdout, Command, Stdio};

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::process::Process;
use guideway_chaos_tests::{Api, Cluster, manifest, program, wait};
use serde_json::{Value, json};

pub(super) const NODES: [usize; 3] = [0, 1, 2];
pub(super) const DROPPED: &str = "guideway_dataplane_datagrams_dropped_total";
const PEER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/tls/quic/peer.py");

/// A server that answers every stream with its label.
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    _process: Process,
}

/// Any number of sockets and connections; `peer.py` has the commands.
pub(crate) struct Client {
    child: Child,
    output: BufReader<ChildStdout>,
}

pub(crate) fn python() -> String {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/aioquic.sh");
    program::must(&mut Command::new(script)).trim().to_owned()
}

impl Server {
    /// `arguments` are its label and options.
    pub(crate) fn start(ip: impl Into<IpAddr>, certificate: &Certificate, arguments: &str) -> Server {
        let ip: IpAddr = ip.into();
        let [chain, key] = [&certificate.certificate, &certificate.key].map(|path| path.display().to_string());
        let host = ip.to_string();
        let fixed = [PEER, "serve", &host, &chain, &key];
        let process = Process::start(python(), fixed.into_iter().chain(arguments.split(' ')));
        let port = wait::until("the server listens", || {
            let port = process.output().iter().find_map(|line| line.parse::<u16>().ok());
            port.ok_or_else(|| process.tail())
        });
        Server {
            address: (ip, port).into(),
            _process: process,
        }
    }
}

impl Client {
    pub(crate) fn start() -> Client {
        let mut command = Command::new(python());
        command
            .args([PEER, "client"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = command.spawn().expect("Python starts");
        let output = BufReader::new(child.stdout.take().expect("a pipe"));
        Client { child, output }
    }

    /// Runs a command and returns its result.
    pub(crate) fn run(&mut self, command: &str) -> String {
        writeln!(self.child.stdin.as_mut().expect("a pipe"), "{command}").expect("the client runs");
        let mut line = String::new();
        self.output.read_line(&mut line).expect("text");
        assert!(!line.is_empty(), "`{command}` failed");
        line.trim().to_owned()
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// Applies a QUIC listener with a TLSRoute `NAME` for `NAME.example.test` to each list of endpoints, and more objects.
pub(super) fn expose(api: &Api, port: u16, routes: &[(&str, &[SocketAddr])], mut objects: Vec<Value>) {
    let listeners = json!([{"name": "quic", "protocol": "guideway.dev/QUIC", "port": port}]);
    let gateway = manifest::gateway_with("edge", listeners);
    objects.push(gateway.clone());
    for (name, endpoints) in routes {
        let mut route = manifest::route_to_backend("TLSRoute", name, "edge", "quic", name);
        route["spec"]["hostnames"] = json!([format!("{name}.example.test")]);
        objects.extend([route, manifest::backend(name, endpoints)]);
    }
    api.apply_together(&objects);
    api.wait_condition(&gateway, "Programmed", "True");
}

pub(crate) fn list(api: &Api, plural: &str) -> Result<Vec<Value>, String> {
    api.list(&format!("/apis/guideway.dev/v1alpha1/{plural}"), 500)
}

/// Waits until a node has this many flows and connection IDs of its peers.
pub(super) fn wait_replicated(cluster: &Cluster, node: usize, least: usize) {
    cluster.wait_sample(&[node], "guideway_dataplane_flow_replicas_used", &[], |used| {
        used >= least as f64
    });
}
