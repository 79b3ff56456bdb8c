//! The objects that a Kubernetes cluster needs to be a source.

use guideway_resources::resource::CONTROLLER_NAME;
use guideway_resources::{Kind, schema};
use guideway_state::state::BUILT_IN_CLASS;
use serde_json::{Value, json};

use crate::cache::WATCHED_KINDS;

const NAMESPACE: &str = "guideway-system";
const NAME: &str = "guideway";
const RBAC: &str = "rbac.authorization.k8s.io";

/// A YAML stream with the ServiceAccount, its token and RBAC rules, the CRDs of the traffic policies, and the GatewayClass.
/// `node_ports` adds permission to read Nodes.
pub fn manifest(node_ports: bool) -> String {
    let class = json!({
        "apiVersion": Kind::GatewayClass.info().api_version(), "kind": "GatewayClass",
        "metadata": {"name": BUILT_IN_CLASS}, "spec": {"controllerName": CONTROLLER_NAME},
    });
    // Last, so that everything else is applied in a cluster without the Gateway API's CRDs.
    format!("{}\n---\n{}", manifest_without_gateway_api(node_ports), yaml(&class))
}

/// [`manifest`] without the GatewayClass.
pub fn manifest_without_gateway_api(node_ports: bool) -> String {
    let objects = [
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}),
        json!({
            "apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": NAME, "namespace": NAMESPACE},
            "automountServiceAccountToken": false,
        }),
        json!({
            "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
            "metadata": {
                "name": "guideway-token", "namespace": NAMESPACE,
                "annotations": {"kubernetes.io/service-account.name": NAME},
            },
        }),
        json!({
            "apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRole", "metadata": {"name": NAME},
            "rules": rules(node_ports),
        }),
        json!({
            "apiVersion": format!("{RBAC}/v1"), "kind": "ClusterRoleBinding", "metadata": {"name": NAME},
            "roleRef": {"apiGroup": RBAC, "kind": "ClusterRole", "name": NAME},
            "subjects": [{"kind": "ServiceAccount", "name": NAME, "namespace": NAMESPACE}],
        }),
        definition(Kind::ClientTrafficPolicy),
        definition(Kind::BackendTrafficPolicy),
    ];
    let documents: Vec<String> = objects.iter().map(yaml).collect();
    documents.join("\n---\n")
}

fn yaml(object: &Value) -> String {
    // JSON is YAML too.
    serde_saphyr::to_string(object).unwrap_or_else(|_| object.to_string())
}

fn rules(node_ports: bool) -> Vec<Value> {
    let mut rules = vec![json!({"apiGroups": [""], "resources": ["events"], "verbs": ["create"]})];
    for group in ["", "discovery.k8s.io", "gateway.networking.k8s.io", "guideway.dev"] {
        let kinds = WATCHED_KINDS.into_iter().chain([Kind::Secret, Kind::ConfigMap]);
        let (mut read, mut written) = (Vec::new(), Vec::new());
        for info in kinds.map(Kind::info).filter(|info| info.group == group) {
            read.push(info.plural);
            if info.has_status && info.kind != Kind::Namespace {
                written.push(format!("{}/status", info.plural));
            }
        }
        if node_ports && group.is_empty() {
            read.push("nodes");
        }
        rules.push(json!({"apiGroups": [group], "resources": read, "verbs": ["list", "watch"]}));
        if !written.is_empty() {
            rules.push(json!({"apiGroups": [group], "resources": written, "verbs": ["patch"]}));
        }
    }
    rules
}

fn definition(kind: Kind) -> Value {
    let info = kind.info();
    let mut schema = schema::structural(kind);
    adapt(&mut schema);
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{}.{}", info.plural, info.group)},
        "spec": {
            "group": info.group, "scope": "Namespaced",
            "names": {"kind": info.name, "plural": info.plural, "singular": info.singular},
            "versions": [{
                "name": info.version, "served": true, "storage": true, "subresources": {"status": {}},
                "schema": {"openAPIV3Schema": schema},
            }],
        },
    })
}

/// Removes what a CRD's schema must not have. Guideway applies the defaults itself when it reads an object.
fn adapt(schema: &mut Value) {
    let Value::Object(fields) = schema else { return };
    fields.retain(|key, value| {
        let is_closed = key == "additionalProperties" && value.is_boolean();
        key != "default" && !key.starts_with("x-kubernetes-") && !is_closed
    });
    if fields.get("format").is_some_and(|format| format == "int-or-string") {
        fields.retain(|key, _| key == "description");
        fields.insert("x-kubernetes-int-or-string".to_owned(), Value::Bool(true));
    }
    for (key, value) in fields {
        match (key.as_str(), value) {
            ("properties", Value::Object(properties)) => properties.values_mut().for_each(adapt),
            ("items" | "additionalProperties", inner) => adapt(inner),
            _ => {}
        }
    }
}
