//! The manifests that `guideway export --secrets` prints.

use guideway_resources::Object;
use guideway_resources::object::FieldValidation;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::snapshot::Snapshot;
use super::spec::items;

pub(super) const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Each comes before those that need it.
const COLLECTIONS: [&str; 9] = [
    "/api/v1/namespaces",
    "/apis/guideway.dev/v1alpha1/ipaddresspools",
    "/apis/guideway.dev/v1alpha1/acmeissuers",
    "/apis/rbac.authorization.k8s.io/v1/roles",
    "/apis/rbac.authorization.k8s.io/v1/rolebindings",
    "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings",
    "/api/v1/secrets",
    "/api/v1/configmaps",
    "/apis/guideway.dev/v1alpha1/exposedservices",
];

pub(super) async fn export(cluster: &Cluster, snapshot: &Snapshot) -> Vec<Value> {
    let mut objects = Vec::new();
    for collection in COLLECTIONS {
        objects.extend(cluster.list(collection).await);
    }
    objects.retain(|object| object["kind"] != "Namespace" || object["metadata"]["name"] != "default");
    objects.extend(snapshot.orphans().map(in_valid_version));
    objects.into_iter().map(manifest).collect()
}

/// Some objects are valid only in an older API version, such as a TLSRoute without hostnames.
fn in_valid_version(object: &Object) -> Value {
    let info = object.kind().info();
    for version in std::iter::once(&info.version).chain(info.accepted_versions) {
        let encoded = object.encode(version);
        if Object::decode(object.kind(), encoded.clone(), FieldValidation::Ignore).is_ok() {
            return encoded;
        }
    }
    object.encode(info.version)
}

/// Leaves out the status, what the server and kubectl maintain, and the default of a subject's `apiGroup`.
fn manifest(mut object: Value) -> Value {
    remove(&mut object, "status");
    let metadata = &mut object["metadata"];
    remove(&mut metadata["labels"], "kubernetes.io/metadata.name");
    remove(&mut metadata["annotations"], LAST_APPLIED);
    metadata.as_object_mut().expect("metadata").retain(|field, value| {
        let is_empty = value.is_null() || *value == json!({});
        ["name", "namespace", "labels", "annotations"].contains(&field.as_str()) && !is_empty
    });
    if let Some(subjects) = object.get("subjects") {
        let short = items(subjects).map(|subject| json!({"kind": subject["kind"], "name": subject["name"]}));
        object["subjects"] = short.collect();
    }
    object
}

fn remove(object: &mut Value, field: &str) {
    if let Value::Object(fields) = object {
        fields.shift_remove(field);
    }
}
