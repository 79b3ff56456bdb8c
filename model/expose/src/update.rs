//! Takes the fields that an update omits from the stored objects.
//!
//! Server-side apply removes the fields that their manager omits, so the service's fields are sent again. Those of other managers stay
//! without that.

use guideway_resources::meta::ObjectMeta;
use guideway_resources::resource::{BackendEndpoint, ClientTrafficPolicy};
use guideway_resources::{Kind, Object};
use serde_json::{Value, json};

use crate::applied::{self, Applied, has_other_managers};
use crate::check::{Check, stored_advice};
use crate::endpoints::{overlap, shown};
use crate::manifest::{self, Protocol};
use crate::policy::{self, acl, backend_settings, client_settings};
use crate::stored::{self, Stored};
use crate::{DASHBOARD_MANAGER, Error, Forwarding, Plan, Service, Setting, belongs_to, invalid};

impl Service {
    pub(crate) fn plan(mut self, objects: &[Object]) -> Result<Plan, Error> {
        let mut stored = Stored::of(&self.name, objects);
        stored.routes.retain(|route| !Applied::of(route.metadata).is_empty());
        self.keep_protocol(&stored)?;
        let is_exported = stored
            .backend
            .is_some_and(|backend| applied::is_exported(&backend.metadata))
            || stored
                .gateway
                .is_some_and(|gateway| applied::is_exported(&gateway.metadata));
        if is_exported && !self.reset.is_empty() {
            let rule =
                "`guideway apply` manages this service; remove the setting from its file, and apply that with --prune";
            return Err(invalid("reset", rule));
        }
        // Every service has these two. If they come from manifests, an update must not be judged as an incomplete new service.
        let is_required = |one: &&Object| matches!(one.kind(), Kind::Backend | Kind::Gateway);
        let has_name = |one: &&Object| one.meta().name == self.name;
        self.check_names(objects.iter().filter(is_required).filter(has_name))?;
        let reset = self.reset.clone();
        let is_new_writer = self.single_writer && self.check.is_none() && !stored.is_single_writer();
        self.fill_omitted(&stored)?;
        // IPsec and RADIUS use one port after the other, and must reach the same server on each.
        let is_new_udp = stored.route.is_none() && self.protocol() == Protocol::Udp;
        self.affinity |= is_new_udp && self.ports.len() > 1 && !reset.contains(&Setting::Affinity);
        self.complete()?;
        if is_new_writer {
            self.check_writer_port(&stored)?;
        }
        self.check_client_address(&Stored::of(&self.name, objects), &reset)?;
        let mut wanted = self.objects();
        keep_canaries(&self.name, &mut wanted, objects);
        let is_obsolete = |object: &Object| match object.kind() {
            Kind::AcmeCertificate => !self.acme && (self.reset.contains(&Setting::Acme) || self.certificate.is_some()),
            Kind::ClientTrafficPolicy => reset.iter().any(|setting| setting.is_in_client_policy()),
            kind => (stored.routes.iter()).any(|route| route.kind == kind && route.metadata.name == object.meta().name),
        };
        let mut others = self.other_objects(&wanted, objects)?;
        others.retain(|object| is_obsolete(object) && (object.as_route().is_some() || object.meta().name == self.name));
        let endpoints = self.backend_endpoints();
        let old_endpoints = stored.backend.iter().flat_map(|backend| &backend.spec.endpoints);
        let removed = old_endpoints.filter(|old| !endpoints.iter().any(|one| overlap(one, old)));
        Ok(Plan {
            deletions: others.into_iter().map(manifest::identity).collect(),
            addresses: self.requested_addresses(),
            removed_endpoints: removed.map(shown).collect(),
            is_exported,
            advice: self.advice(&stored),
            objects: wanted,
        })
    }

