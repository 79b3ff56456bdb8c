//! Takes the fields that an update omits from the stored objects.
//!
//! Server-side apply removes the fields that their manager omits, so the service's fields are sent again. Those of other managers stay
//! without that.

use guideway_resources::resource::{Authorization, Listener};
use serde_json::{Map, Value, json};

use crate::check::Check;
use crate::endpoints::{overlap, shown, without_port};
use crate::manifest::{self, Protocol};
use crate::objects::ANY_HOSTNAME;
use crate::{
    APPLY_MANAGER, DASHBOARD_MANAGER, Error, Forwarding, LABEL, MANAGER, Plan, Service, Setting, invalid, items, policy,
};

/// The stored objects of a service. One that is missing is null.
pub(crate) struct Stored<'a> {
    pub(crate) backend: &'a Value,
    pub(crate) gateway: &'a Value,
    pub(crate) policy: &'a Value,
    pub(crate) client_policy: &'a Value,
    pub(crate) certificate: &'a Value,
    /// The route with the service's name, and its protocol.
    pub(crate) route: Option<(Protocol, &'a Value)>,
    /// The routes of all ports.
    pub(crate) routes: Vec<&'a Value>,
}

impl<'a> Stored<'a> {
    pub(crate) fn of(name: &str, objects: &'a [Value]) -> Stored<'a> {
        let own = objects
            .iter()
            .filter(|object| object["metadata"]["labels"][LABEL] == name);
        let find = |kind: &str| {
            own.clone()
                .find(|one| one["kind"] == kind && one["metadata"]["name"] == name)
        };
        let protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Tls].into_iter();
        let route = protocols
            .filter_map(|one| Some((one, find(&one.route_kind())?)))
            .next_back();
        let [backend, gateway, policy, certificate] = ["Backend", "Gateway", "BackendTrafficPolicy", "ACMECertificate"]
            .map(|kind| find(kind).unwrap_or(&Value::Null));
        let is_route = |one: &&Value| route.is_some_and(|(_, first)| first["kind"] == one["kind"]);
        Stored {
            backend,
            gateway,
            policy,
            client_policy: find("ClientTrafficPolicy").unwrap_or(&Value::Null),
            certificate,
            route,
            routes: own.filter(is_route).collect(),
        }
    }

    pub(crate) fn hostnames(&self) -> Vec<String> {
        let Some((Protocol::Tls, route)) = self.route else {
            return Vec::new();
        };
        if route["spec"]["hostnames"].is_array() {
            return strings(items(&route["spec"]["hostnames"]));
        }
        let listeners = items(&self.gateway["spec"]["listeners"]).filter(|listener| listener["protocol"] == "TLS");
        let names = listeners.map(|listener| listener["hostname"].as_str().unwrap_or(ANY_HOSTNAME));
        names.map(str::to_owned).collect()
    }

    pub(crate) fn redirects(&self) -> bool {
        self.route.is_none() && self.client_policy["spec"]["redirectToHTTPS"] == true
    }

    /// The Secret of a listener that terminates TLS, unless that is the one of the service's ACMECertificate.
    pub(crate) fn own_certificate(&self, gateway_spec: &Value) -> Option<String> {
        let mut secrets =
            items(&gateway_spec["listeners"]).map(|listener| &listener["tls"]["certificateRefs"][0]["name"]);
        let secret = secrets.find(|secret| secret.is_string())?;
        (*secret != self.certificate["spec"]["secretName"]).then(|| secret.as_str().map(str::to_owned))?
    }

    /// The endpoints, without their ports if each server has those of the service.
    pub(crate) fn endpoints(&self) -> Vec<Value> {
        let mut endpoints = Vec::from_iter(items(&self.backend["spec"]["endpoints"]).cloned());
        if self.routes.len() > 1 {
            endpoints = endpoints.into_iter().map(without_port).collect();
            endpoints.dedup();
        }
        endpoints
    }

    pub(crate) fn issuer(&self) -> Option<String> {
        let name = self.certificate["spec"]["issuerName"].as_str();
        name.filter(|name| *name != "default").map(str::to_owned)
    }
}

