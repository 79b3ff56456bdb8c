//! The Gateway of a service, and the certificate that it orders.

use std::net::IpAddr;

use guideway_resources::Kind;
use guideway_resources::resource::{
    AcmeCertificate, AcmeCertificateSpec, AllowedRoutes, Gateway, GatewayAddress, GatewaySpec, Listener, ListenerTls,
    SecretReference, TlsMode,
};

use crate::listeners::Slot;
use crate::service::Service;

impl Service<'_> {
    /// It is of Guideway's class. Without addresses it gets the default ones.
    pub(super) fn gateway(&self, listeners: &[Slot]) -> Gateway {
        let secret = match self.spec.acme {
            true => Some(self.acme_secret()),
            false => self.spec.certificate.clone(),
        };
        let mut metadata = self.metadata_of_part(self.name);
        if let Some(value) = self.annotations.get(Gateway::IPV4_ONLY) {
            let names = match value.as_str() {
                "true" => Vec::from_iter(listeners.iter().map(|slot| slot.name.as_str())).join(","),
                names => names.to_owned(),
            };
            metadata.annotations.insert(Gateway::IPV4_ONLY.to_owned(), names);
        }
        self.pass_on_annotation(Gateway::RETRY_BIND, &mut metadata);
        Gateway {
            metadata,
            spec: GatewaySpec {
                gateway_class_name: "guideway".to_owned(),
                addresses: self.spec.addresses.iter().map(|text| address(text)).collect(),
                listeners: listeners.iter().map(|slot| listener(slot, secret.as_deref())).collect(),
                ..GatewaySpec::default()
            },
            ..Gateway::default()
        }
    }

    pub(super) fn certificate(&self) -> AcmeCertificate {
        AcmeCertificate {
            metadata: self.metadata_of_part(self.name),
            spec: AcmeCertificateSpec {
                dns_names: self.hostnames.clone(),
                secret_name: self.acme_secret(),
                issuer_name: self.spec.issuer.clone().unwrap_or_else(|| "default".to_owned()),
                renew_at: None,
            },
            ..AcmeCertificate::default()
        }
    }

    fn acme_secret(&self) -> String {
        format!("{}-tls", self.name)
    }
}

/// An IP address, or else the name of an IPAddressPool.
fn address(text: &str) -> GatewayAddress {
    let (address_type, value) = match text.parse::<IpAddr>() {
        Ok(ip) => ("IPAddress", ip.to_string()),
        Err(_) => ("NamedAddress", text.to_owned()),
    };
    GatewayAddress {
        address_type: address_type.to_owned(),
        value: Some(value),
    }
}

/// A TLS listener terminates TLS if there is a Secret, and QUIC always passes through.
fn listener(slot: &Slot, secret: Option<&str>) -> Listener {
    let tls = match (slot.protocol, secret) {
        ("TLS", Some(secret)) => Some(ListenerTls {
            mode: TlsMode::Terminate,
            certificate_refs: vec![SecretReference {
                group: String::new(),
                kind: Kind::Secret.info().name.to_owned(),
                name: secret.to_owned(),
                namespace: None,
            }],
            ..ListenerTls::default()
        }),
        ("TLS" | Listener::QUIC, _) => Some(ListenerTls {
            mode: TlsMode::Passthrough,
            ..ListenerTls::default()
        }),
        _ => None,
    };
    Listener {
        name: slot.name.clone(),
        hostname: slot.hostname.clone(),
        port: slot.port,
        protocol: slot.protocol.to_owned(),
        tls,
        allowed_routes: AllowedRoutes::default(),
    }
}
