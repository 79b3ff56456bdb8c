//! A real Kubernetes control plane: etcd, kube-apiserver and kube-controller-manager.
//!
//! Kubernetes refuses loopback addresses in EndpointSlices, so a [`Site`] runs in a network namespace, where pods get
//! other ones. There is no kubelet: a test starts a pod's process itself and reports the pod's status.

mod proxy;
mod site;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

pub use self::proxy::FaultyProxy;
pub use self::site::{Site, connect, source};
use crate::certificate::Certificate;
use crate::kubectl::Kubectl;
use crate::process::Process;
use crate::{Api, api, binary, manifest, program, wait};

/// The namespace is the test's own, and these ports are below the ephemeral range.
static NEXT_PORT: AtomicU16 = AtomicU16::new(11_000);

const CERTIFICATE: &str = "openssl req -x509 -nodes -days 2 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -subj /CN=kubernetes \
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE -keyout $N.key -out $N.crt";

/// A control plane. Dropping it kills its processes.
#[derive(Debug)]
pub struct Kubernetes {
    /// The API as an administrator, through `kubectl proxy`.
    pub api: Api,
    /// kubectl as an administrator.
    pub kubectl: Kubectl,
    certificate: Certificate,
    address: Ipv4Addr,
    port: u16,
    proxy_port: u16,
    server_arguments: Vec<String>,
    server: Option<Process>,
    others: Vec<Process>,
    folder: TempDir,
}

/// A port that nothing else in this network namespace uses.
pub fn unused_port() -> u16 {
    NEXT_PORT.fetch_add(1, Ordering::Relaxed)
}

fn directory(variable: &str) -> PathBuf {
    let path = std::env::var_os(variable);
    PathBuf::from(path.unwrap_or_else(|| panic!("{variable} is not set; run this with `make test-kubernetes`")))
}

/// Starts one of Kubernetes' programs in the calling thread's network namespace.
pub fn start(program: &str, arguments: &[String]) -> Process {
    Process::start(directory("KUBERNETES_BIN").join(program), arguments)
}

/// The arguments in a command line without quotes.
pub fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

impl Kubernetes {
    /// Starts a control plane without CRDs in the calling thread's network namespace.
    pub fn start() -> Kubernetes {
        Kubernetes::start_on(Ipv4Addr::LOCALHOST)
    }

    /// [`Kubernetes::start`] with the API server on an address that other namespaces reach.
    pub fn start_on(address: Ipv4Addr) -> Kubernetes {
        let commands = CERTIFICATE.replace("127.0.0.1", &address.to_string());
        let folder = tempfile::tempdir().expect("a temporary directory");
        let certificate = Certificate::by_commands(folder.path(), "kubernetes", &commands);
        let (root, crt, key) = (
            folder.path().display(),
            certificate.certificate.display(),
            certificate.key.display(),
        );
        std::fs::write(folder.path().join("tokens.csv"), "admin,admin,admin,system:masters\n").expect("a token file");
        let [clients, peers, port, proxy_port] = [(); 4].map(|()| unused_port());
        let etcd = words(&format!(
            "--data-dir={root}/etcd --listen-client-urls=http://127.0.0.1:{clients} \
             --advertise-client-urls=http://127.0.0.1:{clients} --listen-peer-urls=http://127.0.0.1:{peers}"
        ));
        let server_arguments = words(&format!(
            "--etcd-servers=http://127.0.0.1:{clients} --bind-address={address} --secure-port={port} \
             --advertise-address=192.0.2.1 --endpoint-reconciler-type=none --tls-cert-file={crt} --tls-private-key-file={key} \
             --token-auth-file={root}/tokens.csv --authorization-mode=RBAC --service-account-issuer=https://kubernetes.test \
             --service-account-key-file={crt} --service-account-signing-key-file={key} \
             --service-cluster-ip-range=10.96.0.0/16,fd00:96::/112 --disable-admission-plugins=ServiceAccount --enable-priority-and-fairness=false"
        ));
        let controllers = words(&format!(
            "--kubeconfig={root}/admin --controllers=endpointslice-controller,serviceaccount-token-controller --leader-elect=false \
             --secure-port=0 --service-account-private-key-file={key} --root-ca-file={crt}"
        ));
        let proxy = words(&format!("--kubeconfig={root}/admin proxy --port={proxy_port}"));
        let mut kubernetes = Kubernetes {
            api: Api::new(&format!("http://127.0.0.1:{proxy_port}")),
            kubectl: Kubectl::new(&folder.path().join("admin")),
            certificate,
            address,
            port,
            proxy_port,
            server_arguments,
            server: None,
            others: vec![start("etcd", &etcd)],
            folder,
        };
        kubernetes.kubeconfig("admin", None, "admin");
        let kubectl = std::env::var("KUBECTL").unwrap_or_else(|_| "kubectl".to_owned());
        kubernetes.others.push(Process::start(kubectl, proxy));
        kubernetes.start_server();
        kubernetes.others.push(start("kube-controller-manager", &controllers));
        kubernetes.api.apply(&manifest::namespace(manifest::NAMESPACE));
        kubernetes
    }

    /// Starts the API server and waits until it is ready.
    pub fn start_server(&mut self) {
        let mut server = start("kube-apiserver", &self.server_arguments);
        wait::until("kube-apiserver is ready", || {
            assert!(server.exited().is_none(), "kube-apiserver ended:\n{}", server.tail());
            let response = self.api.get("/readyz").map_err(|error| error.to_string())?;
            response.is_success().then_some(()).ok_or_else(|| server.tail())
        });
        self.server = Some(server);
    }

    /// Kills the API server.
    pub fn stop_server(&mut self) {
        if let Some(mut server) = self.server.take() {
            server.end(Signal::KILL);
        }
    }