impl Service {
    pub(crate) fn plan(mut self, objects: &[Value]) -> Result<Plan, Error> {
        let mut stored = Stored::of(&self.name, objects);
        stored.routes.retain(|route| !own_spec(route).is_null());
        self.keep_protocol(&stored)?;
        let is_exported = [stored.backend, stored.gateway].into_iter().any(is_exported);
        if is_exported && !self.reset.is_empty() {
            let rule =
                "`guideway apply` manages this service; remove the setting from its file, and apply that with --prune";
            return Err(invalid("reset", rule));
        }
        // Every service has these two. If they come from manifests, an update must not be judged as an incomplete new service.
        let is_required = |one: &&Value| one["kind"] == "Backend" || one["kind"] == "Gateway";
        let has_name = |one: &&Value| one["metadata"]["name"] == self.name.as_str();
        self.check_names(objects.iter().filter(is_required).filter(has_name))?;
        let reset = self.reset.clone();
        let is_new_writer =
            self.single_writer && self.check.is_none() && stored.backend["spec"]["singleWriter"].is_null();
        self.fill_omitted(&stored)?;
        // IPsec and RADIUS use one port after the other, and must reach the same server on each.
        let is_new_udp = stored.route.is_none() && self.protocol() == Protocol::Udp;
        self.affinity |= is_new_udp && self.ports.len() > 1 && !reset.contains(&Setting::Affinity);
        self.complete()?;
        if is_new_writer {
            self.check_writer_port(stored.backend)?;
        }
        self.check_client_address(
            crate::describe(&self.name, objects).as_ref(),
            stored.client_policy,
            &reset,
        )?;
        let mut wanted = self.objects();
        keep_canaries(&self.name, &mut wanted, objects);
        let is_wanted = |object: &Value| {
            wanted
                .iter()
                .any(|one| manifest::reference(one) == manifest::reference(object))
        };
        self.check_names(objects.iter().filter(|one| is_wanted(one)))?;
        let certificate = Some(stored.certificate).filter(|one| {
            !one.is_null() && !self.acme && (self.reset.contains(&Setting::Acme) || self.certificate.is_some())
        });
        let obsolete = certificate
            .into_iter()
            .chain(
                Some(stored.client_policy)
                    .filter(|one| !one.is_null() && reset.iter().any(|one| one.is_in_client_policy())),
            )
            .chain(stored.routes)
            .filter(|object| !is_wanted(object));
        let endpoints = self.backend_endpoints();
        let removed =
            items(&stored.backend["spec"]["endpoints"]).filter(|old| !endpoints.iter().any(|one| overlap(one, old)));
        let advice = self
            .check
            .iter()
            .flat_map(|check| check.advice(self.check_secret.is_some() || self.single_writer))
            .copied();
        let advice = self.port_advice().chain(advice).filter(|_| stored.backend.is_null());
        Ok(Plan {
            deletions: obsolete.map(identity).collect(),
            removed_endpoints: removed.map(shown).collect(),
            is_exported,
            advice: advice.map(str::to_owned).collect(),
            objects: wanted,
        })
    }

