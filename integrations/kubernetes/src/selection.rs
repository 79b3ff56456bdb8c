//! Decides which objects of a Kubernetes cluster are mirrored: Guideway's Gateways and Services, and what they lead to.
//!
//! Where a watch has never had a complete list, the stored copies stand in for the cluster's objects. So a missing permission or an
//! unreachable API server deletes nothing, neither of that kind nor of the kinds that it refers to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use guideway_plan::fair;
use guideway_resources::meta::{LabelSelector, LabelSelectorRequirement};
use guideway_resources::mirror::{MIRRORED_KINDS, has_direct_return, mirrored_from};
use guideway_resources::resource::{CONTROLLER_NAME, EndpointSlice, KubernetesEndpoints, KubernetesSource, Listener};
use guideway_resources::{Kind, Object, ObjectKey};
use guideway_state::State;

use crate::cache::{Cache, Watch};
use crate::node_ports::{self, Node};
use crate::reclaim;
use crate::remote::{Links, Remote, object_key};

/// Most Secrets and ConfigMaps of one source, since each has a watch. Namespaces get equal shares, and further objects
/// are rejected with `TooManyReferences`.
const NAMED_WATCHES: usize = 1024;

/// Why an object is not mirrored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

/// The action for a selected object.
#[derive(Debug)]
pub(crate) enum Desired {
    Store(Object),
    /// Its state in Kubernetes is unknown; the stored copy stays.
    Keep,
    /// The stored copy stays, if there is one.
    Reject(Problem),
}

#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) objects: BTreeMap<ObjectKey, Desired>,
    /// The Secrets and ConfigMaps to watch, whether they exist or not.
    pub(crate) watched: BTreeSet<ObjectKey>,
    /// Stored objects that are no longer selected.
    pub(crate) obsolete: Vec<ObjectKey>,
}

struct Selector<'a> {
    source: &'a KubernetesSource,
    cache: &'a Cache,
    state: &'a State,
    stored: &'a BTreeMap<ObjectKey, &'a Object>,
    stand_ins: &'a BTreeMap<ObjectKey, Links>,
    is_refused: &'a dyn Fn(&ObjectKey) -> bool,
    /// References that have not been followed yet: from, to.
    needs: Vec<(ObjectKey, ObjectKey)>,
    /// The Secrets and ConfigMaps that selected objects refer to.
    named: BTreeSet<ObjectKey>,
    selection: Selection,
}

/// `is_refused` identifies objects whose current version Guideway rejected.
pub(crate) fn select(
    source: &KubernetesSource,
    cache: &Cache,
    state: &State,
    is_refused: &dyn Fn(&ObjectKey) -> bool,
) -> Selection {
    let all = MIRRORED_KINDS.into_iter().flat_map(|kind| state.list(kind, None, None));
    let own = all.filter(|object| mirrored_from(object.meta()) == Some(source.metadata.name.as_str()));
    let stored: BTreeMap<ObjectKey, &Object> = own.map(|object| (object.key(), object)).collect();
    if source.spec.disconnect {
        return Selection {
            obsolete: stored.into_keys().collect(),
            ..Selection::default()
        };
    }
    let unknown = stored.iter().filter(|(key, _)| !cache.is_listed(&Watch::of(key)));
    let stand_ins: BTreeMap<ObjectKey, Links> = unknown.map(|(key, object)| (key.clone(), links_of(object))).collect();
    let mut selector = Selector {
        source,
        cache,
        state,
        stored: &stored,
        stand_ins: &stand_ins,
        is_refused,
        needs: Vec::new(),
        named: BTreeSet::new(),
        selection: Selection::default(),
    };
    selector.add_roots();
    selector.add_attached(&[Kind::ListenerSet, Kind::TcpRoute, Kind::UdpRoute, Kind::TlsRoute]);
    selector.add_attached(&[
        Kind::BackendTlsPolicy,
        Kind::ClientTrafficPolicy,
        Kind::BackendTrafficPolicy,
    ]);
    match source.spec.endpoints {
        KubernetesEndpoints::Pod => selector.add_attached(&[Kind::EndpointSlice]),
        KubernetesEndpoints::NodePort | KubernetesEndpoints::DirectReturn => selector.add_node_ports(),
    }
    selector.add_named();
    let mut selection = selector.selection;
    let obsolete = stored.keys().filter(|key| !selection.objects.contains_key(*key));
    selection.obsolete = obsolete.cloned().collect();
    selection
}

