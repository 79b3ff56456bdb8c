//! The objects that a service stands for.

use guideway_resources::resource::Listener;
use serde_json::{Value, json};

use crate::check::Check;
use crate::manifest::{self, Protocol};
use crate::{Forwarding, LABEL, Service, Setting, policy};

/// The hostname that takes the names which no other listener of the port has.
pub(crate) const ANY_HOSTNAME: &str = "*";

impl Service {
    pub(crate) fn protocol(&self) -> Protocol {
        let usual = if self.hostnames.is_empty() {
            Protocol::Tcp
        } else {
            Protocol::Tls
        };
        self.protocol.unwrap_or(usual)
    }

    pub(crate) fn is_udp(&self) -> bool {
        self.protocol() == Protocol::Udp
    }

    pub(crate) fn redirects(&self) -> bool {
        self.redirect == Some(true)
    }

    pub(crate) fn is_default_site(&self) -> bool {
        self.hostnames.iter().any(|name| name == ANY_HOSTNAME)
    }

    pub(crate) fn has_backend_settings(&self) -> bool {
        has_settings(&self.policy())
    }

    pub(crate) fn objects(&self) -> Vec<Value> {
        let mut objects = Vec::new();
        if self.redirects() {
            objects.push(self.gateway());
        } else {
            objects.extend([self.backend(), self.gateway()]);
            objects.extend(self.routes());
            let policy = self.policy();
            if has_settings(&policy) || self.reset.iter().any(|setting| setting.is_in_policy()) {
                objects.push(policy);
            }
        }
        let policy = self.client_policy();
        if has_settings(&policy) || self.reset.iter().any(|setting| setting.is_in_client_policy()) {
            objects.push(policy);
        }
        objects.extend(self.acme.then(|| self.certificate()));
        objects
    }

    pub(crate) fn metadata(&self) -> Value {
        json!({ "name": self.name, "namespace": self.namespace, "labels": { LABEL: self.name } })
    }

    /// UDP has no probe that every server answers.
    pub(crate) fn default_check(&self, forwarding: Option<Forwarding>) -> Check {
        match forwarding {
            // The node sees neither replies nor ICMP errors.
            Some(Forwarding::DirectReturn) if self.is_udp() => Check::Off,
            _ if self.is_udp() => Check::Passive,
            _ => Check::Plain("TCP"),
        }
    }

    pub(crate) fn backend(&self) -> Value {
        let check = self
            .check
            .clone()
            .unwrap_or_else(|| self.default_check(self.forwarding));
        let mut backend = manifest::backend(
            &self.metadata(),
            self.backend_endpoints(),
            check.manifest(&self.hostnames),
        );
        if let Some(interval) = &self.check_interval {
            backend["spec"]["healthCheck"]["active"]["interval"] = json!(interval);
        }
        if let Some(name) = &self.check_secret {
            backend["spec"]["healthCheck"]["active"]["secretRef"] = json!({ "name": name });
        }
        if self.close_on_down {
            backend["spec"]["healthCheck"]["sessionsOnDown"] = json!("Close");
        }
        if self.single_writer {
            backend["spec"]["singleWriter"] = json!({});
        }
        backend
    }

    /// Each server name gets a listener of its own, so that other services can have the other names of the port.
    pub(crate) fn gateway(&self) -> Value {
        let protocol = self.protocol();
        let (name, port) = (
            protocol.name().to_lowercase(),
            self.ports.first().copied().unwrap_or_default(),
        );
        let mut listeners = Vec::new();
        for (index, hostname) in self.hostnames.iter().enumerate() {
            let mut listener = manifest::listener(&format!("{name}-{}", index + 1), protocol, port);
            if hostname != ANY_HOSTNAME {
                listener["hostname"] = Value::from(hostname.as_str());
            }
            let quic = self.quic.then(|| {
                let mut quic = listener.clone();
                quic["name"] = Value::from(format!("quic-{}", index + 1));
                quic["protocol"] = Value::from(Listener::QUIC);
                quic
            });
            if let Some(secret) = self
                .acme
                .then(|| self.secret_name())
                .or_else(|| self.certificate.clone())
            {
                listener["tls"] = json!({ "mode": "Terminate", "certificateRefs": [{ "name": secret }] });
            }
            listeners.push(listener);
            listeners.extend(quic);
        }
        if listeners.is_empty() {
            listeners.extend(
                (self.ports.iter()).map(|port| manifest::listener(&self.name_for(&name, *port), protocol, *port)),
            );
        }
        manifest::gateway(&self.metadata(), self.requested_addresses(), &listeners)
    }

    /// After a reset it is empty, because an omitted list would stay if another field manager owns it too.
    pub(crate) fn requested_addresses(&self) -> Option<Vec<String>> {
        (!self.addresses.is_empty() || self.reset.contains(&Setting::Addresses)).then(|| self.addresses.clone())
    }