    /// Plans without the stored values. A policy that another field manager has settings in stays.
    pub(crate) fn plan_whole(mut self, objects: &[Value]) -> Result<Plan, Error> {
        if let Some(field) = [
            ("addEndpoints", self.added.len()),
            ("removeEndpoints", self.removed.len()),
        ]
        .into_iter()
        .find_map(|(field, count)| (count > 0).then_some(field))
        {
            return Err(invalid(
                field,
                "is only for a request; list all endpoints in spec.endpoints",
            ));
        }
        let stored = Stored::of(&self.name, objects);
        let is_single_affinity = self.reset.contains(&Setting::Affinity);
        self.reset.clear();
        let has_foreign_settings = |policy: &Value| !policy.is_null() && has_other_managers(policy);
        self.reset
            .extend(has_foreign_settings(stored.policy).then_some(Setting::BackendPolicy));
        self.reset
            .extend(has_foreign_settings(stored.client_policy).then_some(Setting::ClientPolicy));
        self.affinity |= self.is_udp() && self.ports.len() > 1 && !is_single_affinity;
        let has_check = self.check.is_some();
        if !self.redirects() {
            self.check.get_or_insert(self.default_check(self.forwarding));
        }
        self.complete()?;
        if self.single_writer && !has_check {
            self.check_writer_port(&Value::Null)?;
        }
        let all = [
            Setting::Allow,
            Setting::PreserveClientAddress,
            Setting::Forwarding,
            Setting::ProxyProtocol,
        ];
        self.check_client_address(
            crate::describe(&self.name, objects).as_ref(),
            stored.client_policy,
            &all,
        )?;
        let wanted = self.objects();
        let references = Vec::from_iter(wanted.iter().map(manifest::reference));
        let (kept, others): (Vec<&Value>, Vec<&Value>) =
            (objects.iter()).partition(|object| references.contains(&manifest::reference(object)));
        self.check_names(kept.into_iter())?;
        let obsolete = others
            .into_iter()
            .filter(|object| object["metadata"]["labels"][LABEL] == self.name.as_str());
        Ok(Plan {
            deletions: obsolete.map(identity).collect(),
            removed_endpoints: Vec::new(),
            is_exported: true,
            advice: Vec::new(),
            objects: wanted,
        })
    }

    /// An update can change neither the protocol nor whether the service redirects.
    fn keep_protocol(&mut self, stored: &Stored<'_>) -> Result<(), Error> {
        let name = self.name.clone();
        if stored.redirects() {
            if self.redirect.replace(true) == Some(false) {
                return Err(invalid("redirectToHTTPS", "cannot be turned off; delete the service"));
            }
        } else if let Some((protocol, _)) = stored.route {
            if (self.protocol.is_some() || !self.hostnames.is_empty()) && self.protocol() != protocol {
                let protocol = protocol.name();
                return Err(Error::OtherProtocol { name, protocol });
            }
            self.protocol = Some(protocol);
        }
        Ok(())
    }

    /// Fails unless all of these stored objects belong to the service.
    fn check_names<'a>(&self, objects: impl Iterator<Item = &'a Value>) -> Result<(), Error> {
        let foreign = objects.filter(|object| object["metadata"]["labels"][LABEL] != self.name.as_str());
        let taken = foreign.map(manifest::reference).min();
        taken.map_or(Ok(()), |object| Err(Error::NameTaken { object }))
    }

    fn fill_omitted(&mut self, stored: &Stored<'_>) -> Result<(), Error> {
        let (backend, gateway, reset) = (own_spec(stored.backend), own_spec(stored.gateway), self.reset.clone());
        let keeps = |setting| !reset.contains(&setting);
        if self.hostnames.is_empty() {
            self.hostnames = stored.hostnames();
        }
        fill_endpoints(self, stored);
        self.add_and_remove()?;
        self.close_on_down |= backend["healthCheck"]["sessionsOnDown"] == "Close" && keeps(Setting::CloseOnDown);
        self.single_writer |= backend["singleWriter"].is_object() && keeps(Setting::SingleWriter);
        self.quic |= has_quic(&gateway) && keeps(Setting::Quic);
        let certificate = stored.own_certificate(&gateway);
        self.acme |=
            is_terminated(&gateway) && certificate.is_none() && self.certificate.is_none() && keeps(Setting::Acme);
        if self.certificate.is_none() && !self.acme && keeps(Setting::Certificate) {
            self.certificate = certificate;
        }
        if self.acme && self.issuer.is_none() && keeps(Setting::Issuer) {
            self.issuer = stored.issuer();
        }
        if self.addresses.is_empty() && keeps(Setting::Addresses) {
            self.addresses = strings(items(&gateway["addresses"]).map(|address| &address["value"]));
        }
        fill_acl(self, stored.client_policy);
        fill_policy(self, stored.policy);
        self.reset
            .retain(|setting| !setting.is_in_policy() || !stored.policy.is_null());
        if self.check.is_none() && !self.redirects() {
            let mode = serde_json::from_value(stored.policy["spec"]["forwarding"]["mode"].clone()).ok();
            let mode = self.forwarding.or(mode.filter(|_| keeps(Setting::Forwarding)));
            self.check = Some(check(self, stored.backend, mode, &stored.hostnames()));
        }
        let kept = |setting, value: &Value| value.as_str().filter(|_| keeps(setting)).map(str::to_owned);
        let active = &backend["healthCheck"]["active"];
        if self.check_interval.is_none() && self.check.as_ref().is_some_and(Check::has_probe) {
            self.check_interval = kept(Setting::CheckInterval, &active["interval"]);
        }
        if self.check_secret.is_none() && self.check.as_ref().is_some_and(Check::logs_in) {
            self.check_secret = kept(Setting::CheckSecret, &active["secretRef"]["name"]);
        }
        Ok(())
    }
}

