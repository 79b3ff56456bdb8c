//! Reads a Kubernetes object: its references, and the copy that Guideway would store.

use std::net::IpAddr;
use std::sync::Arc;

use guideway_resources::mirror::{DIRECT_RETURN, PREVIOUS_ADDRESSES, SOURCE_LABEL, mirrored_uid};
use guideway_resources::object::FieldValidation;
use guideway_resources::resource::{
    EndpointSlice, GATEWAY_GROUP, KubernetesEndpoints, KubernetesSource, Service, ServiceSpec, ServiceType,
};
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::state::BUILT_IN_CLASS;
use serde_json::{Value, json};

/// The only keys of Secrets and ConfigMaps that are stored.
const DATA_KEYS: [&str; 4] = ["tls.crt", "tls.key", "ca.crt", "ca.crl"];

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// An object in Kubernetes.
#[derive(Debug)]
pub(crate) struct Remote {
    pub(crate) key: ObjectKey,
    /// The API version in which it was read.
    pub(crate) version: &'static str,
    pub(crate) uid: String,
    pub(crate) resource_version: String,
    /// `None` for Services, which have none.
    pub(crate) generation: Option<i64>,
    pub(crate) status: Value,
    pub(crate) links: Links,
    /// Whether it is a Service without a class that the source serves.
    pub(crate) is_adopted: bool,
    /// The copy to store, or why the object is invalid.
    pub(crate) object: Result<Object, String>,
}

/// An object's references. They are read from JSON, because an invalid object needs a condition too if it is ours.
#[derive(Clone, Debug, Default)]
pub(crate) struct Links {
    /// The class of a Gateway.
    pub(crate) class: String,
    /// Whether it is a Service of type LoadBalancer that Guideway serves.
    pub(crate) is_load_balancer: bool,
    /// The parents of a route or ListenerSet, the targets of a policy, or the Service of a slice; each with the reference.
    pub(crate) parents: Vec<(ObjectKey, Value)>,
    /// The Services, Secrets and ConfigMaps that it uses.
    pub(crate) needs: Vec<ObjectKey>,
}

impl Remote {
    pub(crate) fn read(source: &KubernetesSource, kind: Kind, version: &'static str, mut json: Value) -> Remote {
        let meta = &json["metadata"];
        let key = object_key(kind, text(&meta["namespace"]), text(&meta["name"]));
        let (resource_version, generation) = (text(&meta["resourceVersion"]).to_owned(), meta["generation"].as_i64());
        let remote_uid = text(&meta["uid"]).to_owned();
        let uid = mirrored_uid(&source.metadata.name, &remote_uid);
        let (status, mut links) = (json["status"].clone(), Links::of(&key, &json));
        let is_adopted = source.spec.services_without_class
            && kind == Kind::Service
            && json["spec"]["type"] == "LoadBalancer"
            && json["spec"]["loadBalancerClass"].is_null();
        links.is_load_balancer |= is_adopted;
        let info = kind.info();
        let metadata = json!({
            "name": key.name, "namespace": key.namespace, "uid": uid, "creationTimestamp": meta["creationTimestamp"],
            "labels": meta["labels"], "annotations": meta["annotations"],
        });
        if let Value::Object(fields) = &mut json {
            // Items of a list lack both.
            fields.insert("apiVersion".to_owned(), info.api_version_as(version).into());
            fields.insert("kind".to_owned(), info.name.into());
            fields.insert("metadata".to_owned(), metadata);
        }
        // An unknown field of a route or policy may be a restriction. Those of core kinds concern Kubernetes itself.
        let is_core = !info.namespaced || ["", "discovery.k8s.io"].contains(&info.group);
        let validation = if is_core {
            FieldValidation::Ignore
        } else {
            FieldValidation::Strict
        };
        let object = match Object::decode(kind, json, validation) {
            Ok(decoded) => Ok(normalize(source, decoded.object, &links, &status)),
            Err(causes) => Err(describe(&causes)),
        };
        Remote {
            key,
            version,
            uid: remote_uid,
            resource_version,
            generation,
            status,
            links,
            is_adopted,
            object,
        }
    }
}

/// An object's first validation errors, in one line.
pub(crate) fn describe(causes: &[guideway_resources::validation::Cause]) -> String {
    let causes = causes.iter().take(4);
    let causes: Vec<String> = causes
        .map(|cause| format!("{}: {}", cause.field, cause.message))
        .collect();
    causes.join("; ")
}

fn normalize(source: &KubernetesSource, mut object: Object, links: &Links, status: &Value) -> Object {
    let keeps_annotations = !matches!(object.kind(), Kind::Secret | Kind::ConfigMap | Kind::EndpointSlice);
    let previous = match object.kind() {
        Kind::Gateway => addresses(&status["addresses"], "value"),
        Kind::Service if links.is_load_balancer => addresses(&status["loadBalancer"]["ingress"], "ip"),
        _ => Vec::new(),
    };
    let meta = object.meta_mut();
    meta.annotations.retain(|key, _| {
        keeps_annotations && ![LAST_APPLIED, PREVIOUS_ADDRESSES, DIRECT_RETURN].contains(&key.as_str())
    });
    if links.is_load_balancer && source.spec.endpoints == KubernetesEndpoints::DirectReturn {
        meta.annotations.insert(DIRECT_RETURN.to_owned(), "true".to_owned());
    }
    if !previous.is_empty() {
        meta.annotations
            .insert(PREVIOUS_ADDRESSES.to_owned(), previous.join(","));
    }
    meta.labels
        .insert(SOURCE_LABEL.to_owned(), source.metadata.name.clone());
    match &mut object {
        Object::Gateway(gateway) => BUILT_IN_CLASS.clone_into(&mut Arc::make_mut(gateway).spec.gateway_class_name),
        Object::Service(service) => normalize_service(source, &mut Arc::make_mut(service).spec, links),
        Object::EndpointSlice(slice) => {
            for endpoint in &mut Arc::make_mut(slice).endpoints {
                endpoint.target_ref = None;
                endpoint.hints = None;
            }
        }
        Object::Secret(secret) => {
            let secret = Arc::make_mut(secret);
            let is_for_probes = secret.secret_type == guideway_resources::resource::Secret::HEALTH_CHECK;
            secret
                .data
                .retain(|key, _| is_for_probes || DATA_KEYS.contains(&key.as_str()));
            secret.immutable = None;
        }
        Object::ConfigMap(map) => {
            let map = Arc::make_mut(map);
            map.data.retain(|key, _| DATA_KEYS.contains(&key.as_str()));
            map.binary_data.retain(|key, _| DATA_KEYS.contains(&key.as_str()));
            map.immutable = None;
        }
        _ => {}
    }
    object
}

