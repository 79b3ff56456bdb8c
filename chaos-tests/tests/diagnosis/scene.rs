//! Listeners with their routes and their trouble, and clients that run into it until it is named.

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
/// Protocol of a scene where TLS ends at the node.
pub(crate) const TERMINATE: &str = "Terminate";
/// The certificate that nodes show there.
const SECRET: &str = "shop";

/// One listener with its route and its trouble.
pub(crate) struct Scene {
    pub(crate) name: &'static str,
    /// Of the listener; `Terminate` for TLS that ends there.
    protocol: &'static str,
    endpoint: SocketAddr,
    /// What clients do, again and again.
    pub(crate) round: Round,
    /// What is named.
    reason: &'static str,
    pub(crate) port: u16,
}

impl Scene {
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

/// Clients make rounds of each scene until its cause is named, through node 0; it is named by node 1, and by kubectl. How soon is
/// printed; what is promised of it is a test of the judgement in `guideway-node`, where time is made up.
#[expect(
    clippy::print_stdout,
    reason = "how long each cause takes is worth knowing, and depends on the machine"
)]
pub(crate) fn play(cluster: &Cluster, kubectl: &Kubectl, scenes: &[Scene]) {
    std::thread::scope(|scope| {
        for (scene, number) in scenes.iter().zip(0_u8..) {
            scope.spawn(move || {
                let client = Client::of(cluster, number, 0, scene.port);
                let done = AtomicBool::new(false);
                // Seen less often a cause is not named.
                let third = OnceLock::new();
                std::thread::scope(|inner| {
                    let _done = StopOnDrop(&done);
                    inner.spawn(|| {
                        for round in 1_u32.. {
                            (scene.round)(&client);
                            if round == 3 {
                                third.get_or_init(Instant::now);
                            }
                            if done.load(Ordering::Relaxed) {
                                return;
                            }
                            wait::pause();
                        }
                    });
                    let found = cluster
                        .api(1)
                        .wait_parent_condition(&scene.route(), HEALTHY, "False", scene.reason);
                    let since = match third.get() {
                        Some(third) => format!("{:?} after the third round", third.elapsed()),
                        None => "before the third round was over".to_owned(),
                    };
                    println!("{}: {} was named {since}", scene.name, scene.reason);
                    assert!(found.message.len() > 40, "{}: {}", scene.name, found.message);
                });
            });
        }
    });
    for scene in scenes {
        let told = kubectl.must(&["describe", &scene.kind().to_lowercase(), scene.name]);
        for word in [HEALTHY, scene.reason, "Reason:"] {
            assert!(told.contains(word), "{}: no {word:?} in:\n{told}", scene.name);
        }
    }
}

pub(crate) fn start() -> (Cluster, Kubectl) {
    start_with(&["data.connect_timeout=\"500ms\""])
}

/// The same with other keys of every node's configuration.
pub(crate) fn start_with(settings: &[&str]) -> (Cluster, Kubectl) {
    let cluster = Cluster::start_with(settings);
    let kubectl = Kubectl::new(cluster.kubeconfig());
    (cluster, kubectl)
}

pub(crate) fn configure(cluster: &Cluster, scenes: &[Scene]) -> Value {
    let listeners: Vec<Value> = scenes.iter().map(Scene::listener).collect();
    let gateway = manifest::gateway_with("diagnosis", Value::from(listeners));
    cluster.api(0).apply(&gateway);
    for scene in scenes {
        scene.apply(cluster);
    }
    gateway
}

/// Gives nodes the certificate that they show where TLS ends at them.
pub(crate) fn certify(cluster: &Cluster, certificate: &Certificate) {
    let read = |path| std::fs::read_to_string(path).expect("it was made");
    cluster.api(0).apply(&json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls",
        "metadata": {"name": SECRET, "namespace": manifest::NAMESPACE},
        "stringData": {"tls.crt": read(&certificate.certificate), "tls.key": read(&certificate.key)},
    }));
}

/// Makes scenes of one cluster, each with a port of its own.
pub(crate) struct Stage<'a> {
    cluster: &'a Cluster,
    pub(crate) scenes: Vec<Scene>,
}

impl<'a> Stage<'a> {
    pub(crate) fn of(cluster: &'a Cluster) -> Stage<'a> {
        Stage {
            cluster,
            scenes: Vec::new(),
        }
    }

    pub(crate) fn add(
        &mut self,
        name: &'static str,
        protocol: &'static str,
        endpoint: SocketAddr,
        (round, reason): (Round, &'static str),
    ) {
        self.scenes.push(Scene {
            name,
            protocol,
            endpoint,
            round,
            reason,
            port: self.cluster.free_port(),
        });
    }
}
