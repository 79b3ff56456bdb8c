//! Parses the fields of a service, and refuses those that contradict each other.

use std::collections::{BTreeMap, BTreeSet};

use guideway_resources::duration;
use guideway_resources::resource::{
    Authorization, AuthorizationAction, AuthorizationPrincipal, AuthorizationRule, BackendEndpoint,
    BackendProxyVersion, Cidr, ExposedService, ExposedServiceSpec, GatewayDuration,
};

use crate::check::{self, Check};
use crate::protocol::Protocol;
use crate::{Error, Naming, endpoints, invalid, restrictions, settings};

/// A BackendTrafficPolicy has at most this many targets.
pub(crate) const MAX_PORTS: usize = 16;

/// The most items in a list, which is the limit of a Backend's endpoints.
pub(crate) const MAX_ITEMS: usize = 1000;

/// The hostname that takes the names which no other listener of the port has.
pub(crate) const ANY_HOSTNAME: &str = "*";

/// A service whose fields are valid together. It has the parsed form of those that are text in `spec`.
pub(crate) struct Service<'a> {
    pub(crate) name: &'a str,
    pub(crate) namespace: &'a str,
    pub(crate) annotations: &'a BTreeMap<String, String>,
    pub(crate) spec: &'a ExposedServiceSpec,
    pub(crate) naming: Naming,
    pub(crate) protocol: Protocol,
    pub(crate) hostnames: Vec<String>,
    /// The ports of a site that are plain HTTP.
    pub(crate) http_ports: Vec<u16>,
    /// `endpoints` and then `standby`, with their weights.
    pub(crate) endpoints: Vec<BackendEndpoint>,
    pub(crate) acl: Option<Authorization>,
    pub(crate) check: Option<Check>,
    pub(crate) check_interval: Option<GatewayDuration>,
    pub(crate) idle_timeout: Option<GatewayDuration>,
    pub(crate) proxy_protocol: Option<BackendProxyVersion>,
}

