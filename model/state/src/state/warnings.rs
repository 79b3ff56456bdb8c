//! Warnings about a write that depend on other objects. Those that the object alone decides are in `guideway_resources::fields`.

use std::collections::{BTreeMap, BTreeSet};

use guideway_resources::kind::Kind;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::resource::{
    AnyPolicy, AnyRoute, BackendEndpoint, BackendTrafficPolicy, ClientTrafficPolicy, Failback, Gateway, IpProtocol,
    Listener, OidcProvider,
};
use guideway_resources::resource::{Ban, IpAddressPool, Secret};
use guideway_status::index::{backend_key, parent_key, parent_of_set, target_key};
use guideway_status::listener::terminates;
use guideway_status::owner::Owner;
use guideway_status::view::StateView;
use guideway_status::{class, gateway_tls};

use super::{BUILT_IN_CLASS, State};

/// The state, plus the other objects in the same write.
struct Context<'a> {
    state: &'a State,
    together: &'a Together<'a>,
}

/// The objects of one write, indexed because there may be thousands.
struct Together<'a> {
    objects: &'a [&'a Object],
    by_key: BTreeMap<ObjectKey, &'a Object>,
    /// The ClientTrafficPolicies by their targets.
    client_policies: BTreeMap<ObjectKey, Vec<&'a Object>>,
}

impl<'a> Together<'a> {
    fn new(objects: &'a [&'a Object]) -> Together<'a> {
        let mut client_policies = BTreeMap::<_, Vec<_>>::new();
        for object in objects {
            if let Object::ClientTrafficPolicy(policy) = object {
                let targets = policy.spec.target_refs.iter();
                let targets = targets.filter_map(|target| target_key(target, &policy.metadata.namespace));
                for target in BTreeSet::from_iter(targets) {
                    client_policies.entry(target).or_default().push(*object);
                }
            }
        }
        Together {
            objects,
            by_key: objects.iter().map(|object| (object.key(), *object)).collect(),
            client_policies,
        }
    }
}

impl State {
    /// Warnings about missing references and ineffective settings, for writing `object` `together` with other objects.
    pub fn warnings_for(&self, object: &Object, together: &[&Object]) -> Vec<String> {
        self.warnings_among(object, &Together::new(together))
    }

    /// The warnings of each object in one write.
    pub fn warnings_for_all(&self, objects: &[&Object]) -> Vec<Vec<String>> {
        let together = Together::new(objects);
        objects
            .iter()
            .map(|object| self.warnings_among(object, &together))
            .collect()
    }

    fn warnings_among(&self, object: &Object, together: &Together<'_>) -> Vec<String> {
        let context = Context { state: self, together };
        let together = together.objects;
        let mut warnings = Vec::new();
        match object {
            Object::Service(service) => {
                let has_pool = self.address_pools().next().is_some()
                    || together.iter().any(|other| other.kind() == Kind::IpAddressPool);
                warnings.extend(self.load_balancer_warning(service, has_pool));
            }
            Object::Gateway(gateway) => {
                warnings.extend(
                    context
                        .class_error(gateway)
                        .map(|error| format!("spec.gatewayClassName: {error}")),
                );
            }
            Object::ListenerSet(set) => {
                let parent = parent_of_set(set).map(|name| name.key(Kind::Gateway));
                let error = parent.and_then(|parent| context.parent_error(&parent, &set.metadata.namespace));
                warnings.extend(error.map(|error| format!("spec.parentRef: {error}")));
            }
            Object::Secret(_) | Object::ConfigMap(_) => warnings.extend(self.unusable_input_warnings(object, together)),
            Object::IpAddressPool(pool) => warnings.extend(context.api_certificate_error(pool)),
            Object::OidcProvider(provider) => warnings.extend(context.missing_client_secret(provider)),
            Object::AcmeCertificate(certificate) => warnings.extend(self.acme_warning(certificate, together)),
            Object::Ban(ban) => warnings.extend(context.missing_gateways(ban)),
            Object::Backend(backend) if backend.spec.endpoints.iter().any(|endpoint| endpoint.quorum.is_some()) => {
                let written = [together, &[object]].concat();
                let context = Context {
                    state: self,
                    together: &Together::new(&written),
                };
                let key = object.key();
                let routes = self.index.routes_of_backend.iter_of(&key);
                for route in routes.filter_map(|route| context.get(route)?.as_route()) {
                    warnings.extend(context.missing_voters(&route));
                }
            }
            Object::BackendTrafficPolicy(policy) => warnings.extend(context.unused_without_quic(policy)),
            Object::ClientTrafficPolicy(policy) => warnings.extend(context.client_policy(policy)),
            _ => {}
        }
        if let Some(route) = object.as_route() {
            context.route(&route, &mut warnings);
            warnings.extend(context.missing_voters(&route));
        }
        warnings.extend(self.shared_server_warning(object, together));
        warnings.extend(swap_warning(self.get(&object.key()), object));
        if let Some(policy) = object.as_policy() {
            context.policy(&policy, &mut warnings);
        }
        warnings.extend(self.refusing_listeners(object, context.together));
        warnings
    }

