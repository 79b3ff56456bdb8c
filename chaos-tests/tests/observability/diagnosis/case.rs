//! Failure cases: a listener, a route, and clients that fail until the cause is diagnosed.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::kubectl::Kubectl;
use guideway_chaos_tests::wait::{self, StopOnDrop};
use guideway_chaos_tests::{Cluster, manifest};
use serde_json::{Value, json};

use super::clients::{Client, Round};

pub(crate) const HEALTHY: &str = "guideway.dev/Healthy";
pub(crate) const NAME: &str = "shop.example.com";
/// The protocol of a case that terminates TLS.
pub(crate) const TERMINATE: &str = "Terminate";
/// The Secret of terminating listeners.
const SECRET: &str = "shop";

/// A listener, its route and the expected diagnosis.
pub(crate) struct Case {
    pub(crate) name: &'static str,
    /// The listener's protocol, or `Terminate`.
    protocol: &'static str,
    endpoint: SocketAddr,
    /// The client behaviour, which is repeated.
    pub(crate) round: Round,
    /// The expected condition reason.
    reason: &'static str,
    pub(crate) port: u16,
}

impl Case {
    pub(crate) fn kind(&self) -> &'static str {
        match self.protocol {
            "UDP" => "UDPRoute",
            "TLS" | TERMINATE => "TLSRoute",
            _ => "TCPRoute",
        }
    }

    pub(crate) fn listener(&self) -> Value {
        let mut listener = json!({"name": self.name, "protocol": self.protocol, "port": self.port});
        if self.kind() == "TLSRoute" {
            listener["protocol"] = "TLS".into();
            listener["hostname"] = NAME.into();
            listener["tls"] = json!({"mode": "Passthrough"});
        }
        if self.protocol == TERMINATE {
            listener["tls"] = json!({"mode": TERMINATE, "certificateRefs": [{"name": SECRET}]});
        }
        listener
    }

    pub(crate) fn route(&self) -> Value {
        let mut route = manifest::route_to_backend(self.kind(), self.name, "diagnosis", self.name, self.name);
        if self.kind() == "TLSRoute" {
            route["spec"]["hostnames"] = json!([NAME]);
        }
        route
    }

    pub(crate) fn apply(&self, cluster: &Cluster) {
        let api = cluster.api(0);
        api.apply(&manifest::backend(self.name, &[self.endpoint]));
        api.apply(&self.route());
    }
}

/// Sends each case's traffic through the first node until the last one and kubectl show its reason. The detection time is only
/// printed; the detector's unit tests assert it with a simulated clock.
#[expect(
    clippy::print_stdout,
    reason = "how long each cause takes is worth knowing, and depends on the machine"
)]
pub(crate) fn assert_diagnosed(cluster: &Cluster, kubectl: &Kubectl, cases: &[Case]) {
    std::thread::scope(|scope| {
        for (case, number) in cases.iter().zip(0_u8..) {
            scope.spawn(move || {
                let client = Client::of(cluster, number, 0, case.port);
                let done = AtomicBool::new(false);
                // The detector needs three occurrences.
                let third = OnceLock::new();
                std::thread::scope(|inner| {
                    let _done = StopOnDrop(&done);
                    inner.spawn(|| {
                        for round in 1_u32.. {
                            (case.round)(&client);
                            if round == 3 {
                                third.get_or_init(Instant::now);
                            }
                            if done.load(Ordering::Relaxed) {
                                return;
                            }
                            wait::pause();
                        }
                    });
                    let found = cluster.api(cluster.size() - 1).wait_parent_condition(
                        &case.route(),
                        HEALTHY,
                        "False",
                        case.reason,
                    );
                    let since = match third.get() {
                        Some(third) => format!("{:?} after the third round", third.elapsed()),
                        None => "before the third round was over".to_owned(),
                    };
                    println!("{}: {} was named {since}", case.name, case.reason);
                    assert!(found.message.len() > 40, "{}: {}", case.name, found.message);
                });
            });
        }
    });
    for case in cases {
        let described = kubectl.must(&["describe", &case.kind().to_lowercase(), case.name]);
        for word in [HEALTHY, case.reason, "Reason:"] {
            assert!(described.contains(word), "{}: no {word:?} in:\n{described}", case.name);
        }
    }
}

pub(crate) const SHORT_CONNECT_TIMEOUT: &str = "data.connect_timeout=\"500ms\"";

/// Starts one node, which is enough to detect a cause.
pub(crate) fn start() -> (Cluster, Kubectl) {
    start_with(1, SHORT_CONNECT_TIMEOUT)
}

/// Starts so many nodes with this setting.
pub(crate) fn start_with(nodes: u8, setting: &str) -> (Cluster, Kubectl) {
    let cluster = Cluster::start_nodes(nodes, &[setting]);
    let kubectl = Kubectl::new(cluster.kubeconfig());
    (cluster, kubectl)
}

pub(crate) fn configure(cluster: &Cluster, cases: &[Case]) -> Value {
    let listeners: Vec<Value> = cases.iter().map(Case::listener).collect();
    let gateway = manifest::gateway_with("diagnosis", Value::from(listeners));
    cluster.api(0).apply(&gateway);
    for case in cases {
        case.apply(cluster);
    }
    gateway
}

/// Applies the Secret of terminating listeners.
pub(crate) fn apply_certificate(cluster: &Cluster, certificate: &Certificate) {
    let read = |path| std::fs::read_to_string(path).expect("the file exists");
    cluster.api(0).apply(&json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
        "metadata": {"name": SECRET, "namespace": manifest::NAMESPACE},
        "stringData": {"tls.crt": read(&certificate.certificate), "tls.key": read(&certificate.key)},
    }));
}

/// Collects the cases of one cluster, each on its own port.
pub(crate) struct Cases<'a> {
    cluster: &'a Cluster,
    pub(crate) cases: Vec<Case>,
}

impl<'a> Cases<'a> {
    pub(crate) fn of(cluster: &'a Cluster) -> Cases<'a> {
        Cases {
            cluster,
            cases: Vec::new(),
        }
    }

    pub(crate) fn add(
        &mut self,
        name: &'static str,
        protocol: &'static str,
        endpoint: SocketAddr,
        (round, reason): (Round, &'static str),
    ) {
        self.cases.push(Case {
            name,
            protocol,
            endpoint,
            round,
            reason,
            port: self.cluster.free_port(),
        });
    }
}
