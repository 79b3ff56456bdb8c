//! A cluster with an address pool and three namespaces, and the routing that its data plane would apply.

use std::collections::BTreeSet;
use std::sync::Arc;

use guideway_api::Limits;
use guideway_identity::ApiToken;
use guideway_maglev::TableSize;
use guideway_plan::node::BindAddress;
use guideway_plan::plan::{ListenerName, ListenerService, Plan, TlsPort};
use guideway_resources::name::Name;
use guideway_resources::{Kind, Object};
use guideway_state::plan::compile_with;
use guideway_state::serving;
use serde_json::{Value, json};

use crate::cluster::{MemoryCluster, Server};
use crate::rest::client::{Client, Response};

pub(super) const GROUP: &str = "/apis/guideway.dev/v1alpha1";
pub(super) const NAMESPACES: [&str; 3] = ["red", "blue", "green"];

pub(super) struct Edge {
    cluster: Arc<MemoryCluster>,
    server: Server,
    pub(super) root: Client,
}

fn service(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": "ExposedService", "metadata": {"name": name}, "spec": spec})
}

/// A site whose server depends on the length of its name.
pub(super) fn site(name: &str, hostname: &str, ports: &[u16]) -> Value {
    let endpoint = format!("10.0.0.{}", name.len());
    service(
        name,
        json!({"ports": ports, "hostnames": [hostname], "endpoints": [endpoint]}),
    )
}

pub(super) fn redirect() -> Value {
    service("http", json!({"ports": [80], "redirectToHTTPS": true}))
}

impl Edge {
    pub(super) async fn start(addresses: u8) -> Edge {
        let cluster = Arc::new(MemoryCluster::new());
        let server = Server::serving(Arc::clone(&cluster), Limits::default()).await;
        let root = Client::new(server.address);
        for name in NAMESPACES {
            root.post("/api/v1/namespaces", &json!({"metadata": {"name": name}}))
                .await
                .expect(201);
        }
        let range = format!("192.0.2.100-192.0.2.{}", 99 + addresses);
        let pool = json!({"metadata": {"name": "public"}, "spec": {"addresses": [range], "announce": "None"}});
        root.post(&format!("{GROUP}/ipaddresspools"), &pool).await.expect(201);
        Edge { cluster, server, root }
    }

    pub(super) async fn admin_of(&self, namespace: &str) -> Client {
        let binding = json!({
            "metadata": {"name": "jane"}, "subjects": [{"kind": "User", "name": "jane"}], "roleRef": {"kind": "ClusterRole", "name": "admin"},
        });
        let path = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/rolebindings");
        self.root.post(&path, &binding).await.expect(201);
        let token = ApiToken::create().expect("random bytes");
        self.cluster.token(&token, "jane", &[], "2999-01-01T00:00:00Z");
        Client::signed_in(self.server.address, &token)
    }

    pub(super) async fn apply(&self, client: &Client, namespace: &str, objects: &[Value], query: &str) -> Response {
        let path = format!("{GROUP}/namespaces/{namespace}/changesets?fieldManager=guideway{query}");
        client
            .post(
                &path,
                &json!({"metadata": {"name": "file"}, "spec": {"objects": objects}}),
            )
            .await
    }

    fn plan(&self) -> Plan {
        compile_with(&self.cluster.state(), None, TableSize::SMALLEST)
    }

    /// The addresses with a listener.
    pub(super) fn addresses(&self) -> BTreeSet<BindAddress> {
        self.plan()
            .listeners
            .iter()
            .map(|listener| listener.socket.address)
            .collect()
    }

    pub(super) fn address_of(&self, namespace: &str, name: &str) -> String {
        match self.cluster.state().get(&Name::new(namespace, name).key(Kind::Gateway)) {
            Some(Object::Gateway(gateway)) => gateway.status.addresses[0].value.clone(),
            other => panic!("{other:?}"),
        }
    }

    fn service_on(&self, port: u16) -> Option<ListenerService> {
        let plan = self.plan();
        Some(
            plan.listeners
                .iter()
                .find(|listener| listener.socket.port == port)?
                .service
                .clone(),
        )
    }

    pub(super) fn port(&self, port: u16) -> TlsPort {
        match self.service_on(port) {
            Some(ListenerService::Tls(shared)) => TlsPort::clone(&shared),
            other => panic!("{other:?}"),
        }
    }

    /// The service that relays or redirects the clients of a name, as `NAMESPACE/NAME`.
    pub(super) fn service_of(&self, port: u16, name: &str) -> Option<String> {
        let shown = |name: &ListenerName| format!("{}/{}", name.namespace, name.gateway);
        match self.service_on(port)? {
            ListenerService::Opaque(listener) => listener.redirects_to_https().then(|| shown(&listener.name)),
            ListenerService::Tls(shared) => {
                assert_eq!(shared.is_http(), port == 80);
                match shared.find(Some(name)) {
                    Ok((listener, _)) => Some(shown(&listener.name)),
                    Err(unmatched) => Some(shown(&shared.redirecting(unmatched)?.name)),
                }
            }
        }
    }

    /// The names of the TLSRoutes that have a problem.
    pub(super) fn routes_with(&self, reason: &str) -> BTreeSet<String> {
        let state = self.cluster.state();
        let routes = state.list(Kind::TlsRoute, None, None).map(Object::key);
        let found = routes.filter(|route| {
            serving::route_problems(&state, route)
                .iter()
                .any(|problem| problem.reason == reason)
        });
        found.map(|route| route.name).collect()
    }
}
