//! A serving route with its own namespace, GatewayClass and address pool, and a client.

use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use guideway_chaos_tests::certificate::Certificate;
use guideway_chaos_tests::lab::OUTSIDE;
use guideway_chaos_tests::lab::route::{Mode, Route};
use guideway_chaos_tests::lab::site::{ENDPOINTS, IPV4, Site};
use guideway_chaos_tests::workload::clients::{self, Connection};
use guideway_chaos_tests::workload::preamble::{TLS_NAME, tls_config};
use guideway_chaos_tests::workload::{datagrams, traffic};
use guideway_chaos_tests::{manifest, wait};
use rustls::client::Resumption;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde_json::{Value, json};
use tempfile::TempDir;

const GROUP: &str = "/apis/guideway.dev/v1alpha1";
const GATEWAY_API: &str = "gateway.networking.k8s.io";
const CLIENT_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Shape {
    Tcp(Mode),
    Udp(Mode),
    Tls,
    /// Through a ListenerSet, to a Service in another namespace.
    Kubernetes,
}

pub(super) struct Service {
    /// Of its namespace and of all its objects.
    pub(super) name: String,
    pub(super) objects: Vec<Value>,
    pub(super) endpoint: SocketAddr,
    pub(super) directory: TempDir,
    route: Route,
    listener: SocketAddr,
    client: IpAddr,
    tls: Option<Arc<ClientConfig>>,
}

/// Runs a command of the CLI with these objects as its file.
pub(super) fn run(site: &Site, command: &str, objects: &[Value]) -> Result<String, String> {
    let stream = manifest::stream(objects);
    site.lab.try_run(
        1,
        &format!("guideway {command} -f - --config /etc/guideway/guideway.toml 2>&1 <<'END'\n{stream}END"),
    )
}

impl Service {
    /// Services that exist at the same time need different slots.
    pub(super) fn new(site: &Site, slot: u8, shape: Shape) -> Service {
        let (protocol, mode) = match shape {
            Shape::Tcp(mode) => ("TCP", mode),
            Shape::Udp(mode) => ("UDP", mode),
            Shape::Tls => ("TLS", Mode::Proxy),
            Shape::Kubernetes => ("TCP", Mode::Proxy),
        };
        let mut route = Route::without_servers(site, protocol, mode);
        let endpoint = SocketAddr::new(site.host(ENDPOINTS[0])[IPV4], route.port);
        route
            .servers
            .insert(ENDPOINTS[0], route.start_server(site, ENDPOINTS[0], route.port));
        route.endpoints = vec![(endpoint.ip(), 1)];
        // The endpoints are set up for DirectReturn on the site's address only.
        let address = if mode == Mode::DirectReturn {
            site.addresses[IPV4]
        } else {
            site.lab.v4(150 + 2 * slot)
        };
        let mut service = Service {
            name: route.name.clone(),
            objects: route.objects(),
            directory: tempfile::tempdir().expect("a directory"),
            listener: SocketAddr::new(address, route.port),
            client: site.host(OUTSIDE)[IPV4],
            tls: None,
            endpoint,
            route,
        };
        service.add_objects(shape);
        service
    }

    /// An object with the service's name, in its namespace if it needs one.
    pub(super) fn manifest(&self, version: &str, kind: &str, spec: &Value) -> Value {
        let mut object = json!({"apiVersion": version, "kind": kind, "metadata": {"name": self.name}, "spec": spec});
        if !["GatewayClass", "IPAddressPool", "Ban", "Drain"].contains(&kind) {
            object["metadata"]["namespace"] = json!(self.name);
        }
        object
    }

    fn add_objects(&mut self, shape: Shape) {
        let (name, address) = (self.name.clone(), self.listener.ip());
        self.objects[1]["spec"]["addresses"] = json!([{"value": address}]);
        self.objects[1]["spec"]["gatewayClassName"] = json!(name);
        let rule = json!({"action": "Allow", "principal": {"clientCIDRs": [format!("{}/32", self.client)]}});
        let acl = json!({"authorization": {"defaultAction": "Deny", "rules": [rule]}});
        self.objects.push(manifest::client_traffic_policy(&name, &name, acl));
        if shape == Shape::Tls {
            let certificate = Certificate::make(self.directory.path(), TLS_NAME);
            let mut roots = RootCertStore::empty();
            let root = CertificateDer::from_pem_file(&certificate.certificate).expect("PEM");
            roots.add(root).expect("a trust anchor");
            let mut config = tls_config(roots);
            // A resumed session would pass a wrong certificate.
            config.resumption = Resumption::disabled();
            self.tls = Some(Arc::new(config));
            self.objects
                .extend([certificate.secret(TLS_NAME), certificate.ca_config_map("ca")]);
        }
        self.objects
            .iter_mut()
            .for_each(|object| object["metadata"]["namespace"] = json!(name));
        if shape == Shape::Kubernetes {
            self.use_kubernetes_kinds();
        }
        let class = self.manifest(
            &format!("{GATEWAY_API}/v1"),
            "GatewayClass",
            &json!({"controllerName": "guideway.dev/gateway-controller"}),
        );
        let pool = manifest::address_pool(&name, &[address.to_string()], json!({"autoAssign": false}));
        let pool = (self.route.mode != Mode::DirectReturn).then_some(pool);
        self.objects
            .splice(..0, pool.into_iter().chain([class, manifest::namespace(&name)]));
    }

