//! Service validation.

use std::net::IpAddr;

use crate::format::{self, is_dns_label, is_port_name, labels_fit};
use crate::meta::rules::{NameRule, check_label, check_qualified_name};
use crate::network::parse_cidr;
use crate::resource::rules::{Rules, check_endpoint_address, repeated};
use crate::resource::{ExternalTrafficPolicy, IntOrString, Service, ServicePort, ServiceSpec, ServiceType};
use crate::validation::{FieldErrors, ShownVariant};

/// The `clusterIP` of a headless Service.
const HEADLESS: &str = "None";

impl Rules for Service {
    const NAMES: NameRule = NameRule::Label;

    fn fill_defaults(&mut self) {
        self.fill_spec();
    }

    fn check(&self, _version: &str, errors: &mut FieldErrors) {
        let spec = &self.spec;
        check_ports(spec, errors);
        for (key, value) in &spec.selector {
            check_label(key, value, "spec.selector", errors);
        }
        check_cluster_addresses(spec, errors);
        for (index, address) in spec.external_ips.iter().enumerate() {
            let path = format!("spec.externalIPs[{index}]");
            match address.parse::<IpAddr>() {
                Ok(address) => check_endpoint_address(address, &path, errors),
                Err(_) => errors.invalid_text(path, address, "must be an IPv4 or IPv6 address"),
            }
        }
        if spec.service_type == ServiceType::ExternalName {
            check_external_name(spec, errors);
        }
        check_load_balancer(spec, errors);
        check_exposure(spec, errors);
    }

    fn warnings(&self) -> Vec<String> {
        self.source_ranges().err().into_iter().collect()
    }

    fn spec_eq(&self, other: &Self) -> bool {
        self.spec == other.spec
    }
}

fn check_ports(spec: &ServiceSpec, errors: &mut FieldErrors) {
    let ports = &spec.ports;
    if ports.is_empty() && spec.cluster_ip != HEADLESS && spec.service_type != ServiceType::ExternalName {
        errors.required("spec.ports", "0 entries: must be at least 1, or clusterIP must be None");
    }
    for (index, port) in ports.iter().enumerate() {
        let path = format!("spec.ports[{index}]");
        if port.name.is_empty() && ports.len() > 1 {
            errors.required(format!("{path}.name"), "must be set when there are several ports");
        }
        check_port(port, &path, errors);
    }
    let named: Vec<(usize, &str)> = ports
        .iter()
        .enumerate()
        .filter(|(_, port)| !port.name.is_empty())
        .map(|(index, port)| (index, port.name.as_str()))
        .collect();
    for (second, first) in repeated(named.iter().map(|(_, name)| *name)) {
        errors.duplicate(
            format!("spec.ports[{}].name", named[second].0),
            format_args!(
                "{:?} is the name of spec.ports[{}] too",
                named[second].1, named[first].0
            ),
        );
    }
}

fn check_port(port: &ServicePort, path: &str, errors: &mut FieldErrors) {
    if !port.name.is_empty() && !is_dns_label(&port.name) {
        errors.invalid_text(format!("{path}.name"), &port.name, format::DNS_LABEL_RULE);
    }
    match &port.target_port {
        IntOrString::Int(number) if !(1..=65_535).contains(number) => {
            errors.invalid(
                format!("{path}.targetPort"),
                &(*number).into(),
                "must be between 1 and 65535, or the name of a port",
            );
        }
        IntOrString::String(name) if !is_port_name(name) => {
            errors.invalid_text(
                format!("{path}.targetPort"),
                name,
                "must be a number, or a name of at most 15 lower-case letters, digits and single '-' with at least \
                 one letter",
            );
        }
        IntOrString::Int(_) | IntOrString::String(_) => {}
    }
    if let Some(protocol) = &port.app_protocol {
        check_qualified_name(protocol, &format!("{path}.appProtocol"), errors);
    }
}