/// The IP addresses in a field of a status list.
fn addresses(list: &Value, field: &str) -> Vec<String> {
    let parsed = items(list)
        .iter()
        .filter_map(|entry| text(&entry[field]).parse::<IpAddr>().ok());
    parsed.map(|address| address.to_string()).collect()
}

fn normalize_service(source: &KubernetesSource, spec: &mut ServiceSpec, links: &Links) {
    // Kubernetes has resolved it into EndpointSlices.
    spec.selector.clear();
    if source.spec.endpoints == KubernetesEndpoints::Pod {
        spec.health_check_node_port = 0;
    }
    // The copy of an adopted Service has the class too, so that it can stand in for the original.
    if links.is_load_balancer {
        spec.load_balancer_class = Some(Service::LOAD_BALANCER_CLASS.to_owned());
    }
    // Another load balancer's Service is only a backend here.
    if spec.service_type == ServiceType::LoadBalancer && !links.is_load_balancer {
        spec.service_type = ServiceType::NodePort;
        spec.load_balancer_class = None;
        spec.allocate_load_balancer_node_ports = None;
        spec.load_balancer_source_ranges.clear();
    }
}

impl Links {
    pub(crate) fn of(key: &ObjectKey, json: &Value) -> Links {
        let spec = &json["spec"];
        let mut links = Links {
            class: text(&spec["gatewayClassName"]).to_owned(),
            is_load_balancer: spec["type"] == "LoadBalancer"
                && spec["loadBalancerClass"] == Service::LOAD_BALANCER_CLASS,
            ..Links::default()
        };
        if key.kind == Kind::EndpointSlice {
            let service = text(&json["metadata"]["labels"][EndpointSlice::SERVICE_NAME_LABEL]);
            links
                .parents
                .push((object_key(Kind::Service, &key.namespace, service), Value::Null));
        }
        links.collect("", spec, &key.namespace);
        links
    }

    /// Finds references by the Gateway API's convention: they are in fields whose names end in `Ref` or `Refs`.
    fn collect(&mut self, field: &str, value: &Value, namespace: &str) {
        let is_reference = ["Ref", "Refs", "refs"].iter().any(|suffix| field.ends_with(suffix));
        match value {
            Value::Array(items) => items.iter().for_each(|item| self.collect(field, item, namespace)),
            Value::Object(_) if is_reference => self.add(field, value, namespace),
            Value::Object(fields) => fields
                .iter()
                .for_each(|(name, inner)| self.collect(name, inner, namespace)),
            _ => {}
        }
    }

    fn add(&mut self, field: &str, reference: &Value, namespace: &str) {
        let need =
            |default, kinds: &[Kind]| referent(reference, default, namespace).filter(|key| kinds.contains(&key.kind));
        match field {
            "parentRef" | "parentRefs" | "targetRefs" => {
                let parent = parent(reference, namespace);
                self.parents.extend(parent.map(|key| (key, reference.clone())));
            }
            "parametersRef" => {}
            "backendRefs" => self.needs.extend(need(("", "Service"), &[Kind::Service])),
            _ => self
                .needs
                .extend(need(("", "Secret"), &[Kind::Secret, Kind::ConfigMap])),
        }
    }
}

/// The target of a parentRef or targetRef in `namespace`.
pub(crate) fn parent(reference: &Value, namespace: &str) -> Option<ObjectKey> {
    referent(reference, (GATEWAY_GROUP, "Gateway"), namespace)
}

/// `None` for an unknown kind, and for a name that no object can have. So a key is safe in a URL.
fn referent(reference: &Value, (group, kind): (&str, &str), namespace: &str) -> Option<ObjectKey> {
    let group = reference["group"].as_str().unwrap_or(group);
    let kind = Kind::by_name(group, reference["kind"].as_str().unwrap_or(kind))?;
    let (namespace, name) = (
        reference["namespace"].as_str().unwrap_or(namespace),
        text(&reference["name"]),
    );
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
    let is_name = |name: &str| !name.is_empty() && !name.starts_with('.') && name.bytes().all(is_allowed);
    (is_name(namespace) && is_name(name)).then(|| object_key(kind, namespace, name))
}

pub(crate) fn object_key(kind: Kind, namespace: &str, name: &str) -> ObjectKey {
    ObjectKey {
        kind,
        namespace: namespace.to_owned(),
        name: name.to_owned(),
    }
}

/// A string; empty for anything else.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The entries of an array; none for anything else.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}
