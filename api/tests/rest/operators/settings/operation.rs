//! The operations, their requests, and the settings that each of them names.

use guideway_resources::{Kind, parts};
use proptest::prelude::{Just, Strategy, any, prop_oneof};
use proptest::sample::select;
use serde_json::{Value, json};

use super::cluster::{CLUSTER, Cluster, NAMESPACE, SERVICES, Setting, server};
use crate::rest::client::Response;

const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";

const OF_SERVICE: [Setting; 3] = [Setting::IdleTimeout, Setting::Affinity, Setting::HealthCheck];
const OF_CLIENTS: [Setting; 3] = [Setting::Acl, Setting::ConnectionLimit, Setting::ClientLimit];
const OF_BACKENDS: [Setting; 5] = [
    Setting::IdleTimeout,
    Setting::ConnectTimeout,
    Setting::ProxyProtocol,
    Setting::Affinity,
    Setting::HealthCheck,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Gateway,
    Listener,
    Route,
    Backend,
}

/// The first field is the service. A number is the value of the setting.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    Change(&'static str, Setting, u8),
    AddPolicy(&'static str, Target, Setting, u8),
    DeletePolicy(&'static str, Target, Setting),
    /// Drains the service's first server, or a port that it lacks.
    Drain(&'static str, bool),
    Ban(&'static str),
    Delete(&'static str),
    /// Creates a role binding, or deletes it if it exists.
    ToggleBinding,
    ApplyExport,
}

pub(super) fn operations() -> impl Strategy<Value = Operation> {
    let (service, value) = (|| select(&SERVICES[..]), || 1..4u8);
    let policy = || {
        prop_oneof![
            (
                select(&[Target::Gateway, Target::Listener][..]),
                select(&OF_CLIENTS[..])
            ),
            (select(&[Target::Route, Target::Backend][..]), select(&OF_BACKENDS[..])),
        ]
    };
    prop_oneof![
        3 => (service(), select(&OF_SERVICE[..]), value()).prop_map(|(one, setting, value)| Operation::Change(one, setting, value)),
        8 => (service(), policy(), value()).prop_map(|(one, (target, setting), value)| Operation::AddPolicy(one, target, setting, value)),
        4 => (service(), policy()).prop_map(|(one, (target, setting))| Operation::DeletePolicy(one, target, setting)),
        2 => (service(), any::<bool>()).prop_map(|(one, exists)| Operation::Drain(one, exists)),
        1 => service().prop_map(Operation::Ban),
        2 => service().prop_map(Operation::Delete),
        2 => Just(Operation::ToggleBinding),
        1 => Just(Operation::ApplyExport),
    ]
}

impl Operation {
    /// The settings in force that it may change.
    pub(super) fn names(self) -> Vec<(&'static str, Setting)> {
        match self {
            Operation::Change(service, setting, _)
            | Operation::AddPolicy(service, _, setting, _)
            | Operation::DeletePolicy(service, _, setting) => vec![(service, setting)],
            Operation::Drain(service, _) => vec![(service, Setting::Endpoints)],
            Operation::Ban(service) => vec![(service, Setting::Bans)],
            Operation::Delete(service) => {
                let all = [&OF_CLIENTS[..], &OF_BACKENDS, &[Setting::Endpoints, Setting::Bans]].concat();
                all.into_iter().map(|setting| (service, setting)).collect()
            }
            Operation::ToggleBinding | Operation::ApplyExport => Vec::new(),
        }
    }

    /// Sends the request. Returns false if it is refused for a reason that the cluster's objects explain.
    pub(super) async fn run(self, cluster: &Cluster) -> bool {
        let client = &cluster.client;
        let exposed = |service: &str| format!("{NAMESPACE}/exposedservices/{service}");
        match self {
            Operation::Change(service, setting, value) => {
                let spec = match setting {
                    Setting::IdleTimeout => json!({"idleTimeout": format!("{value}0m")}),
                    Setting::Affinity => json!({"affinity": true}),
                    _ => json!({"check": format!("http:/{value}")}),
                };
                let rival = policy_name(service, Target::Route, setting);
                is_done(
                    &client.patch("merge", &exposed(service), &json!({"spec": spec})).await,
                    &rival,
                )
            }
            Operation::AddPolicy(service, target, setting, value) => {
                let path = policy_path(service, target, setting);
                let patch = [("content-type", "application/apply-patch+yaml")];
                let manifest = policy(service, target, setting, value).to_string();
                let path = format!("{path}?fieldManager=operator&force=true");
                let response = client.send(hyper::Method::PATCH, &path, &patch, manifest).await;
                is_done(&response, &format!("BackendTrafficPolicy default/{service}"))
            }
            Operation::DeletePolicy(service, target, setting) => is_done(
                &client.delete(&policy_path(service, target, setting)).await,
                "not found",
            ),
            Operation::Drain(service, exists) => {
                let port = if exists { 80 } else { 1000 + service.len() };
                let endpoint = json!({"ip": server(service, 1), "port": port});
                let drain = json!({"metadata": {"name": format!("{service}-{port}")}, "spec": {"target": {"endpoint": endpoint}}});
                let response = client.post(&format!("{CLUSTER}/drains"), &drain).await;
                assert!(
                    exists || response.status == 422,
                    "a Drain of no endpoint: {}",
                    response.text
                );
                exists && is_done(&response, "already exists")
            }
            Operation::Ban(service) => {
                let spec = json!({"cidrs": ["192.0.2.1"], "gateways": [{"namespace": "default", "name": service}]});
                let ban = json!({"metadata": {"name": service}, "spec": spec});
                client.post(&format!("{CLUSTER}/bans"), &ban).await;
                client.get(&format!("{CLUSTER}/bans/{service}")).await.expect(200);
                true
            }
            Operation::Delete(service) => is_done(&client.delete(&exposed(service)).await, "no reason"),
            Operation::ToggleBinding => {
                let role = json!({"kind": "ClusterRole", "name": "view"});
                let binding = json!({"metadata": {"name": "team"}, "roleRef": role, "subjects": [{"kind": "Group", "name": "team"}]});
                is_done(&client.post(BINDINGS, &binding).await, "already exists")
                    || is_done(&client.delete(&format!("{BINDINGS}/team")).await, "no reason")
            }
            Operation::ApplyExport => apply_export(cluster).await,
        }
    }
}

async fn apply_export(cluster: &Cluster) -> bool {
    let mut objects = cluster.objects();
    objects.retain(|_, manifest| manifest["metadata"]["labels"].get(parts::LABEL).is_none());
    objects.retain(|key, _| ![Kind::Drain, Kind::Ban].contains(&key.kind));
    let spec = json!({"objects": Vec::from_iter(objects.into_values()), "replace": true});
    let set = json!({"metadata": {"name": "export"}, "spec": spec});
    let path = format!("{NAMESPACE}/changesets?fieldManager=guideway");
    is_done(&cluster.client.post(&path, &set).await, "no reason")
}

#[track_caller]
fn is_done(response: &Response, reason: &str) -> bool {
    assert!(
        response.status.is_success() || response.text.contains(reason),
        "{}",
        response.text
    );
    response.status.is_success()
}

fn policy_name(service: &str, target: Target, setting: Setting) -> String {
    format!("{target:?}-{setting:?}-of-{service}").to_lowercase()
}

fn policy_kind(target: Target) -> Kind {
    match target {
        Target::Gateway | Target::Listener => Kind::ClientTrafficPolicy,
        Target::Route | Target::Backend => Kind::BackendTrafficPolicy,
    }
}

fn policy_path(service: &str, target: Target, setting: Setting) -> String {
    let (plural, name) = (policy_kind(target).info().plural, policy_name(service, target, setting));
    format!("{NAMESPACE}/{plural}/{name}")
}

/// A policy with one setting, whose value differs from the default.
fn policy(service: &str, target: Target, setting: Setting, value: u8) -> Value {
    let mut spec = match setting {
        Setting::Acl => {
            let rule = json!({"action": "Allow", "principal": {"clientCIDRs": [format!("10.{value}.0.0/16")]}});
            json!({"authorization": {"defaultAction": "Deny", "rules": [rule]}})
        }
        Setting::ConnectionLimit => json!({"connection": {"connectionLimit": {"value": 100 + value}}}),
        Setting::ClientLimit => json!({"connection": {"connectionLimit": {"perClient": value}}}),
        Setting::IdleTimeout => json!({"timeout": {"tcp": {"idleTimeout": format!("{value}m")}}}),
        Setting::ConnectTimeout => json!({"timeout": {"tcp": {"connectTimeout": format!("{value}s")}}}),
        Setting::ProxyProtocol => json!({"proxyProtocol": {"version": "V2"}}),
        Setting::Affinity => json!({"affinity": {"type": "ClientIP"}}),
        Setting::HealthCheck => {
            json!({"healthCheck": {"active": {"type": "HTTP", "http": {"path": format!("/primary/{value}")}}}})
        }
        Setting::Endpoints | Setting::Bans => panic!("no policy has {setting:?}"),
    };
    let gateway_api = "gateway.networking.k8s.io";
    spec["targetRefs"] = json!([match target {
        Target::Gateway => json!({"group": gateway_api, "kind": "Gateway", "name": service}),
        Target::Listener => json!({"group": gateway_api, "kind": "Gateway", "name": service, "sectionName": "tcp"}),
        Target::Route => json!({"group": gateway_api, "kind": "TCPRoute", "name": service}),
        Target::Backend => json!({"group": "guideway.dev", "kind": "Backend", "name": service}),
    }]);
    let metadata = json!({"name": policy_name(service, target, setting)});
    json!({"apiVersion": "guideway.dev/v1alpha1", "kind": policy_kind(target).info().name, "metadata": metadata, "spec": spec})
}