fn check_cluster_addresses(spec: &ServiceSpec, errors: &mut FieldErrors) {
    let addresses = std::iter::once(("spec.clusterIP".to_owned(), &spec.cluster_ip)).chain(
        spec.cluster_ips
            .iter()
            .enumerate()
            .map(|(index, address)| (format!("spec.clusterIPs[{index}]"), address)),
    );
    for (path, address) in addresses {
        let named = address.is_empty() || address == HEADLESS;
        if !named && address.parse::<IpAddr>().is_err() {
            errors.invalid_text(path, address, "must be empty, None, or an IPv4 or IPv6 address");
        }
    }
    if let Some(first) = spec.cluster_ips.first()
        && *first != spec.cluster_ip
    {
        errors.invalid_text(
            "spec.clusterIPs",
            first,
            format_args!("first value must be that of clusterIP, {:?}", spec.cluster_ip),
        );
    }
    if spec.service_type == ServiceType::ExternalName && !spec.cluster_ip.is_empty() {
        errors.forbidden("spec.clusterIP", "must not be set when type is ExternalName");
    }
    for (index, first) in repeated(&spec.ip_families) {
        errors.duplicate(
            format!("spec.ipFamilies[{index}]"),
            format_args!(
                "{} is spec.ipFamilies[{first}] too",
                ShownVariant(spec.ip_families[index])
            ),
        );
    }
}

fn check_external_name(spec: &ServiceSpec, errors: &mut FieldErrors) {
    let name = spec.external_name.strip_suffix('.').unwrap_or(&spec.external_name);
    if name.is_empty() {
        errors.required("spec.externalName", "must be set when type is ExternalName");
    } else if name.len() > 253 || !format::matches(format::DNS_SUBDOMAIN, &name.to_lowercase()) || !labels_fit(name) {
        errors.invalid_text(
            "spec.externalName",
            &spec.external_name,
            "must be a DNS name of at most 253 characters (RFC 1123)",
        );
    }
}

fn check_load_balancer(spec: &ServiceSpec, errors: &mut FieldErrors) {
    for (index, range) in spec.load_balancer_source_ranges.iter().enumerate() {
        if parse_cidr(range.trim()).is_none() {
            errors.invalid_text(
                format!("spec.loadBalancerSourceRanges[{index}]"),
                range,
                "must be a CIDR, such as 192.0.2.0/24",
            );
        }
    }
    if let Some(class) = &spec.load_balancer_class {
        check_qualified_name(class, "spec.loadBalancerClass", errors);
    }
    if spec.service_type == ServiceType::LoadBalancer {
        return;
    }
    for (field, set) in [
        ("spec.loadBalancerClass", spec.load_balancer_class.is_some()),
        (
            "spec.loadBalancerSourceRanges",
            !spec.load_balancer_source_ranges.is_empty(),
        ),
        (
            "spec.allocateLoadBalancerNodePorts",
            spec.allocate_load_balancer_node_ports.is_some(),
        ),
    ] {
        if set {
            errors.forbidden(field, "must only be set when type is LoadBalancer");
        }
    }
}

fn check_exposure(spec: &ServiceSpec, errors: &mut FieldErrors) {
    let exposed = matches!(spec.service_type, ServiceType::NodePort | ServiceType::LoadBalancer);
    if spec.external_traffic_policy.is_some() && !exposed && spec.external_ips.is_empty() {
        errors.forbidden(
            "spec.externalTrafficPolicy",
            "must only be set when type is NodePort or LoadBalancer, or with externalIPs",
        );
    }
    let local = spec.service_type == ServiceType::LoadBalancer
        && spec.external_traffic_policy == Some(ExternalTrafficPolicy::Local);
    if spec.health_check_node_port != 0 && !local {
        errors.forbidden(
            "spec.healthCheckNodePort",
            "must only be set when type is LoadBalancer and externalTrafficPolicy is Local",
        );
    }
    if let Some(preference) = &spec.traffic_distribution {
        let options = ["PreferClose", "PreferSameZone", "PreferSameNode"];
        if !options.contains(&preference.as_str()) {
            errors.not_supported("spec.trafficDistribution", preference, &options);
        }
    }
}