/// Whether a source mirrors a namespace.
pub(crate) fn covers(source: &KubernetesSource, namespace: &str) -> bool {
    let listed = &source.spec.namespaces;
    listed.is_empty() || namespace.is_empty() || listed.iter().any(|name| name == namespace)
}

/// `None` for another controller's GatewayClass, and an error for one of ours that cannot be used.
pub(crate) fn check_class(remote: &Remote) -> Option<Result<(), Problem>> {
    let Ok(Object::GatewayClass(class)) = &remote.object else {
        return None;
    };
    (class.spec.controller_name == CONTROLLER_NAME).then(|| match class.spec.parameters_ref {
        None => Ok(()),
        Some(_) => Err(Problem {
            reason: "InvalidParameters",
            message: format!("{}: spec.parametersRef is not supported; remove it", remote.key),
        }),
    })
}

fn links_of(stored: &Object) -> Links {
    Links::of(&stored.key(), &stored.encode(stored.kind().info().version))
}

impl Selection {
    /// Whether an object is selected, or will be generated from a selected Service as `service-NAME` or `service-NAME-PORT`.
    fn has_target(&self, key: &ObjectKey) -> bool {
        let service = key.name.strip_prefix("service-").and_then(|rest| match key.kind {
            Kind::Gateway => Some(rest),
            Kind::TcpRoute | Kind::UdpRoute => rest.rsplit_once('-').map(|(name, _)| name),
            _ => None,
        });
        let has_service = |name: &str| {
            self.objects
                .contains_key(&object_key(Kind::Service, &key.namespace, name))
        };
        self.objects.contains_key(key) || service.is_some_and(has_service)
    }
}

impl<'a> Selector<'a> {
    fn candidates(&self, kind: Kind) -> Vec<(&'a ObjectKey, &'a Links)> {
        let (cache, stand_ins) = (self.cache, self.stand_ins);
        let remote = cache.list(kind).map(|remote| (&remote.key, &remote.links));
        let all = remote.chain(stand_ins.iter().filter(|(key, _)| key.kind == kind));
        all.filter(|(key, _)| covers(self.source, &key.namespace)).collect()
    }

    fn add_roots(&mut self) {
        let knows_classes = self.cache.is_listed(&Watch::All(Kind::GatewayClass));
        for (key, links) in self.candidates(Kind::Gateway) {
            if !knows_classes || self.stand_ins.contains_key(key) {
                self.keep(key);
                continue;
            }
            let class = self.cache.get(&object_key(Kind::GatewayClass, "", &links.class));
            match class.and_then(check_class) {
                Some(Ok(())) => self.add(key),
                Some(Err(problem)) => self.insert(key, Desired::Reject(problem)),
                None => {}
            }
        }
        for (key, links) in self.candidates(Kind::Service) {
            if links.is_load_balancer {
                self.add(key);
            }
        }
    }

    /// Adds the objects of these kinds that have a selected parent or target, and then what they refer to.
    fn add_attached(&mut self, kinds: &[Kind]) {
        for kind in kinds {
            for (key, links) in self.candidates(*kind) {
                if links.parents.iter().any(|(parent, _)| self.is_parent(parent, *kind)) {
                    self.add(key);
                }
            }
        }
        while let Some((from, to)) = self.needs.pop() {
            if covers(self.source, &to.namespace) && (from.namespace == to.namespace || self.add_grants(&from, &to)) {
                self.add_referent(&to);
            }
        }
    }

    fn is_parent(&self, parent: &ObjectKey, child: Kind) -> bool {
        match child {
            Kind::ClientTrafficPolicy | Kind::BackendTrafficPolicy => self.selection.has_target(parent),
            Kind::BackendTlsPolicy | Kind::EndpointSlice => self.selection.objects.contains_key(parent),
            // A service mesh attaches routes to Services.
            _ => parent.kind != Kind::Service && self.selection.objects.contains_key(parent),
        }
    }

    /// Adds the ReferenceGrants that permit a reference, and returns whether there is one.
    fn add_grants(&mut self, from: &ObjectKey, to: &ObjectKey) -> bool {
        let (user, used) = (from.kind.info(), to.kind.info());
        let mut is_permitted = false;
        for (key, _) in self.candidates(Kind::ReferenceGrant) {
            if key.namespace == to.namespace
                && let Some(Object::ReferenceGrant(grant)) = self.latest(key)
                && grant.allows(
                    (user.group, user.name),
                    &from.namespace,
                    (used.group, used.name),
                    &to.name,
                )
            {
                self.add(key);
                is_permitted = true;
            }
        }
        is_permitted
    }