    /// Plans without the stored values. A policy that another field manager has settings in stays.
    pub(crate) fn plan_whole(mut self, objects: &[Object]) -> Result<Plan, Error> {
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
        if stored.policy.is_some_and(|policy| has_other_managers(&policy.metadata)) {
            self.reset.push(Setting::BackendPolicy);
        }
        if (stored.client_policy).is_some_and(|policy| has_other_managers(&policy.metadata)) {
            self.reset.push(Setting::ClientPolicy);
        }
        self.affinity |= self.is_udp() && self.ports.len() > 1 && !is_single_affinity;
        let has_check = self.check.is_some();
        if !self.redirects() {
            self.check.get_or_insert(self.default_check(self.forwarding));
        }
        self.complete()?;
        if self.single_writer && !has_check {
            self.check_writer_port(&Stored::default())?;
        }
        let all = [
            Setting::Allow,
            Setting::PreserveClientAddress,
            Setting::Forwarding,
            Setting::ProxyProtocol,
        ];
        self.check_client_address(&stored, &all)?;
        let wanted = self.objects();
        let obsolete = self.other_objects(&wanted, objects)?;
        Ok(Plan {
            deletions: obsolete.into_iter().map(manifest::identity).collect(),
            addresses: self.requested_addresses(),
            removed_endpoints: Vec::new(),
            is_exported: true,
            advice: Vec::new(),
            objects: wanted,
        })
    }

    /// The advice on ports is for a new service, and that on the check also for an update that changes what the servers see of it.
    fn advice(&self, stored: &Stored<'_>) -> Vec<String> {
        let mut advice = Vec::new();
        if stored.backend.is_none() {
            advice.extend(self.port_advice());
        }
        if let Some(check) = &self.check {
            let on_check = check.advice(self.check_secret.is_some() || self.single_writer);
            if stored.backend.map(stored_advice) != Some(on_check) {
                advice.extend(on_check);
            }
        }
        advice.into_iter().map(str::to_owned).collect()
    }

    /// An update can change neither the protocol nor whether the service redirects.
    fn keep_protocol(&mut self, stored: &Stored<'_>) -> Result<(), Error> {
        let name = self.name.clone();
        if stored.redirects() {
            if self.redirect.replace(true) == Some(false) {
                return Err(invalid("redirectToHTTPS", "cannot be turned off; delete the service"));
            }
        } else if let Some(protocol) = stored.protocol() {
            if (self.protocol.is_some() || !self.hostnames.is_empty()) && self.protocol() != protocol {
                let protocol = protocol.name();
                return Err(Error::OtherProtocol { name, protocol });
            }
            self.protocol = Some(protocol);
        }
        Ok(())
    }