/// Keeps the rules of the routes that send a share to another Backend than the service's own.
fn keep_canaries(name: &str, wanted: &mut [Value], stored: &[Value]) {
    for route in stored {
        let rules = &route["spec"]["rules"];
        let has_canary = items(&rules[0]["backendRefs"]).any(|backend| backend["name"] != name);
        let mut same = wanted
            .iter_mut()
            .filter(|one| has_canary && manifest::reference(one) == manifest::reference(route));
        if let Some(one) = same.next() {
            one["spec"]["rules"] = rules.clone();
        }
    }
}

/// Identifies a stored object, for a deletion.
fn identity(object: &Value) -> Value {
    let metadata = json!({"name": object["metadata"]["name"], "namespace": object["metadata"]["namespace"]});
    json!({"apiVersion": object["apiVersion"], "kind": object["kind"], "metadata": metadata})
}

pub(crate) fn has_quic(gateway_spec: &Value) -> bool {
    items(&gateway_spec["listeners"]).any(|one| one["protocol"] == Listener::QUIC && one["name"] == "quic-1")
}

pub(crate) fn is_terminated(gateway_spec: &Value) -> bool {
    items(&gateway_spec["listeners"]).any(|listener| listener["tls"]["mode"] == "Terminate")
}

/// The ports of the listeners that the service manages, or of all if it was written by other means.
pub(crate) fn ports(gateway: &Value) -> Vec<u16> {
    let sets = own_sets(gateway);
    let is_own = |listener: &&Value| {
        let key = format!(r#"k:{{"name":{}}}"#, listener["name"]);
        sets.is_empty() || sets.iter().any(|set| set["f:listeners"].get(&key).is_some())
    };
    let mut listeners = Vec::from_iter(items(&gateway["spec"]["listeners"]).filter(is_own));
    // The listener of the first port has no number in its name.
    listeners.sort_by_key(|listener| listener["name"].as_str().is_some_and(|name| name.contains('-')));
    let mut ports = Vec::from_iter(
        listeners
            .iter()
            .filter_map(|listener| u16::try_from(listener["port"].as_u64()?).ok()),
    );
    ports.dedup();
    ports
}

/// Keeps the ports, the endpoints, the standbys and their weights.
fn fill_endpoints(service: &mut Service, objects: &Stored<'_>) {
    if service.ports.is_empty() && !own_sets(objects.gateway).is_empty() {
        service.ports = ports(objects.gateway);
    }
    let (mut stored, backend) = (objects.endpoints(), objects.backend);
    let resets_weights = service.reset.contains(&Setting::Weights);
    for fields in stored
        .iter_mut()
        .filter_map(Value::as_object_mut)
        .filter(|_| resets_weights)
    {
        fields.shift_remove("weight");
    }
    if service.endpoints.is_empty() {
        service
            .endpoints
            .extend(stored.iter().filter(|one| one["backup"] != true).cloned());
        service
            .endpoints
            .retain(|one| !service.standbys.iter().any(|standby| overlap(standby, one)));
    }
    if service.standbys.is_empty() && !service.reset.contains(&Setting::Standby) {
        let is_promoted = |stored: &Value| service.endpoints.iter().any(|given| overlap(given, stored));
        service.standbys.extend(
            stored
                .iter()
                .filter(|one| one["backup"] == true && !is_promoted(one))
                .cloned(),
        );
    }
    if own_spec(backend)["endpoints"].is_array() || fields_of(backend, DASHBOARD_MANAGER).is_some() {
        for given in service.endpoints.iter_mut().chain(&mut service.standbys) {
            if let Some(weight) = stored
                .iter()
                .find(|one| overlap(one, given))
                .and_then(|one| one.get("weight"))
            {
                given["weight"] = weight.clone();
            }
        }
    }
}

pub(crate) fn acl(policy_spec: &Value) -> Option<Authorization> {
    serde_json::from_value(policy_spec["authorization"].clone()).ok()
}

/// Keeps the ACL and the other settings of the ClientTrafficPolicy. After a reset, the policy stays only if it has others.
fn fill_acl(service: &mut Service, policy: &Value) {
    let own = own_spec(policy);
    let mut settings = Value::Null;
    if !service.reset.contains(&Setting::ClientPolicy) {
        settings = Value::Object(client_settings(&own));
    }
    let replaces_acl = service.acl.is_some() || service.reset.contains(&Setting::Allow);
    if let Some(fields) = settings.as_object_mut().filter(|_| replaces_acl) {
        fields.shift_remove("authorization");
    }
    policy::merge(&mut settings, &service.client_policy);
    if !replaces_acl && settings.get("authorization").is_none() {
        service.acl = acl(&own).filter(|acl| acl.allowed().is_some());
    }
    service.client_policy = settings;
    if !has_other_managers(policy) {
        service.reset.retain(|setting| !setting.is_in_client_policy());
    }
}

/// The part of a ClientTrafficPolicy's `spec` that belongs in `clientPolicy`.
pub(crate) fn client_settings(spec: &Value) -> Map<String, Value> {
    let is_allow_list = acl(spec).is_some_and(|acl| acl.allowed().is_some());
    policy::CLIENT.of(spec, if is_allow_list { &["authorization"] } else { &[] })
}

/// The part of a BackendTrafficPolicy's `spec` that belongs in `backendPolicy`.
pub(crate) fn backend_settings(spec: &Value) -> Map<String, Value> {
    let is_client_ip = spec["affinity"]["type"] == "ClientIP";
    policy::BACKEND.of(spec, if is_client_ip { &["affinity.type"] } else { &[] })
}

/// Whether a field manager other than those of the service has written a part of `spec`.
fn has_other_managers(object: &Value) -> bool {
    items(&object["metadata"]["managedFields"]).any(|entry| {
        let is_own = entry["manager"] == MANAGER || (entry["manager"] == APPLY_MANAGER && is_exported(object));
        !is_own && entry["fieldsV1"].get("f:spec").is_some()
    })
}

/// Keeps the settings of the policy that the service manages.
fn fill_policy(service: &mut Service, policy: &Value) {
    let (own, reset) = (own_spec(policy), service.reset.clone());
    let kept = |setting: Setting, pointer: &str| own.pointer(pointer).filter(|_| !reset.contains(&setting));
    let text = |value: Option<&Value>| value.and_then(Value::as_str).map(str::to_owned);
    let was_preserved = own["forwarding"]["preserveClientAddress"] == true;
    service.preserve_client_address |= was_preserved && !reset.contains(&Setting::PreserveClientAddress);
    // That field would otherwise change a mode that another manager has set to Auto.
    let modes = if service.preserve_client_address || was_preserved {
        &policy["spec"]
    } else {
        &own
    };
    let mode = serde_json::from_value(modes["forwarding"]["mode"].clone()).ok();
    service.forwarding = service
        .forwarding
        .or(mode.filter(|_| !reset.contains(&Setting::Forwarding)));
    let had_affinity = kept(Setting::Affinity, "/affinity/type").is_some_and(|kind| kind == "ClientIP");
    let group = text(kept(Setting::AffinityGroup, "/affinity/clientIP/group").filter(|_| had_affinity));
    service.affinity |= had_affinity;
    service.affinity_group = service.affinity_group.take().or(group);
    let timeout = kept(
        Setting::IdleTimeout,
        if service.is_udp() {
            "/udp/idleTimeout"
        } else {
            "/timeout/tcp/idleTimeout"
        },
    );
    service.idle_timeout = service.idle_timeout.take().or(text(timeout));
    let version = text(kept(Setting::ProxyProtocol, "/proxyProtocol/version"));
    service.proxy_protocol = service.proxy_protocol.take().or(version);
    let mut settings = Value::Null;
    if !reset.contains(&Setting::BackendPolicy) {
        let mut stored = backend_settings(&own);
        // These parts are invalid without the setting that was reset.
        if service.proxy_protocol.is_none() {
            stored.shift_remove("proxyProtocol");
        }
        if own["affinity"]["type"] == "ClientIP" && !service.affinity {
            stored.shift_remove("affinity");
        }
        settings = Value::Object(stored);
    }
    policy::merge(&mut settings, &service.backend_policy);
    service.backend_policy = settings;
}

/// The health check if `check` is omitted.
fn check(service: &Service, backend: &Value, mode: Option<Forwarding>, stored_hostnames: &[String]) -> Check {
    let (default, mut stored) = (
        service.default_check(mode),
        own_spec(backend).get("healthCheck").cloned(),
    );
    // Other fields of the request set these.
    for (parent, name) in [
        ("", "sessionsOnDown"),
        ("/active", "interval"),
        ("/active", "secretRef"),
    ] {
        if let Some(fields) = stored
            .as_mut()
            .and_then(|stored| stored.pointer_mut(parent)?.as_object_mut())
        {
            fields.shift_remove(name);
        }
    }
    // The passive check that UDP has by default cannot work with DirectReturn.
    let is_passive = stored == Check::Passive.manifest(&[]);
    let is_impossible = default == Check::Off && is_passive;
    let path = stored
        .as_ref()
        .and_then(|stored| stored["active"]["http"]["path"].as_str());
    let https = path.map(|path| Check::Https(path.to_owned()));
    if backend.is_null() || service.reset.contains(&Setting::Check) || is_impossible {
        default
    } else if is_passive {
        Check::Passive
    } else if stored == Check::Tls.manifest(stored_hostnames) {
        // Its server name follows `hostnames`.
        Check::Tls
    } else if let Some(https) = https.filter(|https| stored == https.manifest(stored_hostnames)) {
        https
    } else {
        stored.map_or(Check::Off, Check::Stored)
    }
}

/// The `FieldsV1` set of a manager.
fn fields_of<'a>(object: &'a Value, manager: &str) -> Option<&'a Value> {
    let entry = items(&object["metadata"]["managedFields"]).find(|entry| entry["manager"] == manager)?;
    entry.get("fieldsV1")
}

