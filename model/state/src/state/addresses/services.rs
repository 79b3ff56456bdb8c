//! Services of type LoadBalancer: each one that has an address gets a generated, read-only Gateway, and a route for each port.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_resources::generated::{UID_PREFIX, gateway_key, generator, listener_name, route_key, served_ports};
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::meta::{ObjectMeta, OwnerReference, Uid};
use guideway_resources::mirror::{SOURCE_LABEL, mirrored_from};
use guideway_resources::name::Name;
use guideway_resources::object::{FieldValidation, Object, ObjectKey};
use guideway_resources::resource::{Service, ServiceType};
use serde_json::{Value, json};

use crate::state::batch::Batch;
use crate::state::{BUILT_IN_CLASS, State, subresources};

impl State {
    /// Whether this cluster is the load balancer of a Service.
    pub fn exposes(&self, service: &Service) -> bool {
        self.level >= level::FLOATING_ADDRESSES
            && service.spec.service_type == ServiceType::LoadBalancer
            && match &service.spec.load_balancer_class {
                Some(class) => class == Service::LOAD_BALANCER_CLASS,
                None => self.is_auto_assigned(&Name::of(&service.metadata).key(Kind::Service)),
            }
    }

    /// The warning for a Service of type LoadBalancer that will get no address.
    pub(in crate::state) fn load_balancer_warning(&self, service: &Service, has_pool: bool) -> Option<String> {
        let (spec, key) = (&service.spec, Name::of(&service.metadata).key(Kind::Service));
        let is_foreign = (spec.load_balancer_class.as_ref()).is_some_and(|class| class != Service::LOAD_BALANCER_CLASS);
        let class = Service::LOAD_BALANCER_CLASS;
        let obstacle = if spec.service_type != ServiceType::LoadBalancer || is_foreign {
            return None;
        } else if self.get(&key).is_some() && !self.exposes(service) {
            format!("the Service is older than the upgrade; set spec.loadBalancerClass to {class} to expose it")
        } else if !has_pool && spec.load_balancer_ip.is_empty() && spec.external_ips.is_empty() {
            "there is no IPAddressPool; create one, or put a Gateway and a route in front of the Service".to_owned()
        } else {
            return None;
        };
        Some(format!(
            "spec.type: LoadBalancer opens no listener yet, because {obstacle}"
        ))
    }

    /// Creates, updates and deletes the generated objects of a Service.
    pub(super) fn generate_for_service(&mut self, batch: &mut Batch, service: &ObjectKey) {
        let wanted = self.wanted_objects(service);
        let keys: BTreeSet<ObjectKey> = wanted.iter().map(Object::key).collect();
        for key in self
            .generated_objects(service)
            .into_iter()
            .filter(|key| !keys.contains(key))
        {
            self.remove(batch, &key);
        }
        for mut object in wanted {
            let kind = object.kind();
            match self.get(&object.key()) {
                // An unchanged object costs no revision.
                Some(stored) if generator(stored.meta()).is_some() => {
                    let owner_references = std::mem::take(&mut object.meta_mut().owner_references);
                    *object.meta_mut() = ObjectMeta {
                        owner_references,
                        ..stored.meta().clone()
                    };
                    let replaced = subresources::with_main(stored, object);
                    self.put(batch, replaced);
                }
                None if self.objects.len() < State::OBJECTS_KEPT => {
                    let (meta, singular) = (object.meta(), kind.info().singular);
                    let uid = format!(
                        "{UID_PREFIX}{}-{singular}.{}.{}",
                        self.revision, meta.namespace, meta.name
                    );
                    self.insert_new(batch, object, Uid(uid));
                }
                // The Gateway comes first. Without it the routes would attach to someone else's.
                _ if kind == Kind::Gateway => return,
                _ => {}
            }
        }
    }

