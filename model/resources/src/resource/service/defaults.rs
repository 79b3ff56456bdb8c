//! Defaults of a Service that depend on other fields, as Kubernetes fills them in.

use crate::resource::{
    ExternalTrafficPolicy, IntOrString, InternalTrafficPolicy, Service, ServiceType, SessionAffinity,
    SessionAffinityConfig,
};

/// The default client-IP affinity timeout: three hours.
pub(super) const AFFINITY_TIMEOUT_SECONDS: u32 = 10_800;

impl Service {
    pub(super) fn fill_spec(&mut self) {
        let spec = &mut self.spec;
        for port in &mut spec.ports {
            let unset = match &port.target_port {
                IntOrString::Int(number) => *number == 0,
                IntOrString::String(name) => name.is_empty(),
            };
            if unset {
                port.target_port = IntOrString::Int(i32::from(port.port));
            }
        }
        match spec.session_affinity {
            SessionAffinity::None => spec.session_affinity_config = None,
            SessionAffinity::ClientIP => {
                spec.session_affinity_config
                    .get_or_insert_with(SessionAffinityConfig::default)
                    .client_ip
                    .get_or_insert_default()
                    .timeout_seconds
                    .get_or_insert(AFFINITY_TIMEOUT_SECONDS);
            }
        }
        // After a change of type, clear the defaults that only the old type used.
        let exposed = matches!(spec.service_type, ServiceType::NodePort | ServiceType::LoadBalancer);
        let exposed = exposed || !spec.external_ips.is_empty();
        fill(
            &mut spec.external_traffic_policy,
            exposed,
            ExternalTrafficPolicy::Cluster,
        );
        let inside = spec.service_type != ServiceType::ExternalName;
        fill(
            &mut spec.internal_traffic_policy,
            inside,
            InternalTrafficPolicy::Cluster,
        );
        let balanced = spec.service_type == ServiceType::LoadBalancer;
        fill(&mut spec.allocate_load_balancer_node_ports, balanced, true);
    }
}

/// Sets a field's default if the field applies, and clears the default if it does not.
fn fill<T: PartialEq>(field: &mut Option<T>, is_wanted: bool, default: T) {
    if is_wanted {
        field.get_or_insert(default);
    } else if *field == Some(default) {
        *field = None;
    }
}