    /// Listeners that will refuse every client, because the object requires client certificates that they cannot verify.
    fn refusing_listeners(&self, object: &Object, together: &Together<'_>) -> Vec<String> {
        let owners: Vec<ObjectKey> = match object {
            Object::Gateway(_) | Object::ListenerSet(_) => vec![object.key()],
            Object::ClientTrafficPolicy(policy) if policy.spec.client_certificate.is_some() => {
                let targets = policy.spec.target_refs.iter();
                targets
                    .filter_map(|target| target_key(target, &policy.metadata.namespace))
                    .collect()
            }
            _ => return Vec::new(),
        };
        let mut after = self.clone();
        let written = owners.iter().filter_map(|owner| together.by_key.get(owner).copied());
        for object in written.chain([object]) {
            let before = after.objects.insert(object.key(), object.clone());
            after.index.relink(before.as_ref(), Some(object));
        }
        let mut warnings = Vec::new();
        for owner in owners.iter().filter_map(|key| Owner::of(&after, key)) {
            warnings.extend(owner.listeners.iter().filter_map(|listener| {
                let message = gateway_tls::unenforceable(&after, &owner, listener)?;
                Some(format!("listener {:?} of {}: {message}", listener.name, owner.key))
            }));
        }
        warnings
    }
}

impl Context<'_> {
    fn missing_gateways(&self, ban: &Ban) -> impl Iterator<Item = String> {
        ban.spec.gateways.iter().enumerate().filter_map(|(index, gateway)| {
            let key = Name::new(&gateway.namespace, &gateway.name).key(Kind::Gateway);
            (self.get(&key).is_none()).then(|| {
                format!(
                    "spec.gateways[{index}]: there is no {key}, so it refuses nobody; create it or correct the name"
                )
            })
        })
    }

    fn api_certificate_error(&self, pool: &IpAddressPool) -> Option<String> {
        let wanted = pool.spec.api_certificate.as_ref()?;
        let key = wanted.secret();
        let error = match self.get(&key) {
            Some(Object::Secret(secret)) if secret.secret_type == Secret::TLS => return None,
            Some(_) => format!("{key} does not have the type {}", Secret::TLS),
            None => format!("there is no {key} yet"),
        };
        Some(format!(
            "spec.apiCertificate: {error}, so the API presents the cluster's certificate for {}",
            wanted.hostname
        ))
    }

    fn missing_client_secret(&self, provider: &OidcProvider) -> Option<String> {
        let reference = provider.spec.client_secret_ref.as_ref()?;
        let key = Name::new(&reference.namespace, &reference.name).key(Kind::Secret);
        self.get(&key).is_none().then(|| {
            format!("spec.clientSecretRef: there is no {key}, so nobody can sign in to the dashboard; create it or correct the name")
        })
    }

    fn get(&self, key: &ObjectKey) -> Option<&Object> {
        self.together.by_key.get(key).copied().or_else(|| self.state.get(key))
    }

    fn class_error(&self, gateway: &Gateway) -> Option<String> {
        let name = &gateway.spec.gateway_class_name;
        let problem = match self.get(&Name::new("", name).key(Kind::GatewayClass)) {
            Some(Object::GatewayClass(found)) if class::is_ours(found) => return None,
            Some(_) => format!("GatewayClass {name:?} belongs to another controller"),
            None => format!("there is no GatewayClass {name:?}"),
        };
        Some(format!(
            "{problem}, so the Gateway is not served; use gatewayClassName: {BUILT_IN_CLASS}"
        ))
    }

    /// For a parent in another namespace, reveals only that it is missing, which the lack of a status would show too.
    fn parent_error(&self, parent: &ObjectKey, namespace: &str) -> Option<String> {
        let class_error = match self.get(parent) {
            Some(Object::Gateway(gateway)) => Some(self.class_error(gateway)?),
            Some(_) => return None,
            None => None,
        };
        Some(match class_error.filter(|_| parent.namespace == namespace) {
            Some(error) => format!("{parent} carries no traffic: {error}"),
            None => format!(
                "there is no {parent} that is served here, so nothing is attached; create it or correct the name"
            ),
        })
    }

    fn route(&self, route: &AnyRoute<'_>, warnings: &mut Vec<String>) {
        let namespace = &route.metadata.namespace;
        for (index, parent) in route.spec.parent_refs.iter().enumerate() {
            let error = parent_key(parent, namespace).and_then(|key| self.parent_error(&key, namespace));
            warnings.extend(error.map(|error| format!("spec.parentRefs[{index}]: {error}")));
        }
        if route.spec.parent_refs.is_empty() {
            warnings.push("spec.parentRefs is empty, so the route carries no traffic; name a Gateway".to_owned());
        }
        let backends = route
            .spec
            .backend_refs()
            .iter()
            .filter_map(|backend| backend_key(backend, namespace));
        for backend in backends.filter(|backend| backend.namespace == *namespace) {
            let mut policies = self.state.index.policies_of_target.iter_of(&backend);
            if let Some(policy) = policies.find(|policy| policy.key.kind == Kind::BackendTlsPolicy)
                && self.is_passed_through(route)
            {
                warnings.push(passthrough_warning(&policy.key, route));
            }
        }
    }

    /// The quorums among a route's endpoints that can never hold.
    fn missing_voters(&self, route: &AnyRoute<'_>) -> Vec<String> {
        let namespace = &route.metadata.namespace;
        let keys = route.spec.backend_refs().iter();
        let keys: Vec<ObjectKey> = keys.filter_map(|backend| backend_key(backend, namespace)).collect();
        let mut warnings = Vec::new();
        for key in keys.iter().filter(|key| key.namespace == *namespace) {
            let Some(Object::Backend(backend)) = self.get(key) else {
                continue;
            };
            for quorum in backend
                .spec
                .endpoints
                .iter()
                .filter_map(|endpoint| endpoint.quorum.as_ref())
            {
                let voters = Name::new(namespace, &quorum.backend).key(Kind::Backend);
                let remedy = match self.get(&voters) {
                    _ if !keys.contains(&voters) => {
                        format!("add it to the backendRefs of {}, with weight 0", route.metadata.name)
                    }
                    Some(Object::Backend(found))
                        if found.spec.health_check.iter().all(|check| check.active.is_none()) =>
                    {
                        "give it an active health check, unless a BackendTrafficPolicy has one".to_owned()
                    }
                    _ => continue,
                };
                warnings.push(format!(
                    "a quorum of {key} never holds, because {voters} is not checked; {remedy}"
                ));
            }
        }
        warnings
    }

    /// Whether a TLSRoute names a Passthrough listener.
    fn is_passed_through(&self, route: &AnyRoute<'_>) -> bool {
        route.kind == Kind::TlsRoute
            && route.spec.parent_refs.iter().any(|parent| {
                let key = parent_key(parent, &route.metadata.namespace);
                let listeners = key.map(|key| self.listeners(&key, parent.section_name.as_deref()));
                let mut listeners = listeners.unwrap_or_default().into_iter();
                listeners.any(|listener| listener.is_quic() || listener.protocol == "TLS" && !terminates(listener))
            })
    }

    fn policy(&self, policy: &AnyPolicy<'_>, warnings: &mut Vec<String>) {
        let namespace = &policy.metadata.namespace;
        for (index, target) in policy.targets.iter().enumerate() {
            let Some(key) = target_key(target, namespace) else {
                continue;
            };
            let found = self.get(&key);
            if found.is_none() {
                warnings.push(format!(
                    "spec.targetRefs[{index}]: there is no {key}, so the policy has no effect yet"
                ));
            }
            if policy.kind != Kind::BackendTlsPolicy {
                continue;
            }
            if let Some(Object::Service(service)) = found
                && target.section_name.is_none()
                && service.spec.ports.iter().any(|port| port.protocol == IpProtocol::Udp)
            {
                warnings.push(format!(
                    "spec.targetRefs[{index}]: TLS cannot protect the UDP ports of {key}"
                ));
            }
            let routes = self.state.index.routes_of_backend.iter_of(&key);
            let mut routes = routes
                .filter(|route| route.namespace == *namespace)
                .filter_map(|route| self.state.route(route));
            let own = Name::of(policy.metadata).key(policy.kind);
            let passed = routes.find(|route| self.is_passed_through(route));
            warnings.extend(passed.map(|route| passthrough_warning(&own, &route)));
        }
    }

    /// Fields that need datagrams, in a policy for TLSRoutes of which none names a QUIC listener.
    fn unused_without_quic(&self, policy: &BackendTrafficPolicy) -> Vec<String> {
        let (spec, namespace) = (&policy.spec, &policy.metadata.namespace);
        let has_quic = |route: AnyRoute<'_>| {
            route.spec.parent_refs.iter().any(|parent| {
                let key = parent_key(parent, namespace);
                let listeners = key.map(|key| self.listeners(&key, parent.section_name.as_deref()));
                listeners.into_iter().flatten().any(Listener::is_quic)
            })
        };
        let targets = spec.target_refs.iter();
        let keys: Vec<ObjectKey> = targets.filter_map(|target| target_key(target, namespace)).collect();
        let is_stream = |key: &ObjectKey| match key.kind {
            Kind::TlsRoute => !self.get(key).and_then(Object::as_route).is_some_and(has_quic),
            kind => kind == Kind::TcpRoute,
        };
        let is_unused = keys.iter().all(is_stream) && keys.iter().any(|key| key.kind == Kind::TlsRoute);
        let fields = [
            ("udp", spec.udp != Default::default()),
            ("affinity.type QUIC", spec.quic_settings().is_some()),
        ];
        let unused = fields.into_iter().filter(|(_, is_set)| *is_set && is_unused);
        unused
            .map(|(field, _)| format!("spec.{field} has no effect on a TLSRoute without a QUIC listener"))
            .collect()
    }

    /// The listeners of a Gateway or ListenerSet, or the one with a name.
    fn listeners(&self, owner: &ObjectKey, section: Option<&str>) -> Vec<&Listener> {
        let listeners: &[Listener] = match self.get(owner) {
            Some(Object::Gateway(gateway)) => &gateway.spec.listeners,
            Some(Object::ListenerSet(set)) => &set.spec.listeners,
            _ => &[],
        };
        let listeners = listeners.iter();
        listeners
            .filter(|listener| section.is_none_or(|name| name == listener.name))
            .collect()
    }

    fn client_policy(&self, policy: &ClientTrafficPolicy) -> Vec<String> {
        [self.unused_by_listeners(policy), self.partial_accept_limits(policy)].concat()
    }

    /// Accept limits that another listener of the same TLS port lacks. A connection is accepted before its server name is known.
    fn partial_accept_limits(&self, policy: &ClientTrafficPolicy) -> Vec<String> {
        let mut warnings = Vec::new();
        for target in &policy.spec.target_refs {
            let key = target_key(target, &policy.metadata.namespace);
            let (Some(key), Some(section)) = (key, target.section_name.as_deref()) else {
                continue;
            };
            let own = self.listeners(&key, Some(section));
            let mut others = self.listeners(&key, None);
            others.retain(|other| {
                other.name != section
                    && other.protocol == "TLS"
                    && own.iter().any(|own| own.protocol == "TLS" && own.port == other.port)
            });
            for (index, limit) in policy.spec.connection.accept_limits.iter().enumerate() {
                let is_limited = |listener: &Listener| {
                    let mut policies = self.client_policies(policy, &key, &listener.name);
                    policies.any(|policy| policy.spec.connection.accept_limits.contains(limit))
                };
                warnings.extend(others.iter().find(|other| !is_limited(other)).map(|other| {
                    format!(
                        "spec.connection.acceptLimits[{index}] has no effect on port {} of {key}: listener {:?} shares that port, and \
                         needs the same limit",
                        other.port, other.name
                    )
                }));
            }
        }
        warnings
    }

    /// The ClientTrafficPolicies that target a listener once `written` is stored.
    fn client_policies<'a>(
        &'a self,
        written: &'a ClientTrafficPolicy,
        owner: &'a ObjectKey,
        listener: &'a str,
    ) -> impl Iterator<Item = &'a ClientTrafficPolicy> {
        let stored = self.state.index.policies_of_target.iter_of(owner);
        let written_too = self.together.client_policies.get(owner).into_iter().flatten();
        let objects = (stored.filter_map(|policy| self.get(&policy.key))).chain(written_too.copied());
        let others = objects.filter_map(|object| match object {
            Object::ClientTrafficPolicy(policy) if policy.metadata.name != written.metadata.name => Some(&**policy),
            _ => None,
        });
        others.chain([written]).filter(move |policy| {
            policy.spec.target_refs.iter().any(|target| {
                target_key(target, &policy.metadata.namespace).as_ref() == Some(owner)
                    && target.section_name.as_deref().is_none_or(|section| section == listener)
            })
        })
    }

    /// Fields of a policy that are for a protocol which none of its listeners has.
    fn unused_by_listeners(&self, policy: &ClientTrafficPolicy) -> Vec<String> {
        let (spec, mut listeners) = (&policy.spec, Vec::new());
        for target in &spec.target_refs {
            let Some(key) = target_key(target, &policy.metadata.namespace) else {
                continue;
            };
            listeners.extend(self.listeners(&key, target.section_name.as_deref()));
            if key.kind == Kind::Gateway && target.section_name.is_none() {
                for set in self.state.index.sets_of_gateway.iter_of(&Name::of_key(&key)) {
                    listeners.extend(self.listeners(&set.key(Kind::ListenerSet), None));
                }
            }
        }
        type Needs = (&'static str, fn(&Listener) -> bool);
        let stream: Needs = ("TCP or TLS", |listener| {
            listener.protocol != "UDP" && !listener.is_quic()
        });
        let udp: Needs = ("UDP", |listener| listener.protocol == "UDP" || listener.is_quic());
        let tls: Needs = ("TLS", |listener| listener.protocol == "TLS");
        let by_name: Needs = ("TLS or HTTP", |listener| {
            listener.protocol == "TLS" || listener.is_http()
        });
        let passthrough: Needs = ("TLS Passthrough", |listener| {
            listener.protocol == "TLS" && !terminates(listener)
        });
        let terminating: Needs = ("TLS Terminate", terminates);
        let fields = [
            ("timeout.tcp", spec.timeout.tcp != Default::default(), stream),
            (
                "timeout.tls",
                spec.timeout.tls != Default::default() && spec.redirect_to_https != Some(true),
                by_name,
            ),
            ("tcpKeepalive", spec.tcp_keepalive.is_some(), stream),
            ("proxyProtocol", spec.proxy_protocol.is_some(), stream),
            ("udp", spec.udp != Default::default(), udp),
            (
                "connection.acceptLimits",
                !spec.connection.accept_limits.is_empty(),
                stream,
            ),
            (
                "tls",
                !spec.tls.alpn_protocols.is_empty() || spec.tls.sets_parameters(),
                terminating,
            ),
            ("tls.startTLS", spec.tls.start_tls.is_some(), tls),
            (
                "tls.plaintextHostname",
                spec.tls.plaintext_hostname.is_some(),
                passthrough,
            ),
            (
                "clientCertificate",
                spec.client_certificate
                    .as_ref()
                    .is_some_and(|settings| settings.optional),
                terminating,
            ),
        ];
        let unused = fields.into_iter().filter(|(_, is_set, (_, fits))| {
            *is_set && !listeners.is_empty() && !listeners.iter().any(|listener| fits(listener))
        });
        unused
            .map(|(field, _, (needed, _))| format!("spec.{field} has no effect: the targets have no {needed} listener"))
            .collect()
    }
}

