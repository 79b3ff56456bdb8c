//! Reads the objects that users wrote: those that `guideway export` prints and `guideway apply --prune` may delete.

pub(super) mod defaults;

use guideway_client::list::matching;
use guideway_client::{Client, RequestError, discovery};
use guideway_resources::object::FieldValidation;
use guideway_resources::{Kind, Object, parts};
use guideway_state::built_in_roles::{ADDED_ROLES, BUILT_IN_ROLES};
use guideway_state::history::{binds_only_its_token, is_recorded};
use guideway_wire::object_head::{HeadMetadata, ObjectHead};
use hyper::StatusCode;
use serde_json::{Value, json};

use crate::tenant;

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
    /// What a cluster's administrator has set up for the team whose namespace is the scope.
    Tenancy,
    /// Stands for the objects of a kind that the user may not list.
    Unreadable,
}

/// A stored object.
pub(super) struct Entry {
    pub(super) kind: Kind,
    pub(super) class: Class,
    metadata: HeadMetadata,
    /// Without its status and the server's metadata.
    pub(super) manifest: Value,
}

/// Every stored object of a scope, by kind, namespace and name. Fails if the user may list none of the kinds, or not the
/// credentials that the scope includes. The parts of stored services are left out.
pub(super) async fn read(client: &Client, scope: Scope<'_>) -> Result<Vec<Entry>, RequestError> {
    let (mut entries, mut refusal, mut may_list) = (Vec::new(), None, false);
    for resource in discovery::resources(client).await? {
        let Some(kind) = Kind::by_name(&resource.group, &resource.kind) else {
            continue;
        };
        if kind == Kind::FloatingAddress || (scope.namespace.is_some() && !resource.namespaced) {
            continue;
        }
        let objects = match matching(
            client,
            &(resource.collection(scope.namespace) + "?omitParts=true"),
            None,
        )
        .await
        {
            Err(error) if error.has_status(StatusCode::FORBIDDEN) && !(scope.secrets && is_credential(kind)) => {
                entries.push(Entry::unreadable(kind));
                refusal.get_or_insert(error);
                continue;
            }
            objects => objects?,
        };
        may_list = true;
        entries.extend(objects.into_iter().map(|object| Entry::new(kind, object, scope)));
    }
    if let Some(error) = refusal.filter(|_| !may_list) {
        return Err(error);
    }
    if scope.namespace.is_some() {
        mark_tenancy(&mut entries);
    }
    entries.sort_by_cached_key(|entry| {
        let position = FIRST.iter().position(|first| *first == entry.kind);
        let [namespace, name] = entry.name().map(str::to_owned);
        // A quota that was lowered later would refuse the objects that it counts.
        (
            entry.kind == Kind::ResourceQuota,
            position.unwrap_or(FIRST.len()),
            // A service takes the place of its Gateway, whose position decides its address.
            if entry.kind == Kind::ExposedService {
                Kind::Gateway
            } else {
                entry.kind
            },
            namespace,
            name,
        )
    });
    Ok(entries)
}

/// A team can write neither quotas nor ExposurePolicies, so that of `guideway tenant create` vouches for the role binding of its name.
fn mark_tenancy(entries: &mut [Entry]) {
    let is_of_tenant = |entry: &Entry, kind| entry.kind == kind && entry.name()[1] == tenant::NAME;
    let is_tenant = entries.iter().any(|entry| is_of_tenant(entry, Kind::ExposurePolicy));
    for entry in entries.iter_mut().filter(|entry| entry.class == Class::Configuration) {
        if matches!(entry.kind, Kind::ResourceQuota | Kind::ExposurePolicy)
            || (is_tenant && is_of_tenant(entry, Kind::RoleBinding))
        {
            entry.class = Class::Tenancy;
        }
    }
}

/// A warning about the kinds that the user may not list, except the credentials that the scope leaves out anyway.
pub(super) fn unreadable_warning<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Option<String> {
    let unreadable = entries
        .into_iter()
        .filter(|entry| entry.class == Class::Unreadable && !is_credential(entry.kind));
    let kinds = Vec::from_iter(unreadable.map(|entry| entry.kind.info().plural)).join(", ");
    (!kinds.is_empty()).then(|| format!("left out {kinds}: you may not list them"))
}

/// Whether the cluster has created this ClusterRole. Any writer can set its label, but neither its name nor its uid.
fn is_built_in(kind: Kind, object: &Value) -> bool {
    let metadata = ObjectHead::of(object).metadata;
    let name = metadata.name.as_str();
    kind == Kind::ClusterRole
        && (BUILT_IN_ROLES.contains(&name)
            || (ADDED_ROLES.iter().any(|(added, _)| *added == name) && metadata.uid.ends_with(name)))
}

fn is_credential(kind: Kind) -> bool {
    matches!(kind, Kind::Secret | Kind::ApiToken)
}

impl Entry {
    fn new(kind: Kind, object: Value, scope: Scope<'_>) -> Entry {
        // No service is generated or a credential, and there may be thousands.
        let decoded = (kind != Kind::ExposedService).then(|| decode(kind, &object)).flatten();
        let is_derived = is_built_in(kind, &object) || decoded.as_ref().is_some_and(|decoded| !is_recorded(decoded));
        let is_credential = is_credential(kind) || decoded.as_ref().is_some_and(binds_only_its_token);
        let metadata = ObjectHead::of(&object).metadata;
        let manifest = without_server_fields(object);
        let class = match kind {
            Kind::Drain | Kind::Ban | Kind::Rebalance => Class::Operation,
            _ if is_derived || is_initial(kind, &manifest) => Class::Derived,
            _ if is_credential && !scope.secrets => Class::Credential,
            _ => Class::Configuration,
        };
        Entry {
            kind,
            class,
            metadata,
            manifest,
        }
    }

    fn unreadable(kind: Kind) -> Entry {
        Entry {
            kind,
            class: Class::Unreadable,
            metadata: HeadMetadata::default(),
            manifest: Value::Null,
        }
    }

    /// Its namespace and name.
    pub(super) fn name(&self) -> [&str; 2] {
        [&self.metadata.namespace, &self.metadata.name]
    }

    /// The namespace and the name of the ExposedService that it belongs to.
    pub(super) fn service(&self) -> Option<[&str; 2]> {
        let name = self.metadata.labels.get(parts::LABEL)?.as_str();
        parts::can_be_named(name, self.kind, self.name()[1]).then(|| [self.name()[0], name])
    }

    /// Whether every cluster has an object of this name.
    pub(super) fn is_permanent(&self) -> bool {
        matches!(
            (self.kind, self.name()[1]),
            (Kind::Namespace, "default") | (Kind::GatewayClass, "guideway")
        )
    }

    pub(super) fn without_defaults(&self) -> Value {
        match self.kind {
            // It is stored as it was written.
            Kind::ExposedService => self.manifest.clone(),
            _ => defaults::remove(self.kind, &self.manifest),
        }
    }
}

pub(super) fn decode(kind: Kind, manifest: &Value) -> Option<Object> {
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