    /// The newest valid version of an object.
    fn latest(&self, key: &ObjectKey) -> Option<&'a Object> {
        let (cache, stored) = (self.cache, self.stored);
        let remote = cache.get(key).and_then(|remote| remote.object.as_ref().ok());
        remote.or_else(|| stored.get(key).copied())
    }

    fn add_referent(&mut self, key: &ObjectKey) {
        if key.kind == Kind::Service {
            self.add(key);
        } else {
            self.named.insert(key.clone());
        }
    }

    /// Adds the Secrets and ConfigMaps, which refer to nothing. Within a namespace, those that are stored come first.
    fn add_named(&mut self) {
        let mut named = Vec::from_iter(std::mem::take(&mut self.named));
        named.sort_by_key(|key| !self.stored.contains_key(key));
        for key in fair::interleave(named, |key| key.namespace.clone()) {
            if self.selection.watched.len() < NAMED_WATCHES {
                self.add(&key);
                self.selection.watched.insert(key);
            } else {
                let message = format!("a source mirrors at most {NAMED_WATCHES} Secrets and ConfigMaps");
                let reason = "TooManyReferences";
                self.insert(&key, Desired::Reject(Problem { reason, message }));
            }
        }
    }

    fn add(&mut self, key: &ObjectKey) {
        let cache = self.cache;
        let Some(remote) = cache.get(key) else {
            if self.stand_ins.contains_key(key) {
                self.keep(key);
            }
            return;
        };
        let desired = match &remote.object {
            Ok(object) => (self.resolve_selectors(object)).map_or(Desired::Keep, |object| self.reclaim(remote, object)),
            Err(message) => Desired::Reject(Problem {
                reason: "Invalid",
                message: message.clone(),
            }),
        };
        if matches!(desired, Desired::Store(_)) {
            self.note_needs(key, &remote.links);
        }
        self.insert(key, desired);
    }

    fn reclaim(&self, remote: &Remote, mut object: Object) -> Desired {
        match self
            .stored
            .get(&remote.key)
            .filter(|stored| reclaim::is_served(&object, stored))
        {
            Some(stored) => reclaim::keep_previous_addresses(&mut object, stored),
            None if remote.is_adopted => {
                if let Err(problem) = reclaim::check_adoption(self.state, &object) {
                    return Desired::Reject(problem);
                }
            }
            None => {}
        }
        Desired::Store(object)
    }

    fn keep(&mut self, key: &ObjectKey) {
        if self.stored.contains_key(key) {
            self.insert(key, Desired::Keep);
        }
    }

    fn insert(&mut self, key: &ObjectKey, desired: Desired) {
        // A stored version that stays in force keeps what it refers to.
        let stays = !matches!(desired, Desired::Store(_)) || (self.is_refused)(key);
        if stays && let Some(stored) = self.stored.get(key).copied() {
            self.note_needs(key, &links_of(stored));
        }
        self.selection.objects.insert(key.clone(), desired);
    }

    fn note_needs(&mut self, key: &ObjectKey, links: &Links) {
        self.needs
            .extend(links.needs.iter().map(|need| (key.clone(), need.clone())));
    }

    /// Replaces namespace selectors by the names that they match in Kubernetes. Namespace labels are not mirrored, because they
    /// would grant access to address pools and local Gateways. `None` while the labels are unknown.
    fn resolve_selectors(&self, object: &Object) -> Option<Object> {
        let mut object = object.clone();
        let selectors: Vec<&mut LabelSelector> = match &mut object {
            Object::Gateway(gateway) => {
                let spec = &mut Arc::make_mut(gateway).spec;
                let sets = spec
                    .allowed_listeners
                    .as_mut()
                    .and_then(|allowed| allowed.namespaces.selector.as_mut());
                route_selectors(&mut spec.listeners).chain(sets).collect()
            }
            Object::ListenerSet(set) => route_selectors(&mut Arc::make_mut(set).spec.listeners).collect(),
            _ => Vec::new(),
        };
        if !selectors.is_empty() && !self.cache.is_listed(&Watch::All(Kind::Namespace)) {
            return None;
        }
        for selector in selectors {
            let namespaces = self
                .cache
                .list(Kind::Namespace)
                .filter_map(|remote| remote.object.as_ref().ok());
            let matching = namespaces
                .map(Object::meta)
                .filter(|meta| selector.matches(&meta.labels));
            let values: Vec<String> = matching.map(|meta| meta.name.clone()).collect();
            let operator = if values.is_empty() { "DoesNotExist" } else { "In" };
            selector.match_labels.clear();
            selector.match_expressions = vec![LabelSelectorRequirement {
                key: "kubernetes.io/metadata.name".to_owned(),
                operator: operator.to_owned(),
                values,
            }];
        }
        Some(object)
    }

    fn add_node_ports(&mut self) {
        let (cache, stored, source) = (self.cache, self.stored, self.source);
        if !cache.is_listed(&Watch::Nodes) || !cache.is_listed(&Watch::All(Kind::EndpointSlice)) {
            for (key, slice) in stored.iter().filter(|(key, _)| key.kind == Kind::EndpointSlice) {
                if links_of(slice)
                    .parents
                    .iter()
                    .any(|(service, _)| self.is_parent(service, key.kind))
                {
                    self.keep(key);
                }
            }
            return;
        }
        let nodes: Vec<&Node> = cache.nodes().collect();
        let mut pods: BTreeMap<&ObjectKey, Vec<&EndpointSlice>> = BTreeMap::new();
        for remote in cache.list(Kind::EndpointSlice) {
            if let (Ok(Object::EndpointSlice(slice)), Some((service, _))) =
                (&remote.object, remote.links.parents.first())
            {
                pods.entry(service).or_default().push(slice.as_ref());
            }
        }
        let services = self.selection.objects.keys().filter(|key| key.kind == Kind::Service);
        let services: Vec<ObjectKey> = services.cloned().collect();
        for key in services {
            let Some(Object::Service(service)) = self.latest(&key) else {
                continue;
            };
            // Its endpoints come from DNS.
            if service.external_hostname().is_some() {
                continue;
            }
            if service.spec.ports.iter().any(|port| port.node_port == 0) && !has_direct_return(service) {
                let message = format!("{key} has a port without a nodePort; use type NodePort or LoadBalancer");
                let slice = object_key(Kind::EndpointSlice, &key.namespace, &format!("{}-nodeport", key.name));
                let reason = "NoNodePort";
                self.insert(&slice, Desired::Reject(Problem { reason, message }));
            }
            let pods = pods.get(&key).map(Vec::as_slice).unwrap_or_default();
            for slice in node_ports::slices(&source.metadata.name, service, &nodes, pods) {
                let slice = Object::EndpointSlice(Arc::new(slice));
                self.insert(&slice.key(), Desired::Store(slice));
            }
        }
    }
}