    /// Installs the Gateway API's CRDs.
    pub fn install_gateway_api(&self) {
        let kinds =
            "gatewayclasses gateways listenersets tcproutes udproutes tlsroutes referencegrants backendtlspolicies";
        let root = directory("GATEWAY_API_DIR").join("config/crd/standard");
        let file = |kind: &str| format!("--filename={}/gateway.networking.k8s.io_{kind}.yaml", root.display());
        let files: Vec<String> = kinds.split(' ').map(file).collect();
        let arguments: Vec<&str> = std::iter::once("create")
            .chain(files.iter().map(String::as_str))
            .collect();
        self.kubectl.must(&arguments);
        wait::until("the CRDs are established", || {
            self.kubectl
                .run(&["wait", "--for=condition=Established", "--timeout=90s", "crd", "--all"])
        });
    }

    /// Installs or upgrades to the experimental channel of a Gateway API module.
    pub fn install_experimental_gateway_api(&self, module: &Path) {
        for kind in ["gatewayclasses", "gateways", "tcproutes"] {
            let file = module.join(format!("config/crd/experimental/gateway.networking.k8s.io_{kind}.yaml"));
            self.kubectl
                .must(&["apply", "--server-side", &format!("--filename={}", file.display())]);
        }
        wait::until("the CRDs are established", || {
            self.kubectl
                .run(&["wait", "--for=condition=Established", "--timeout=90s", "crd", "--all"])
        });
    }

    /// Applies the output of `guideway kubernetes manifest`.
    pub fn apply_manifest(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = program::command(&binary::guideway().to_string_lossy());
        let text = program::must(command.args(["kubernetes", "manifest"]).args(arguments));
        self.kubectl.apply("guideway.yaml", &text)
    }

    /// A kubeconfig with the token of the manifest's ServiceAccount.
    pub fn service_account(&self) -> PathBuf {
        let token = wait::until("the ServiceAccount has a token", || {
            let response = self
                .api
                .get("/api/v1/namespaces/guideway-system/secrets/guideway-token");
            let secret = response.map_err(|error| error.to_string())?.json();
            let encoded = secret["data"]["token"].as_str().ok_or_else(|| secret.to_string())?;
            STANDARD.decode(encoded).map_err(|error| error.to_string())
        });
        self.kubeconfig("service-account", None, &String::from_utf8_lossy(&token))
    }

    /// Writes a kubeconfig for the API server, or for a proxy in front of it.
    pub fn kubeconfig(&self, name: &str, proxy: Option<&FaultyProxy>, token: &str) -> PathBuf {
        let authority = std::fs::read(&self.certificate.certificate).expect("the certificate");
        let cluster = match proxy {
            Some(proxy) => json!({"server": format!("http://127.0.0.1:{}", proxy.port())}),
            None => json!({
                "server": format!("https://{}:{}", self.address, self.port),
                "certificate-authority-data": STANDARD.encode(authority),
            }),
        };
        let file = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": token}}],
        });
        let path = self.folder.path().join(name);
        std::fs::write(&path, file.to_string()).expect("the kubeconfig can be written");
        path
    }

    /// Starts a proxy that can break lists and watches.
    pub fn faulty_proxy(&self) -> FaultyProxy {
        FaultyProxy::start(unused_port(), self.proxy_port)
    }

    /// Applies a merge patch to an object's status.
    pub fn patch_status(&self, object: &Value, status: &Value) {
        let (path, body) = (
            format!("{}/status", api::path_of(object)),
            json!({"status": status}).to_string(),
        );
        let response = self
            .api
            .send_as("PATCH", &path, "application/merge-patch+json", body.as_bytes());
        let response = response.expect("the API server answers");
        assert!(response.is_success(), "{path}: {}", response.text());
    }

    /// Creates a ready Node, unless it exists.
    pub fn node(&self, name: &str, address: &str) {
        let node = json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
            "status": {
                "addresses": [{"type": "InternalIP", "address": address}],
                "conditions": [{"type": "Ready", "status": "True"}],
            },
        });
        let response = self.api.create(&node).expect("the API server answers");
        assert!(response.is_success() || response.status == 409, "{}", response.text());
    }

    /// Creates a ready Pod of a [`service`] on the Node `one`. Once it is deleted, it stays Terminating.
    pub fn pod(&self, name: &str, service: &str, address: SocketAddr, protocol: &str) -> Value {
        self.node("one", "192.0.2.1");
        let ports = json!([{"name": "main", "containerPort": address.port(), "protocol": protocol}]);
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": manifest::NAMESPACE, "labels": {"app": service}},
            "spec": {
                "nodeName": "one", "terminationGracePeriodSeconds": 3600,
                "containers": [{"name": "main", "image": "none", "ports": ports}],
            },
        });
        self.api.apply(&pod);
        let status = json!({
            "phase": "Running", "podIP": address.ip(), "podIPs": [{"ip": address.ip()}],
            "conditions": [{"type": "Ready", "status": "True"}],
        });
        self.patch_status(&pod, &status);
        pod
    }
}

/// A Service on port 80 that selects the pods of [`Kubernetes::pod`].
pub fn service(name: &str, protocol: &str) -> Value {
    let mut service = manifest::service(name, 80);
    service["spec"] = json!({
        "selector": {"app": name},
        "ports": [{"name": "main", "port": 80, "targetPort": "main", "protocol": protocol}],
    });
    service
}

impl Drop for Kubernetes {
    fn drop(&mut self) {
        // After SIGTERM the API server would wait for its watches.
        for process in self.server.iter().chain(&self.others) {
            process.signal(Signal::KILL);
        }
    }
}
