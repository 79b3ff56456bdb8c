//! The objects that a service stands for.

use guideway_resources::resource::Listener;
use serde_json::{Value, json};

use crate::check::Check;
use crate::manifest::{self, Protocol};
use crate::{Forwarding, LABEL, Service, Setting};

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

    pub(crate) fn objects(&self) -> Vec<Value> {
        let mut objects = vec![self.backend(), self.gateway()];
        objects.extend(self.routes());
        let policy = self.policy();
        let has_settings = policy["spec"].as_object().is_some_and(|spec| spec.len() > 1);
        objects.extend((has_settings || self.reset.iter().any(|setting| setting.is_in_policy())).then_some(policy));
        objects.extend((self.acl.is_some() || self.reset.contains(&Setting::Allow)).then(|| self.client_policy()));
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
            &self.backend_endpoints(),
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

    /// A listener without a hostname would take the whole port, so each server name gets its own.
    pub(crate) fn gateway(&self) -> Value {
        let protocol = self.protocol();
        let (name, port) = (
            protocol.name().to_lowercase(),
            self.ports.first().copied().unwrap_or_default(),
        );
        let mut listeners = Vec::new();
        for (index, hostname) in self.hostnames.iter().enumerate() {
            let mut listener = manifest::listener(&format!("{name}-{}", index + 1), protocol, port);
            listener["hostname"] = Value::from(hostname.as_str());
            let quic = self.quic.then(|| {
                let mut quic = listener.clone();
                quic["name"] = Value::from(format!("quic-{}", index + 1));
                quic["protocol"] = Value::from(Listener::QUIC);
                quic
            });
            if self.acme {
                listener["tls"] = json!({ "mode": "Terminate", "certificateRefs": [{ "name": self.secret_name() }] });
            }
            listeners.push(listener);
            listeners.extend(quic);
        }
        if listeners.is_empty() {
            listeners.extend(
                (self.ports.iter()).map(|port| manifest::listener(&self.name_for(&name, *port), protocol, *port)),
            );
        }
        let addresses: Vec<Value> = self.addresses.iter().map(|text| manifest::address(text)).collect();
        let mut gateway = manifest::gateway(&self.metadata(), &addresses, &listeners);
        // An omitted list would stay if another field manager owns it too.
        if self.reset.contains(&Setting::Addresses) {
            gateway["spec"]["addresses"] = addresses.into();
        }
        gateway
    }

    pub(crate) fn route(&self, protocol: Protocol) -> Value {
        manifest::route(&self.metadata(), protocol, &self.name, &self.hostnames, &self.name)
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
        policy
    }

    fn client_policy(&self) -> Value {
        let mut policy = manifest::client_traffic_policy(&self.metadata(), &self.name);
        if let Some(acl) = &self.acl {
            policy["spec"]["authorization"] = json!(acl);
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

impl Setting {
    pub(crate) fn is_in_policy(self) -> bool {
        use Setting::{Affinity, AffinityGroup, Forwarding, IdleTimeout, PreserveClientAddress};
        matches!(
            self,
            Forwarding | PreserveClientAddress | Affinity | AffinityGroup | IdleTimeout
        )
    }
}