    fn use_kubernetes_kinds(&mut self) {
        let (name, version) = (self.name.clone(), format!("{GATEWAY_API}/v1"));
        let spec = json!({"parentRef": {"name": name}, "listeners": self.objects[1]["spec"]["listeners"]});
        let set = self.manifest(&version, "ListenerSet", &spec);
        self.objects[1]["spec"]["listeners"][0]["port"] = json!(self.listener.port() + 2);
        self.objects[1]["spec"]["allowedListeners"] = json!({"namespaces": {"from": "Same"}});
        self.objects[2]["spec"]["parentRefs"][0]["kind"] = json!("ListenerSet");
        self.objects[2]["spec"]["rules"][0]["backendRefs"] =
            json!([{"namespace": "default", "name": name, "port": 80, "weight": 1}]);
        self.objects[4]["spec"]["targetRefs"][0]["kind"] = json!("ListenerSet");
        let spec = json!({
            "from": [{"group": GATEWAY_API, "kind": "TCPRoute", "namespace": name}], "to": [{"group": "", "kind": "Service", "name": name}],
        });
        let mut grant = self.manifest(&version, "ReferenceGrant", &spec);
        grant["metadata"]["namespace"] = json!("default");
        self.objects[0] = manifest::service(&name, 80);
        self.objects
            .extend([set, grant, manifest::slice(&name, &name, &[self.endpoint])]);
    }

    pub(super) fn start(&self, site: &Site) {
        run(site, "apply", &self.objects).expect("the service is valid");
        wait::until(&format!("{} serves", self.name), || {
            self.is_reachable().then_some(()).ok_or_else(String::new)
        });
    }

    pub(super) fn wait_until_counted(&self, site: &Site) {
        wait::until("the service is up and has traffic", || {
            let items = site
                .lab
                .api(1)
                .list(&format!("{GROUP}/namespaces/{}/trafficstats", self.name), 100)?;
            let route = items
                .iter()
                .find(|item| item["spec"]["scope"] == "Route")
                .ok_or("no route")?;
            let status = &route["status"];
            (status["state"] == "Up" && status["total"]["sessions"] != 0)
                .then_some(())
                .ok_or(status.to_string())
        });
    }

    pub(super) fn is_reachable(&self) -> bool {
        match self.route.protocol {
            "TCP" => Connection::open_within(self.listener, self.client, CLIENT_TIMEOUT)
                .is_ok_and(|mut connection| clients::echo(&mut connection.stream, 1, 64).is_ok()),
            "UDP" => datagrams::client(self.listener, self.client).is_ok_and(|socket| {
                socket.set_read_timeout(Some(CLIENT_TIMEOUT)).expect("a timeout");
                socket.send(&[0; 64]).and_then(|_| socket.recv(&mut [0; 256])).is_ok()
            }),
            _ => self.is_greeted_over_tls(),
        }
    }

    /// In this process: on a busy machine, a program for each attempt starts too slowly to give `--wait` three sessions.
    fn is_greeted_over_tls(&self) -> bool {
        let (config, name) = (
            self.tls.clone().expect("a certificate"),
            TLS_NAME.try_into().expect("a name"),
        );
        let client = ClientConnection::new(config, name).expect("a client");
        traffic::connect_within(self.listener, SocketAddr::new(self.client, 0), CLIENT_TIMEOUT)
            .is_ok_and(|socket| StreamOwned::new(client, socket).read_exact(&mut [0]).is_ok())
    }

    /// Deletes its objects and confirms that, so that it leaves no problem behind.
    pub(super) fn remove(&self, site: &Site) {
        let added = ["Ban", "Drain"].map(|kind| self.manifest("guideway.dev/v1alpha1", kind, &json!({})));
        run(site, "delete --ignore-not-found", &[&self.objects[..], &added].concat()).expect("deleted");
        let api = site.lab.api(1);
        for item in api.list(&format!("{GROUP}/trafficstats"), 1000).expect("a list") {
            let problems = item["status"]["problems"].as_array().into_iter().flatten();
            for problem in
                problems.filter(|problem| problem["revision"].is_u64() && problem.to_string().contains(&self.name))
            {
                let confirmation = json!({"spec": {"revision": problem["revision"]}});
                api.send("POST", &format!("{GROUP}/confirmations"), &confirmation)
                    .expect("a response");
            }
        }
    }
}
