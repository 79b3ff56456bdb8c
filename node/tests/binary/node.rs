//! Test fixtures: a node, a route, and clients of that route.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use guideway_chaos_tests::Addresses;
use guideway_chaos_tests::member::Member;
use guideway_client::{Access, Client};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::process::{Process, argument, expect, join};
use crate::wait::until;

/// Port of the listener that [`TestNode::apply_route`] makes.
const LISTENER_PORT: u16 = 5432;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A configuration and a directory; the process is started by [`TestNode::run`].
pub(crate) struct TestNode {
    host: Ipv4Addr,
    member: Member,
    _directory: TempDir,
}

impl TestNode {
    /// Writes the configuration of a node on `host`; `more` is added to it.
    pub(crate) fn new(name: &str, host: Ipv4Addr, more: &str) -> TestNode {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut member = Member::prepare(directory.path(), name, host);
        member.set(&format!("data.threads = 2\n{more}"));
        TestNode {
            host,
            member,
            _directory: directory,
        }
    }

    /// The configuration file, as an argument.
    pub(crate) fn config(&self) -> String {
        argument(self.member.config())
    }

    /// The kubeconfig of its administrator, as an argument.
    pub(crate) fn kubeconfig(&self) -> String {
        argument(&self.member.kubeconfig())
    }

    /// The node's peer address.
    pub(crate) fn peer(&self) -> String {
        format!("{}:7444", self.host)
    }

    pub(crate) fn start(&self) -> Process {
        Process::start(self.member.command(&["run"]).into())
    }

    /// Starts it and waits until it is ready.
    pub(crate) async fn run(&self) -> Process {
        let mut process = self.start();
        until("/readyz succeeds", async || {
            if let Some(status) = process.ended() {
                panic!("the node ended with {status}:\n{}", process.output());
            }
            self.probe("/readyz").await.and_then(|(status, text)| match status {
                200 => Ok(()),
                _ => Err(text),
            })
        })
        .await;
        process
    }

    /// A client of its API.
    pub(crate) fn client(&self) -> Client {
        let server = format!("https://{}:7443", self.host);
        let access = Access::from_kubeconfig(Path::new(&self.kubeconfig()), Some(&server));
        Client::new(access.expect("the node is initialized"), REQUEST_TIMEOUT)
    }

    /// Status and text of a path of its API.
    pub(crate) async fn probe(&self, path: &str) -> Result<(u16, String), String> {
        let answer = self.client().probe(path).await;
        answer
            .map(|(status, text)| (status.as_u16(), text))
            .map_err(|error| error.to_string())
    }

    pub(crate) async fn metrics(&self) -> String {
        let access = Access::plain(&format!("http://{}:7445", self.host));
        let client = Client::new(access, REQUEST_TIMEOUT);
        client.probe("/metrics").await.expect("metrics are served").1
    }

    /// Where the route's listener is.
    pub(crate) fn listener(&self) -> SocketAddr {
        SocketAddr::from((self.host, LISTENER_PORT))
    }

    /// Applies a Gateway, a TCPRoute and a Backend, all called `db`; `endpoint` is one entry of the Backend.
    pub(crate) async fn apply_route(&self, endpoint: Value) {
        let gateway = json!({
            "gatewayClassName": "guideway",
            "listeners": [{"name": "db", "protocol": "TCP", "port": LISTENER_PORT}]
        });
        let route = json!({
            "parentRefs": [{"name": "db"}],
            "rules": [{"backendRefs": [{"group": "guideway.dev", "kind": "Backend", "name": "db"}]}]
        });
        let objects = [
            (
                "guideway.dev/v1alpha1",
                "backends",
                "Backend",
                json!({"endpoints": [endpoint]}),
            ),
            ("gateway.networking.k8s.io/v1", "tcproutes", "TCPRoute", route),
            ("gateway.networking.k8s.io/v1", "gateways", "Gateway", gateway),
        ];
        for (version, plural, kind, spec) in objects {
            let object = json!({
                "apiVersion": version, "kind": kind, "metadata": {"name": "db", "namespace": "default"}, "spec": spec
            });
            let path = format!("/apis/{version}/namespaces/default/{plural}");
            self.client().post(&path, &object).await.expect("the object is valid");
        }
    }

    /// The Gateway that was applied.
    pub(crate) async fn gateway(&self) -> Value {
        let path = "/apis/gateway.networking.k8s.io/v1/namespaces/default/gateways/db";
        self.client().get(path).await.expect("the Gateway is there")
    }

    /// Opens a session through the listener, and verifies it with an echo.
    pub(crate) async fn session(&self) -> TcpStream {
        until("bytes come back through the relay", async || {
            let stream = TcpStream::connect(self.listener()).await;
            let mut stream = stream.map_err(|error| error.to_string())?;
            round_trip(&mut stream, "hello").await?;
            Ok(stream)
        })
        .await
    }
}

/// A TCP echo server.
pub(crate) async fn echo() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut read, mut write) = stream.split();
                tokio::io::copy(&mut read, &mut write).await.ok();
            });
        }
    });
    address
}

/// A Backend's entry for an address.
pub(crate) fn by_address(endpoint: SocketAddr) -> Value {
    json!({"ip": endpoint.ip(), "port": endpoint.port()})
}

/// Sends `text` and expects it back.
pub(crate) async fn round_trip(stream: &mut TcpStream, text: &str) -> Result<(), String> {
    let exchange = async {
        stream.write_all(text.as_bytes()).await?;
        let mut answer = vec![0; text.len()];
        stream.read_exact(&mut answer).await?;
        Ok::<_, std::io::Error>(answer)
    };
    let answer = exchange.await.map_err(|error| error.to_string())?;
    if answer == text.as_bytes() {
        Ok(())
    } else {
        Err(format!("{answer:?}"))
    }
}

/// A running two-node cluster with no shutdown drain. The first node created it.
pub(crate) async fn pair(block: &Addresses) -> [(TestNode, Process); 2] {
    let more = "shutdown.deadline = \"0s\"";
    let one = TestNode::new("one", block.host(1), more);
    let two = TestNode::new("two", block.host(2), more);
    expect(0, ["init", "--config", &one.config()]).await;
    let first = one.run().await;
    join(0, &two.config(), &one.config()).await;
    let second = two.run().await;
    [(one, first), (two, second)]
}
