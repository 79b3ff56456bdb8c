//! Three Guideway nodes and a Kubernetes control plane in one network namespace.

use std::net::Ipv4Addr;
use std::path::Path;

use serde_json::{Value, json};

use super::{Kubernetes, service};
use crate::boxes::Boxes;
use crate::workload::traffic::Answer;
use crate::{Cluster, Endpoint, binary, manifest, program, wait};

/// Both clusters. The thread that starts a site stays in its network namespace.
#[derive(Debug)]
pub struct Site {
    /// Guideway.
    pub cluster: Cluster,
    /// Kubernetes, with the Gateway API's CRDs and Guideway's manifest.
    pub kubernetes: Kubernetes,
    boxes: Boxes,
}

impl Site {
    /// Starts both, without connecting them.
    pub fn start() -> Site {
        Site::start_with(Cluster::start, |kubernetes| {
            kubernetes.install_gateway_api();
            kubernetes.apply_manifest(&[])
        })
    }

    /// Starts one Guideway node, and Kubernetes with the manifest for these arguments and without the Gateway API.
    pub fn without_gateway_api(arguments: &[&str]) -> Site {
        Site::start_with(Cluster::start_single, |kubernetes| {
            kubernetes.apply_manifest(&[&["--no-gateway-api"], arguments].concat())
        })
    }

    fn start_with(guideway: fn() -> Cluster, prepare: impl FnOnce(&Kubernetes) -> Result<String, String>) -> Site {
        let boxes = Boxes::make(1);
        boxes.enter(1);
        let kubernetes = Kubernetes::start();
        prepare(&kubernetes).expect("Kubernetes accepts the manifest");
        Site {
            cluster: guideway(),
            kubernetes,
            boxes,
        }
    }

    /// Starts both, and connects them as the source `east` with the manifest's ServiceAccount.
    pub fn connected() -> Site {
        let site = Site::start();
        connect(&site.cluster, "east", &site.kubernetes.service_account(), &[]).expect("the source is created");
        site.cluster.api(0).wait_condition(&source("east"), "Connected", "True");
        site
    }

    /// Runs `guideway kubernetes disconnect` for the source `east`.
    pub fn disconnect(&self) {
        let mut command = program::command(&binary::guideway().to_string_lossy());
        command.args(["kubernetes", "disconnect", "--name", "east", "--kubeconfig"]);
        program::must(command.arg(self.cluster.kubeconfig()));
    }

    /// Adds the address that ends in `number`, from 2, for a pod or a Kubernetes node.
    pub fn address(&self, number: u8) -> Ipv4Addr {
        let address = self.boxes.host(number);
        self.boxes.add_address(1, address);
        address
    }

    /// Starts a process that greets with `name`, and creates its Pod in the Service `app`.
    pub fn app_pod(&self, name: &str, number: u8) -> (Endpoint, Value) {
        let endpoint = Endpoint::start(name, self.address(number));
        let pod = self.kubernetes.pod(name, "app", endpoint.address(), "TCP");
        (endpoint, pod)
    }

    /// Creates the Gateway `edge` and the TCPRoute and Service `app` in Kubernetes. Returns the port and the three
    /// objects.
    pub fn expose_app(&self) -> (u16, [Value; 3]) {
        self.expose_app_as("v1")
    }

    /// [`Site::expose_app`] with this API version for the TCPRoute.
    pub fn expose_app_as(&self, version: &str) -> (u16, [Value; 3]) {
        let port = super::unused_port();
        let mut objects = [
            manifest::gateway("edge", &[("main", port)]),
            manifest::tcp_route("app", "edge", "main", &[("app", 80, 1)]),
            service("app", "TCP"),
        ];
        objects[1]["apiVersion"] = json!(format!("gateway.networking.k8s.io/{version}"));
        self.kubernetes.api.apply_all(&objects);
        (port, objects)
    }

    /// Waits until 20 connections in a row through each of these nodes reach the endpoint with this label.
    pub fn wait_only(&self, nodes: &[usize], port: u16, label: &str) {
        wait::until(&format!("every connection reaches {label}"), || {
            for &node in nodes {
                for _ in 0..20 {
                    match crate::workload::traffic::ask(
                        self.cluster.listener(node, port),
                        self.cluster.addresses().client(1),
                    ) {
                        Ok(Answer::Label(found)) if found == label => {}
                        other => return Err(format!("node {node}: {other:?}; {}", self.describe(node))),
                    }
                }
            }
            Ok(())
        });
    }

    /// The sources with their status, for failure messages.
    pub fn describe(&self, node: usize) -> String {
        let response = self
            .cluster
            .api(node)
            .get("/apis/guideway.dev/v1alpha1/kubernetessources");
        response.map_or_else(|error| error.to_string(), |response| response.text())
    }
}

/// Runs `guideway kubernetes connect`.
pub fn connect(cluster: &Cluster, name: &str, kubeconfig: &Path, arguments: &[&str]) -> Result<String, String> {
    let mut command = program::command(&binary::guideway().to_string_lossy());
    command
        .args(["kubernetes", "connect", "--name", name, "--kubeconfig"])
        .arg(kubeconfig);
    program::run(
        command
            .arg("--guideway-kubeconfig")
            .arg(cluster.kubeconfig())
            .args(arguments),
    )
}

/// Names a KubernetesSource, to read or delete it.
pub fn source(name: &str) -> Value {
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "KubernetesSource", "metadata": {"name": name}})
}