/// Whether `guideway apply` has written the whole object, with the service's label, as it does from an export.
fn is_exported(object: &Value) -> bool {
    fields_of(object, APPLY_MANAGER)
        .is_some_and(|set| set["f:metadata"]["f:labels"].get(format!("f:{LABEL}")).is_some())
}

/// The `FieldsV1` sets of the fields in `spec` that the service manages.
fn own_sets(object: &Value) -> Vec<&Value> {
    let managers = [Some(MANAGER), is_exported(object).then_some(APPLY_MANAGER)];
    managers
        .into_iter()
        .filter_map(|manager| fields_of(object, manager?)?.get("f:spec"))
        .collect()
}

/// The part of `spec` that the service manages.
fn own_spec(object: &Value) -> Value {
    let sets = own_sets(object);
    if sets.is_empty() {
        Value::Null
    } else {
        extract(&object["spec"], &sets)
    }
}

/// The fields of `value` that one of the `FieldsV1` sets lists. Lists are taken whole.
fn extract(value: &Value, sets: &[&Value]) -> Value {
    let Value::Object(fields) = value else {
        return value.clone();
    };
    let listed = fields.iter().filter_map(|(name, field)| {
        let inner = Vec::from_iter(sets.iter().filter_map(|set| set.get(format!("f:{name}"))));
        (!inner.is_empty()).then(|| (name.clone(), extract(field, &inner)))
    });
    Value::Object(listed.collect())
}

pub(crate) fn strings<'a>(values: impl Iterator<Item = &'a Value>) -> Vec<String> {
    values.filter_map(Value::as_str).map(str::to_owned).collect()
}