/// For a change that makes a primary endpoint a standby endpoint, and a standby endpoint a primary one.
fn swap_warning(before: Option<&Object>, after: &Object) -> Option<String> {
    let (Object::Backend(before), Object::Backend(after)) = (before?, after) else {
        return None;
    };
    let has_other_role = |new: &BackendEndpoint| {
        let is_same =
            |old: &&BackendEndpoint| (old.ip, old.lookup_key(), old.port) == (new.ip, new.lookup_key(), new.port);
        (before.spec.endpoints.iter().find(is_same)).is_some_and(|old| old.backup != new.backup)
    };
    let find = |backup: bool| (after.spec.endpoints.iter()).position(|one| one.backup == backup && has_other_role(one));
    let (demoted, promoted) = (find(true)?, find(false)?);
    let name = &after.metadata.name;
    if before.spec.single_writer.is_some() && after.spec.single_writer.is_some() {
        return Some(format!(
            "spec.endpoints[{promoted}]: the order of the endpoints applies only to the next writer; to change the writer now, use \
             `guideway switchover backend/{name}`"
        ));
    }
    (after.spec.single_writer.is_none() && after.spec.standby.failback == Failback::Keep).then(|| {
        format!(
            "spec.endpoints[{demoted}] is now a standby endpoint, but its sessions stay on it, so two servers have clients; drain it, \
             or for a database set spec.singleWriter (`guideway expose --single-writer`)"
        )
    })
}

fn passthrough_warning(policy: &ObjectKey, route: &AnyRoute<'_>) -> String {
    format!(
        "{policy} does not apply to TLSRoute {} on a Passthrough listener: there the client's own TLS reaches the endpoint, and \
         the client verifies it",
        Name::of(route.metadata)
    )
}
