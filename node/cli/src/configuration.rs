//! Reads the objects that users wrote: those that `guideway export` prints and `guideway apply --prune` may delete.

mod defaults;

use guideway_client::list::matching;
use guideway_client::{Client, RequestError, discovery};
use guideway_model::history::is_recorded;
use guideway_model::mirror::SOURCE_LABEL;
use guideway_model::object::FieldValidation;
use guideway_model::{Kind, Object};
use serde_json::{Value, json};

const BUILT_IN_LABEL: &str = "guideway.dev/built-in";
/// On the bindings of `guideway token create --role`.
const TOKEN_LABEL: &str = "guideway.dev/token";

/// The kinds that come first, in this order, because others need them when they are written.
const FIRST: [Kind; 8] = [
    Kind::Namespace,
    Kind::GatewayClass,
    Kind::IpAddressPool,
    Kind::ExposurePolicy,
    Kind::ClusterRole,
    Kind::Role,
    Kind::Secret,
    Kind::ConfigMap,
];

/// The part of the cluster to read.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    /// `None` for the whole cluster.
    pub(super) namespace: Option<&'a str>,
    /// Whether Secrets and API tokens count as configuration.
    pub(super) secrets: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    Configuration,
    /// A Secret, an API token or its binding, outside [`Scope::secrets`].
    Credential,
    /// A Drain, a Ban or a Rebalance, which a rebuilt cluster must not repeat and a prune must not end.
    Operation,
    /// Built in, generated or mirrored.
    Derived,
}

/// A stored object.
pub(super) struct Entry {
    pub(super) kind: Kind,
    pub(super) class: Class,
    /// Without its status and the server's metadata.
    pub(super) manifest: Value,
}

/// Every stored object of a scope, by kind, namespace and name. Fails if the user may not list one of the kinds.
pub(super) async fn read(client: &Client, scope: Scope<'_>) -> Result<Vec<Entry>, RequestError> {
    let mut entries = Vec::new();
    for resource in discovery::resources(client).await? {
        let Some(kind) = Kind::by_name(&resource.group, &resource.kind) else {
            continue;
        };
        if kind == Kind::FloatingAddress || (scope.namespace.is_some() && !resource.namespaced) {
            continue;
        }
        let objects = match matching(client, &resource.collection(scope.namespace), None).await {
            // A viewer can export too.
            Err(error) if !scope.secrets && is_credential(kind) && error.has_status(hyper::StatusCode::FORBIDDEN) => {
                entries.push(Entry::unreadable(kind));
                continue;
            }
            objects => objects?,
        };
        entries.extend(objects.into_iter().map(|object| Entry::new(kind, object, scope)));
    }
    entries.sort_by_cached_key(|entry| {
        let position = FIRST.iter().position(|first| *first == entry.kind);
        let [namespace, name] = entry.name().map(str::to_owned);
        // A quota that was lowered later would refuse the objects that it counts.
        (
            entry.kind == Kind::ResourceQuota,
            position.unwrap_or(FIRST.len()),
            entry.kind,
            namespace,
            name,
        )
    });
    Ok(entries)
}

fn is_credential(kind: Kind) -> bool {
    matches!(kind, Kind::Secret | Kind::ApiToken)
}

impl Entry {
    fn new(kind: Kind, object: Value, scope: Scope<'_>) -> Entry {
        let labels = &object["metadata"]["labels"];
        let is_derived = labels.get(BUILT_IN_LABEL).or(labels.get(SOURCE_LABEL)).is_some()
            || decode(kind, &object).is_some_and(|decoded| !is_recorded(&decoded));
        let is_credential = is_credential(kind) || labels.get(TOKEN_LABEL).is_some();
        let manifest = without_server_fields(object);
        let class = match kind {
            Kind::Drain | Kind::Ban | Kind::Rebalance => Class::Operation,
            _ if is_derived || is_initial(kind, &manifest) => Class::Derived,
            _ if is_credential && !scope.secrets => Class::Credential,
            _ => Class::Configuration,
        };
        Entry { kind, class, manifest }
    }

    /// Stands for the objects of a kind that the user may not list.
    fn unreadable(kind: Kind) -> Entry {
        Entry {
            kind,
            class: Class::Credential,
            manifest: Value::Null,
        }
    }

    /// Its namespace and name.
    pub(super) fn name(&self) -> [&str; 2] {
        ["namespace", "name"].map(|field| self.manifest["metadata"][field].as_str().unwrap_or_default())
    }

    /// Whether every cluster has an object of this name.
    pub(super) fn is_permanent(&self) -> bool {
        matches!(
            (self.kind, self.name()[1]),
            (Kind::Namespace, "default") | (Kind::GatewayClass, "guideway")
        )
    }

    pub(super) fn without_defaults(&self) -> Value {
        defaults::remove(self.kind, &self.manifest)
    }
}

fn decode(kind: Kind, manifest: &Value) -> Option<Object> {
    Some(
        Object::decode(kind, manifest.clone(), FieldValidation::Ignore)
            .ok()?
            .object,
    )
}

/// Whether this is the Namespace or the GatewayClass that a new cluster has, unchanged.
fn is_initial(kind: Kind, manifest: &Value) -> bool {
    match kind {
        Kind::Namespace => manifest["metadata"] == json!({"name": "default"}),
        Kind::GatewayClass => {
            manifest["metadata"] == json!({"name": "guideway"}) && manifest["spec"].get("parametersRef").is_none()
        }
        _ => false,
    }
}

/// An object without its status, and without the metadata that the server and kubectl maintain.
pub(super) fn without_server_fields(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.shift_remove("status");
    }
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.retain(|name, value| match (name.as_str(), value) {
            ("labels" | "annotations", Value::Object(entries)) => {
                entries.shift_remove("kubernetes.io/metadata.name");
                entries.shift_remove("kubectl.kubernetes.io/last-applied-configuration");
                !entries.is_empty()
            }
            (name, _) => ["name", "namespace", "finalizers", "ownerReferences"].contains(&name),
        });
    }
    object
}