    /// Why one of a Service's objects could not be generated.
    pub(crate) fn missing_generated(&self, service: &ObjectKey) -> Option<String> {
        let (served, _) = self.served_service(service)?;
        let routes = served_ports(served).map(|port| route_key(service, port));
        let mut keys = [gateway_key(service)].into_iter().chain(routes);
        keys.find_map(|key| match self.get(&key) {
            Some(stored) if generator(stored.meta()).is_some() => None,
            Some(_) => Some(format!("{key} exists already, and this Service needs the name; rename one of them")),
            None => Some(format!(
                "{key} could not be created, because the cluster has too many objects; delete some and apply the Service again"
            )),
        })
    }

    /// A Service that has an address and a port to serve, with its addresses.
    fn served_service(&self, key: &ObjectKey) -> Option<(&Service, BTreeSet<IpAddr>)> {
        let Some(Object::Service(service)) = self.get(key) else {
            return None;
        };
        let mut matched = self.match_requests(key);
        matched.kept.append(&mut matched.external);
        (!matched.kept.is_empty() && served_ports(service).next().is_some()).then_some((service, matched.kept))
    }

    fn wanted_objects(&self, key: &ObjectKey) -> Vec<Object> {
        let Some((service, addresses)) = self.served_service(key) else {
            return Vec::new();
        };
        let gateway = gateway_key(key);
        let listeners = served_ports(service)
            .map(|port| json!({"name": listener_name(port), "port": port.port, "protocol": port.protocol}));
        let spec = json!({
            "gatewayClassName": BUILT_IN_CLASS,
            "addresses": addresses.iter().map(|address| json!({"value": address})).collect::<Vec<Value>>(),
            "listeners": listeners.collect::<Vec<Value>>(),
        });
        let routes = served_ports(service).map(|port| {
            let spec = json!({
                "parentRefs": [{"name": gateway.name, "sectionName": listener_name(port)}],
                "rules": [{"backendRefs": [{"name": key.name, "port": port.port}]}],
            });
            (route_key(key, port), spec)
        });
        let all = [(gateway.clone(), spec)].into_iter().chain(routes);
        all.filter_map(|(key, spec)| generated(service, &key, &spec)).collect()
    }

    /// The objects that were generated from a Service and still exist.
    fn generated_objects(&self, service: &ObjectKey) -> Vec<ObjectKey> {
        let gateway = gateway_key(service);
        let prefix = format!("{}-", gateway.name);
        let starts = [Kind::TcpRoute, Kind::UdpRoute].map(|kind| Name::new(&service.namespace, &prefix).key(kind));
        let routes = starts.iter().flat_map(|start| {
            let later = self.list(start.kind, Some(&service.namespace), Some(start));
            later.take_while(|route| route.meta().name.starts_with(&prefix))
        });
        let all = self.get(&gateway).into_iter().chain(routes);
        let own = all.filter(|object| generator(object.meta()).as_ref() == Some(service));
        own.map(Object::key).collect()
    }
}

/// Decoded like a manifest, so that it has the same defaults.
fn generated(service: &Service, key: &ObjectKey, spec: &Value) -> Option<Object> {
    let info = key.kind.info();
    let manifest = json!({
        "apiVersion": info.api_version(),
        "kind": info.name,
        "metadata": {"name": key.name, "namespace": key.namespace},
        "spec": spec,
    });
    let mut object = Object::decode(key.kind, manifest, FieldValidation::Strict).ok()?.object;
    if let Some(source) = mirrored_from(&service.metadata) {
        let labels = &mut object.meta_mut().labels;
        labels.insert(SOURCE_LABEL.to_owned(), source.to_owned());
    }
    object.meta_mut().owner_references = vec![OwnerReference {
        api_version: "v1".to_owned(),
        kind: "Service".to_owned(),
        name: service.metadata.name.clone(),
        uid: service.metadata.uid.clone(),
        controller: Some(true),
        block_owner_deletion: None,
    }];
    Some(object)
}