impl<'a> Service<'a> {
    pub(crate) fn read(service: &'a ExposedService, naming: Naming) -> Result<Service<'a>, Error> {
        let spec = &service.spec;
        check_ports(&spec.ports)?;
        text("issuer", spec.issuer.as_deref(), dns_label)?;
        text("affinityGroup", spec.affinity_group.as_deref(), dns_label)?;
        text("checkSecret", spec.check_secret.as_deref(), not_empty)?;
        text("certificate", spec.certificate.as_deref(), not_empty)?;
        list("addresses", &spec.addresses, not_empty)?;
        settings::CLIENT.check(&spec.client_policy, naming)?;
        settings::BACKEND.check(&spec.backend_policy, naming)?;
        let mut listed = list("endpoints", &spec.endpoints, endpoints::endpoint)?;
        listed.extend(list("standby", &spec.standby, endpoints::standby)?);
        let mut read = Service {
            name: &service.metadata.name,
            namespace: &service.metadata.namespace,
            annotations: &service.metadata.annotations,
            spec,
            naming,
            protocol: protocol(spec)?,
            hostnames: list("hostnames", &spec.hostnames, |name| {
                not_empty(&name.to_ascii_lowercase())
            })?,
            http_ports: spec.plain_http_ports(),
            endpoints: listed,
            acl: acl(spec)?,
            check: text("check", spec.check.as_deref(), check::parse)?,
            check_interval: text("checkInterval", spec.check_interval.as_deref(), positive_duration)?,
            idle_timeout: text("idleTimeout", spec.idle_timeout.as_deref(), positive_duration)?,
            proxy_protocol: text("proxyProtocol", spec.proxy_protocol.as_deref(), proxy_version)?,
        };
        if restrictions::has_authorization(spec) {
            if restrictions::has_allow_list(spec) || !spec.deny.is_empty() {
                return Err(second_acl(if spec.deny.is_empty() { "allow" } else { "deny" }, naming));
            }
            // `allow: [any]` only says that the service has no such list.
            read.acl = None;
        }
        if spec.redirect_to_https {
            read.check_redirect()?;
        } else {
            read.check_tls()?;
            read.check_http_ports()?;
            read.check_servers()?;
            read.apply_weights()?;
        }
        Ok(read)
    }

    pub(crate) fn is_udp(&self) -> bool {
        self.protocol == Protocol::Udp
    }

    pub(crate) fn is_default_site(&self) -> bool {
        self.hostnames.iter().any(|name| name == ANY_HOSTNAME)
    }

    /// IPsec and RADIUS use one port after the other, and must reach the same server on each.
    pub(crate) fn has_affinity(&self) -> bool {
        let names_type = settings::get(&self.spec.backend_policy, "affinity.type").is_some();
        let is_implied = self.is_udp() && self.spec.ports.len() > 1 && !names_type;
        self.spec.affinity_group.is_some() || self.spec.affinity.unwrap_or(is_implied)
    }

    /// A redirect has no route, so only the settings of its listeners apply.
    fn check_redirect(&self) -> Result<(), Error> {
        let allowed = ExposedServiceSpec {
            redirect_to_https: true,
            ports: self.spec.ports.clone(),
            protocol: self.spec.protocol.clone(),
            addresses: self.spec.addresses.clone(),
            allow: self.spec.allow.clone(),
            deny: self.spec.deny.clone(),
            client_policy: self.spec.client_policy.clone(),
            affinity: self.spec.affinity.filter(|is_on| !is_on),
            ..ExposedServiceSpec::default()
        };
        if self.protocol == Protocol::Tcp && *self.spec == allowed {
            return Ok(());
        }
        let others = ["ports", "addresses", "allow", "deny"].map(|field| self.naming.of(field));
        let policy = self.naming.of("clientPolicy");
        let rule = format!(
            "makes a service without endpoints, which takes only {} and {policy}",
            others.join(", ")
        );
        Err(invalid("redirectToHTTPS", rule))
    }

    fn check_tls(&self) -> Result<(), Error> {
        let spec = self.spec;
        let is_tls = self.protocol == Protocol::Tls;
        let [hostnames, acme, certificate] = ["hostnames", "acme", "certificate"].map(|field| self.naming.of(field));
        let (field, rule) = if is_tls && self.hostnames.is_empty() {
            ("hostnames", "is required for TLS".to_owned())
        } else if !is_tls && !self.hostnames.is_empty() {
            ("hostnames", "is only for the protocol TLS".to_owned())
        } else if spec.acme && !is_tls {
            ("acme", format!("needs {hostnames}"))
        } else if spec.certificate.is_some() && !is_tls {
            ("certificate", format!("needs {hostnames}; \"*\" stands for any name"))
        } else if spec.certificate.is_some() && spec.acme {
            (
                "certificate",
                format!("cannot be combined with {acme}; remove or reset one of them"),
            )
        } else if spec.acme && self.is_default_site() {
            (
                "acme",
                format!("cannot order a certificate for \"*\"; use {certificate}"),
            )
        } else if spec.quic && !is_tls {
            ("quic", format!("needs {hostnames}"))
        } else if spec.issuer.is_some() && !spec.acme {
            ("issuer", format!("needs {acme}"))
        } else {
            return Ok(());
        };
        Err(invalid(field, rule))
    }

    fn check_servers(&self) -> Result<(), Error> {
        let spec = self.spec;
        let has_several_ports = spec.ports.len() > 1;
        let [single_writer, affinity] = ["singleWriter", "affinity"].map(|field| self.naming.of(field));
        let without_port = self.endpoints.iter().filter(|endpoint| endpoint.port == 0).count();
        let with_port = self.endpoints.len() - without_port;
        let (field, rule) = if spec.endpoints.is_empty() && !self.has_srv_endpoints() {
            ("endpoints", "is required".to_owned())
        } else if with_port + without_port * spec.ports.len() > MAX_ITEMS {
            let rule = format!("must be at most {MAX_ITEMS}, counting each port of a server");
            ("endpoints", rule)
        } else if spec.single_writer && (self.is_udp() || spec.quic) {
            ("singleWriter", "does not work with UDP or QUIC".to_owned())
        } else if !spec.single_writer && spec.backend.contains_key("singleWriter") {
            ("backend.singleWriter", format!("needs {single_writer}"))
        } else if spec.affinity == Some(false) && spec.affinity_group.is_some() {
            ("affinityGroup", format!("contradicts {affinity}; remove one of them"))
        } else if has_several_ports && spec.single_writer {
            ("ports", format!("must be one port with {single_writer}"))
        } else if has_several_ports && with_port > 0 && without_port > 0 {
            let rule = "with several ports, give a port for every endpoint or for none";
            ("endpoints", rule.to_owned())
        } else {
            return Ok(());
        };
        Err(invalid(field, rule))
    }
}

/// The error for `allow` or `deny` beside `clientPolicy.authorization`.
pub(crate) fn second_acl(list: &str, naming: Naming) -> Error {
    let [list, authorization] = [list, "clientPolicy.authorization"].map(|field| naming.of(field));
    let rule = format!(
        "must not have authorization beside {list}, because a service has one ACL; add the clients to the one that it has, or remove \
         {list} or {authorization} in the same change"
    );
    invalid("clientPolicy", rule)
}

fn check_ports(ports: &[u16]) -> Result<(), Error> {
    let rule = if ports.is_empty() {
        "is required".to_owned()
    } else if ports.len() > MAX_PORTS {
        return Err(too_many_ports());
    } else if ports.contains(&0) {
        "must be a list of numbers from 1 to 65535".to_owned()
    } else if BTreeSet::from_iter(ports).len() < ports.len() {
        "has a port twice".to_owned()
    } else {
        return Ok(());
    };
    Err(invalid("ports", rule))
}

pub(crate) fn too_many_ports() -> Error {
    invalid(
        "ports",
        format!("takes at most {MAX_PORTS} ports; use a port range for more"),
    )
}

fn protocol(spec: &ExposedServiceSpec) -> Result<Protocol, Error> {
    match spec.protocol.as_deref() {
        None if spec.hostnames.is_empty() => Ok(Protocol::Tcp),
        None | Some("TLS") => Ok(Protocol::Tls),
        Some("TCP") => Ok(Protocol::Tcp),
        Some("UDP") => Ok(Protocol::Udp),
        Some(_) => Err(invalid("protocol", "must be TCP, UDP or TLS")),
    }
}

/// The ACL of `allow` and `deny`.
pub(crate) fn acl(spec: &ExposedServiceSpec) -> Result<Option<Authorization>, Error> {
    let allowed = list("allow", &spec.allow, not_empty)?;
    let denied = list("deny", &spec.deny, |text| {
        Cidr::try_from(text.to_owned()).map_err(|_| "must be an IP address or a CIDR, such as 192.0.2.0/24".to_owned())
    })?;
    let mut acl = if !allowed.is_empty() {
        Authorization::allowing(&allowed).map_err(|rule| invalid("allow", rule))?
    } else if !denied.is_empty() {
        Authorization {
            default_action: AuthorizationAction::Allow,
            rules: Vec::new(),
        }
    } else {
        return Ok(None);
    };
    if !denied.is_empty() {
        acl.rules.push(AuthorizationRule {
            name: None,
            action: AuthorizationAction::Deny,
            principal: AuthorizationPrincipal { client_cidrs: denied },
        });
    }
    Ok(Some(acl))
}

fn text<T>(field: &str, text: Option<&str>, parse: fn(&str) -> Result<T, String>) -> Result<Option<T>, Error> {
    text.map(|text| parse(text).map_err(|rule| invalid(field, format!("{text:?} {rule}"))))
        .transpose()
}

pub(crate) fn list<T>(field: &str, texts: &[String], parse: fn(&str) -> Result<T, String>) -> Result<Vec<T>, Error> {
    if texts.len() > MAX_ITEMS {
        return Err(invalid(field, format!("must have at most {MAX_ITEMS} items")));
    }
    texts
        .iter()
        .map(|text| parse(text).map_err(|rule| invalid(field, format!("{text:?} {rule}"))))
        .collect()
}

fn proxy_version(text: &str) -> Result<BackendProxyVersion, String> {
    match text.to_ascii_uppercase().as_str() {
        "V1" => Ok(BackendProxyVersion::V1),
        "V2" => Ok(BackendProxyVersion::V2),
        _ => Err("must be V1 or V2".to_owned()),
    }
}

fn not_empty(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Err("must not be empty".to_owned());
    }
    Ok(text.to_owned())
}

fn positive_duration(text: &str) -> Result<GatewayDuration, String> {
    let stored_form = duration::canonical(text).and_then(|text| GatewayDuration::try_from(text).ok());
    match stored_form {
        Some(duration) if !duration.length().is_zero() => Ok(duration),
        _ => Err("must be a duration above zero, such as 30s, 10m or 1h30m".to_owned()),
    }
}

/// An RFC 1123 label, which is valid as a name, a label value and a path segment.
///
/// # Errors
/// The rule that the text breaks.
pub fn dns_label(text: &str) -> Result<String, String> {
    let is_valid = (1..=63).contains(&text.len())
        && text
            .chars()
            .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
        && !text.starts_with('-')
        && !text.ends_with('-');
    let rule = "must be 1 to 63 lower-case letters, digits and '-', with a letter or digit at both ends";
    is_valid.then(|| text.to_owned()).ok_or_else(|| rule.to_owned())
}