fn route_selectors(listeners: &mut [Listener]) -> impl Iterator<Item = &mut LabelSelector> {
    let listeners = listeners.iter_mut();
    listeners.filter_map(|listener| listener.allowed_routes.namespaces.selector.as_mut())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::cache::{Event, Item};

    fn gateway(namespace: &str, number: usize) -> Value {
        let listeners = (0..50).map(|index| {
            let tls = json!({"mode": "Terminate", "certificateRefs": [{"name": format!("s-{number}-{index}")}]});
            json!({"name": format!("l{index}"), "protocol": "TLS", "port": 1000 + index, "tls": tls})
        });
        json!({
            "metadata": {"name": format!("g{number}"), "namespace": namespace},
            "spec": {"gatewayClassName": "ours", "listeners": Vec::from_iter(listeners)},
        })
    }

    #[test]
    fn namespaces_share_the_watches_of_secrets() {
        let mut source = KubernetesSource::default();
        source.metadata.name = "source".to_owned();
        let mut cache = Cache::default();
        let mut list = |kind, objects: Vec<Value>| {
            let read = |json| Item::Object(Box::new(Remote::read(&source, kind, "v1", json)));
            cache.add_watch(Watch::All(kind));
            cache.update(
                &Watch::All(kind),
                Event::Listed(objects.into_iter().map(read).collect()),
            );
        };
        let class = json!({"metadata": {"name": "ours"}, "spec": {"controllerName": CONTROLLER_NAME}});
        list(Kind::GatewayClass, vec![class]);
        // Whether its name sorts first or last, a large namespace must not displace the small one.
        let large = (0..25).flat_map(|number| [gateway("a", number), gateway("z", number)]);
        list(Kind::Gateway, large.chain([gateway("m", 0)]).collect());

        let selection = select(&source, &cache, &State::default(), &|_| false);
        let watched = |namespace: &str| {
            selection
                .watched
                .iter()
                .filter(|key| key.namespace == namespace)
                .count()
        };
        assert_eq!(["a", "m", "z"].map(watched), [487, 50, 487]);
        let is_over =
            |desired: &&Desired| matches!(desired, Desired::Reject(problem) if problem.reason == "TooManyReferences");
        assert_eq!(selection.objects.values().filter(is_over).count(), 2550 - NAMED_WATCHES);
    }
}
