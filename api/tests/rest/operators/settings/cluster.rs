//! A cluster with two services, and the settings that its data plane would apply to them.

use std::collections::{BTreeMap, BTreeSet};

use guideway_maglev::TableSize;
use guideway_plan::plan::{Entry, ListenerService, OpaqueListener};
use guideway_resources::{Kind, ObjectKey, parts};
use guideway_state::plan::compile_with;
use serde_json::{Value, json};

use crate::cluster::Server;
use crate::rest::client::Client;

pub(super) const SERVICES: [&str; 2] = ["db", "web"];
pub(super) const CLUSTER: &str = "/apis/guideway.dev/v1alpha1";
pub(super) const NAMESPACE: &str = "/apis/guideway.dev/v1alpha1/namespaces/default";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Setting {
    Acl,
    ConnectionLimit,
    ClientLimit,
    IdleTimeout,
    ConnectTimeout,
    ProxyProtocol,
    Affinity,
    HealthCheck,
    Endpoints,
    Bans,
}

pub(super) struct Cluster {
    server: Server,
    pub(super) client: Client,
}

/// The address of one of a service's two servers.
pub(super) fn server(service: &str, number: u8) -> String {
    format!("10.0.{}.{number}", service.len())
}

impl Cluster {
    pub(super) async fn start() -> Cluster {
        let server = Server::start().await;
        let client = Client::new(server.address);
        Cluster { server, client }
    }

    pub(super) async fn expose(&self, service: &str) {
        let endpoints = [1, 2].map(|number| format!("{}:80", server(service, number)));
        let spec = json!({"ports": [1000 + service.len()], "endpoints": endpoints});
        let request = json!({"metadata": {"name": service}, "spec": spec});
        let created = self
            .client
            .post(&format!("{NAMESPACE}/exposedservices"), &request)
            .await;
        created.expect(201);
    }

    pub(super) fn state(&self) -> std::sync::Arc<guideway_state::State> {
        self.server.cluster.state()
    }

    pub(super) fn latest_revision(&self) -> u64 {
        self.server.cluster.state().history().latest()
    }

    pub(super) async fn undo(&self) {
        let request = json!({"metadata": {"name": "undo"}, "spec": {}});
        let undone = self.client.post(&format!("{CLUSTER}/rollbacks"), &request).await;
        assert_eq!(undone.expect(201)["status"]["skipped"], json!([]));
    }

    /// The manifests of the objects that operations write, without the fields that the server maintains.
    pub(super) fn objects(&self) -> BTreeMap<ObjectKey, Value> {
        let state = self.server.cluster.state();
        let others = [Kind::ExposedService, Kind::RoleBinding, Kind::Drain, Kind::Ban];
        let kinds = parts::KINDS.into_iter().chain(others);
        let objects = kinds.flat_map(|kind| state.list(kind, None, None)).map(|object| {
            let mut manifest = object.encode(object.kind().info().version);
            manifest.as_object_mut().expect("an object").remove("status");
            let metadata = manifest["metadata"].as_object_mut().expect("metadata");
            metadata.retain(|field, _| ["name", "namespace", "labels"].contains(&field.as_str()));
            (object.key(), manifest)
        });
        objects.collect()
    }

    /// Each setting of each service, read from the compiled plan.
    pub(super) fn in_force(&self) -> BTreeMap<(&'static str, Setting), String> {
        let state = self.server.cluster.state();
        let plan = compile_with(&state, None, TableSize::SMALLEST);
        let mut all = BTreeMap::new();
        for listener in &plan.listeners {
            let ListenerService::Opaque(listener) = &listener.service else {
                panic!("{listener:?} is no TCP listener");
            };
            let service = SERVICES.into_iter().find(|name| *name == listener.name.gateway);
            let service = service.expect("a service");
            all.extend(settings(listener).map(|(setting, value)| ((service, setting), value)));
            let bans = state
                .bans()
                .filter(|ban| ban.spec.gateways.iter().any(|gateway| gateway.name == service));
            all.insert((service, Setting::Bans), bans.count().to_string());
        }
        all
    }
}

fn settings(listener: &OpaqueListener) -> [(Setting, String); 9] {
    let (guard, pool) = (
        &listener.settings.guard,
        &listener.route.as_ref().expect("a route").pool,
    );
    let endpoints = Vec::from_iter(pool.entries.iter().map(|entry| match entry {
        Entry::Endpoint {
            address,
            upstream,
            standing,
            ..
        } => ((address, standing), upstream),
        Entry::Reject { origin } => panic!("{origin}"),
    }));
    let (phases, upstreams): (BTreeSet<_>, Vec<_>) = endpoints.into_iter().unzip();
    let upstream = upstreams[0];
    [
        (Setting::Acl, format!("{:?}", guard.sources)),
        (Setting::ConnectionLimit, format!("{:?}", guard.connections)),
        (Setting::ClientLimit, format!("{:?}", guard.connections_per_client)),
        (
            Setting::IdleTimeout,
            format!("{:?}", upstream.settings.tcp_idle_timeout),
        ),
        (
            Setting::ConnectTimeout,
            format!("{:?}", upstream.settings.connect_timeout),
        ),
        (Setting::ProxyProtocol, format!("{:?}", upstream.settings.proxy)),
        (Setting::Affinity, format!("{:?}", pool.affinity)),
        (
            Setting::HealthCheck,
            format!("{:?}", upstream.check.as_ref().map(|check| &check.probe)),
        ),
        (Setting::Endpoints, format!("{phases:?}")),
    ]
}
