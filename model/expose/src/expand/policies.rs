//! The policies of a service. Each is built from the service's own fields, and then gets the settings of the field that embeds its `spec`.

use std::sync::Arc;

use guideway_resources::resource::{
    AffinityType, BackendAffinity, BackendForwarding, BackendProxyProtocol, BackendProxyUdp, BackendTlsPolicy,
    BackendTrafficPolicy, BackendTrafficPolicySpec, ClientIpAffinity, ClientTrafficPolicy, ClientTrafficPolicySpec,
    PolicyStatus, PolicyTarget,
};
use guideway_resources::{Kind, Object};
use serde_json::{Value, json};

use super::{Draft, without};
use crate::health::HealthChecks;
use crate::listeners::Slot;
use crate::protocol::Protocol;
use crate::service::Service;
use crate::{Error, Forwarding, invalid, restrictions, settings};

/// The settings that an affinity is encoded with although no field of the service has set them. `backendPolicy` may.
const AFFINITY_DEFAULTS: [&str; 3] = [
    "affinity.replication",
    "affinity.clientIP.ipv4PrefixLength",
    "affinity.clientIP.ipv6PrefixLength",
];

impl Service<'_> {
    /// The policy of the routes, and one for those of the plain HTTP ports if they have their own health check.
    pub(super) fn backend_policies(&self, routes: &[Object], health: &HealthChecks) -> Result<Vec<Draft>, Error> {
        let has_own_check = |route: &&Object| route.kind() == Kind::TcpRoute && health.of_http_ports.is_some();
        let (http_routes, others): (Vec<&Object>, Vec<&Object>) = routes.iter().partition(has_own_check);
        let mut policies = vec![self.backend_policy(self.name, &others, &health.of_policy)?];
        if let Some(check) = &health.of_http_ports {
            let name = format!("{}-{}", self.name, self.http_ports[0]);
            policies.push(self.backend_policy(&name, &http_routes, check)?);
        }
        policies.retain(has_settings);
        Ok(policies)
    }

    fn backend_policy(&self, usual_name: &str, routes: &[&Object], health_check: &Value) -> Result<Draft, Error> {
        let mut spec = BackendTrafficPolicySpec {
            target_refs: Vec::from_iter(
                routes
                    .iter()
                    .map(|route| PolicyTarget::new(route.kind(), &route.meta().name, None)),
            ),
            affinity: self.affinity()?,
            forwarding: self.forwarding(),
            proxy_protocol: self.proxy_protocol.map(|version| BackendProxyProtocol {
                version,
                udp: BackendProxyUdp::default(),
                checksum: false,
            }),
            ..BackendTrafficPolicySpec::default()
        };
        match self.protocol {
            Protocol::Udp => spec.udp.idle_timeout.clone_from(&self.idle_timeout),
            Protocol::Tcp | Protocol::Tls => spec.timeout.tcp.idle_timeout.clone_from(&self.idle_timeout),
        }
        let mut draft = Draft::of(BackendTrafficPolicy {
            metadata: self.metadata_of_part(&self.name_of_part(Kind::BackendTrafficPolicy, usual_name)),
            spec,
            status: PolicyStatus::default(),
        });
        if let Value::Object(fields) = draft.spec() {
            for path in AFFINITY_DEFAULTS {
                settings::remove(fields, path);
            }
        }
        if !health_check.is_null() {
            draft.spec()["healthCheck"] = health_check.clone();
        }
        let others = without(&self.spec.backend_policy, &["targetRefs", "healthCheck"]);
        settings::add(draft.spec(), &others, "backendPolicy")?;
        Ok(draft)
    }

    fn affinity(&self) -> Result<Option<BackendAffinity>, Error> {
        let spec = self.spec;
        if !self.has_affinity() {
            let embedded = settings::get(&spec.backend_policy, "affinity.type");
            if spec.affinity == Some(false) && embedded.is_some_and(|kind| kind == "ClientIP") {
                let rule = format!("contradicts {}; remove one of them", self.naming.of("affinity"));
                return Err(invalid("backendPolicy.affinity.type", rule));
            }
            return Ok(None);
        }
        let own_group = (spec.ports.len() > 1).then_some(self.name);
        let group = spec.affinity_group.as_deref().or(own_group);
        Ok(Some(BackendAffinity {
            affinity_type: AffinityType::ClientIP,
            client_ip: group.map(|group| ClientIpAffinity {
                group: Some(group.to_owned()),
                ..ClientIpAffinity::default()
            }),
            ..BackendAffinity::default()
        }))
    }

    fn forwarding(&self) -> BackendForwarding {
        let preserve_client_address = self.spec.preserve_client_address;
        // `forwarding` without a mode would mean Proxy.
        let implied_mode = preserve_client_address.then_some(Forwarding::Auto);
        match self.spec.forwarding.or(implied_mode) {
            Some(mode) => BackendForwarding {
                mode,
                preserve_client_address,
                is_explicit: true,
            },
            None => BackendForwarding::default(),
        }
    }

    pub(super) fn backend_tls_policy(&self) -> Option<Draft> {
        let mut draft = Draft::of(BackendTlsPolicy {
            metadata: self.metadata_of_part(self.name),
            ..BackendTlsPolicy::default()
        });
        *draft.spec() = json!(self.spec.backend_tls);
        draft.spec()["targetRefs"] = json!([PolicyTarget::new(Kind::Backend, self.name, None)]);
        has_settings(&draft).then_some(draft)
    }

    pub(super) fn client_policy(&self, listeners: &[Slot]) -> Result<Option<Draft>, Error> {
        let mut gateway = PolicyTarget::new(Kind::Gateway, self.name, None);
        if settings::get(&self.spec.client_policy, "portRange").is_some() {
            let [listener] = listeners else {
                let rule = "needs a service with one port and no hostnames";
                return Err(invalid("clientPolicy.portRange", rule));
            };
            gateway.section_name = Some(listener.name.clone());
        }
        let mut draft = Draft::of(ClientTrafficPolicy {
            metadata: self.metadata_of_part(self.name),
            spec: ClientTrafficPolicySpec {
                target_refs: vec![gateway],
                authorization: self.acl.clone().map(Arc::new),
                redirect_to_https: self.spec.redirect_to_https.then_some(true),
                ..ClientTrafficPolicySpec::default()
            },
            status: PolicyStatus::default(),
        });
        let mut left_out = vec!["targetRefs"];
        left_out.extend(self.acl.as_ref().map(|_| "authorization"));
        left_out.extend(restrictions::waives_client_certificate(self.spec).then_some("clientCertificate"));
        settings::add(
            draft.spec(),
            &without(&self.spec.client_policy, &left_out),
            "clientPolicy",
        )?;
        Ok(has_settings(&draft).then_some(draft))
    }
}

/// A policy with nothing but its targets is no part.
fn has_settings(policy: &Draft) -> bool {
    policy.manifest["spec"]
        .as_object()
        .is_some_and(|fields| fields.len() > 1)
}