    pub(crate) fn route(&self, protocol: Protocol) -> Value {
        if !self.is_default_site() {
            return manifest::route(&self.metadata(), protocol, &self.name, &self.hostnames, &self.name);
        }
        // Only this version of a TLSRoute can take all names of its listeners.
        let mut route = manifest::route(&self.metadata(), protocol, &self.name, &[], &self.name);
        route["apiVersion"] = json!("gateway.networking.k8s.io/v1alpha2");
        route
    }

    /// The name of a port's listener or route. Those of the first port have the name that they have in a service with one port.
    fn name_for(&self, name: &str, port: u16) -> String {
        match self.ports.first() == Some(&port) {
            true => name.to_owned(),
            false => format!("{name}-{port}"),
        }
    }

    /// One route, or one for each port if that leads to the same port of the servers.
    pub(crate) fn routes(&self) -> Vec<Value> {
        let route = self.route(self.protocol());
        if !self.has_route_per_port() {
            return vec![route];
        }
        let of_port = |port: &u16| {
            let mut route = route.clone();
            route["metadata"]["name"] = self.name_for(&self.name, *port).into();
            route["spec"]["parentRefs"][0]["port"] = json!(port);
            route["spec"]["rules"][0]["backendRefs"][0]["port"] = json!(port);
            route
        };
        self.ports.iter().map(of_port).collect()
    }

    pub(crate) fn policy(&self) -> Value {
        let mut policy = manifest::backend_traffic_policy(&self.metadata(), self.protocol(), &self.name);
        let (target, routes) = (policy["spec"]["targetRefs"][0].take(), self.routes());
        let target_of = |route: &Value| json!({"group": target["group"], "kind": target["kind"], "name": route["metadata"]["name"]});
        policy["spec"]["targetRefs"] = routes.iter().map(target_of).collect();
        let own_group = (self.affinity && self.ports.len() > 1).then_some(&self.name);
        match self.affinity_group.as_ref().or(own_group) {
            Some(group) => policy["spec"]["affinity"] = json!({"type": "ClientIP", "clientIP": {"group": group}}),
            None if self.affinity => policy["spec"]["affinity"] = json!({"type": "ClientIP"}),
            None => {}
        }
        match &self.idle_timeout {
            Some(timeout) if self.is_udp() => policy["spec"]["udp"] = json!({"idleTimeout": timeout}),
            Some(timeout) => policy["spec"]["timeout"] = json!({"tcp": {"idleTimeout": timeout}}),
            None => {}
        }
        // `forwarding` without a mode would mean Proxy.
        if let Some(mode) = self
            .forwarding
            .or(self.preserve_client_address.then_some(Forwarding::Auto))
        {
            policy["spec"]["forwarding"] = json!({ "mode": mode });
        }
        if self.preserve_client_address {
            policy["spec"]["forwarding"]["preserveClientAddress"] = json!(true);
        }
        if let Some(version) = &self.proxy_protocol {
            policy["spec"]["proxyProtocol"] = json!({ "version": version });
        }
        policy::merge(&mut policy["spec"], &self.backend_policy);
        policy
    }

    fn client_policy(&self) -> Value {
        let mut policy = manifest::client_traffic_policy(&self.metadata(), &self.name);
        if let Some(acl) = &self.acl {
            policy["spec"]["authorization"] = json!(acl);
        }
        if self.redirects() {
            policy["spec"]["redirectToHTTPS"] = json!(true);
        }
        policy::merge(&mut policy["spec"], &self.client_policy);
        // A port range belongs to one listener. With several, the policy's validation asks for its name.
        if policy["spec"].get("portRange").is_some()
            && let Some([listener]) = self.gateway()["spec"]["listeners"].as_array().map(Vec::as_slice)
        {
            policy["spec"]["targetRefs"][0]["sectionName"] = listener["name"].clone();
        }
        policy
    }

    fn certificate(&self) -> Value {
        let mut spec = json!({ "dnsNames": self.hostnames, "secretName": self.secret_name() });
        if let Some(issuer) = &self.issuer {
            spec["issuerName"] = json!(issuer);
        }
        manifest::object(manifest::GUIDEWAY_API, "ACMECertificate", &self.metadata(), &spec)
    }

    fn secret_name(&self) -> String {
        format!("{}-tls", self.name)
    }
}

/// Whether a policy has more than its targets.
fn has_settings(policy: &Value) -> bool {
    policy["spec"].as_object().is_some_and(|spec| spec.len() > 1)
}

impl Setting {
    pub(crate) fn is_in_policy(self) -> bool {
        use Setting::{
            Affinity, AffinityGroup, BackendPolicy, Forwarding, IdleTimeout, PreserveClientAddress, ProxyProtocol,
        };
        matches!(
            self,
            Forwarding | PreserveClientAddress | Affinity | AffinityGroup | IdleTimeout | ProxyProtocol | BackendPolicy
        )
    }

    pub(crate) fn is_in_client_policy(self) -> bool {
        matches!(self, Setting::Allow | Setting::ClientPolicy)
    }
}