    /// The service's stored objects that are not among the wanted ones. Fails if one that is wanted has another owner.
    fn other_objects<'a>(&self, wanted: &[Value], objects: &'a [Object]) -> Result<Vec<&'a Object>, Error> {
        let is_wanted = |object: &&Object| wanted.iter().any(|one| manifest::is_for(one, object));
        let (kept, mut others): (Vec<&Object>, Vec<&Object>) = objects.iter().partition(is_wanted);
        self.check_names(kept.into_iter())?;
        others.retain(|object| belongs_to(&self.name, object.meta()));
        Ok(others)
    }

    /// Fails unless all of these stored objects belong to the service.
    fn check_names<'a>(&self, objects: impl Iterator<Item = &'a Object>) -> Result<(), Error> {
        let foreign = objects.filter(|object| !belongs_to(&self.name, object.meta()));
        let taken = foreign.map(manifest::reference).min();
        taken.map_or(Ok(()), |object| Err(Error::NameTaken { object }))
    }

    fn fill_omitted(&mut self, stored: &Stored<'_>) -> Result<(), Error> {
        let backend = stored
            .backend
            .map_or_default(|one| Applied::of(&one.metadata).patch(&one.spec));
        let gateway = stored.gateway.map_or_default(|one| Applied::of(&one.metadata));
        let reset = self.reset.clone();
        let keeps = |setting| !reset.contains(&setting);
        if self.hostnames.is_empty() {
            self.hostnames = stored.hostnames();
        }
        fill_endpoints(self, stored);
        self.add_and_remove()?;
        self.close_on_down |= backend["healthCheck"]["sessionsOnDown"] == "Close" && keeps(Setting::CloseOnDown);
        self.single_writer |= backend["singleWriter"].is_object() && keeps(Setting::SingleWriter);
        if gateway.has("listeners") {
            self.quic |= stored.has_quic() && keeps(Setting::Quic);
            self.acme |= stored.uses_acme() && self.certificate.is_none() && keeps(Setting::Acme);
            if self.certificate.is_none() && !self.acme && keeps(Setting::Certificate) {
                self.certificate = stored.own_certificate();
            }
        }
        if self.acme && self.issuer.is_none() && keeps(Setting::Issuer) {
            self.issuer = stored.issuer();
        }
        if self.addresses.is_empty() && gateway.has("addresses") && keeps(Setting::Addresses) {
            self.addresses = stored.addresses();
        }
        fill_acl(self, stored.client_policy);
        fill_policy(self, stored);
        self.reset
            .retain(|setting| !setting.is_in_policy() || stored.policy.is_some());
        if self.check.is_none() && !self.redirects() {
            let mode = (self.forwarding).or(stored.forwarding().filter(|_| keeps(Setting::Forwarding)));
            self.check = Some(match stored.backend {
                Some(_) => check(self, backend.get("healthCheck").cloned(), mode, &stored.hostnames()),
                None => self.default_check(mode),
            });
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
fn keep_canaries(name: &str, wanted: &mut [Value], stored: &[Object]) {
    for object in stored {
        if let Some(route) = object.as_route()
            && route.spec.backend_refs().iter().any(|backend| backend.name != name)
            && let Some(manifest) = wanted.iter_mut().find(|one| manifest::is_for(one, object))
        {
            manifest["spec"]["rules"] = json!(route.spec.rules);
        }
    }
}

/// Keeps the ports, the endpoints, the standbys and their weights.
fn fill_endpoints(service: &mut Service, objects: &Stored<'_>) {
    if let Some(gateway) = objects.gateway
        && service.ports.is_empty()
        && !Applied::of(&gateway.metadata).is_empty()
    {
        service.ports = stored::ports(gateway);
    }
    let mut stored = objects.endpoints();
    if service.reset.contains(&Setting::Weights) {
        stored.iter_mut().for_each(|endpoint| endpoint.weight = 1);
    }
    let kept = |backup: bool, others: &[BackendEndpoint]| {
        let has_other_role = |one: &BackendEndpoint| others.iter().any(|other| overlap(other, one));
        Vec::from_iter((stored.iter().filter(|one| one.backup == backup && !has_other_role(one))).cloned())
    };
    if service.endpoints.is_empty() {
        service.endpoints = kept(false, &service.standbys);
    }
    if service.standbys.is_empty() && !service.reset.contains(&Setting::Standby) {
        service.standbys = kept(true, &service.endpoints);
    }
    let manages_endpoints = |metadata: &ObjectMeta| {
        Applied::of(metadata).has("endpoints") || applied::fields_of(metadata, DASHBOARD_MANAGER).is_some()
    };
    if (objects.backend).is_some_and(|backend| manages_endpoints(&backend.metadata)) {
        for given in service.endpoints.iter_mut().chain(&mut service.standbys) {
            if let Some(old) = stored.iter().find(|one| overlap(one, given)) {
                given.weight = old.weight;
            }
        }
    }
}

/// Keeps the ACL and the other settings of the ClientTrafficPolicy. After a reset, the policy stays only if it has others.
fn fill_acl(service: &mut Service, policy: Option<&ClientTrafficPolicy>) {
    let own = policy.map_or_default(|one| Applied::of(&one.metadata).patch(&one.spec));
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
    if !policy.is_some_and(|policy| has_other_managers(&policy.metadata)) {
        service.reset.retain(|setting| !setting.is_in_client_policy());
    }
}

/// Keeps the settings of the policy that the service manages.
fn fill_policy(service: &mut Service, stored: &Stored<'_>) {
    let own = stored
        .policy
        .map_or_default(|one| Applied::of(&one.metadata).patch(&one.spec));
    let reset = service.reset.clone();
    let kept = |setting: Setting, pointer: &str| own.pointer(pointer).filter(|_| !reset.contains(&setting));
    let text = |value: Option<&Value>| value.and_then(Value::as_str).map(str::to_owned);
    let was_preserved = own["forwarding"]["preserveClientAddress"] == true;
    service.preserve_client_address |= was_preserved && !reset.contains(&Setting::PreserveClientAddress);
    // That field would otherwise change a mode that another manager has set to Auto.
    if service.preserve_client_address || was_preserved || kept(Setting::Forwarding, "/forwarding/mode").is_some() {
        let mode = stored.forwarding().filter(|_| !reset.contains(&Setting::Forwarding));
        service.forwarding = service.forwarding.or(mode);
    }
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

/// The health check if `check` is omitted. `stored` has the fields of `healthCheck` that the service has applied.
fn check(service: &Service, mut stored: Option<Value>, mode: Option<Forwarding>, stored_hostnames: &[String]) -> Check {
    let default = service.default_check(mode);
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
    if service.reset.contains(&Setting::Check) || is_impossible {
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
