//! BackendTLSPolicy.

use guideway_resources::Kind;

use crate::{accept, decode, object, reject};

fn tls(validation: &str) -> String {
    let service = "{group: '', kind: Service, name: db}";
    format!("spec: {{targetRefs: [{service}], validation: {validation}}}")
}

#[test]
fn valid_tls_policies_are_accepted() {
    for validation in [
        "{hostname: a.example.com, wellKnownCACertificates: System}",
        "{hostname: a.example.com, wellKnownCACertificates: System, caCertificateRefs: []}",
        "{hostname: a.example.com, caCertificateRefs: [{group: '', kind: ConfigMap, name: ca}]}",
        "{hostname: a.example.com, wellKnownCACertificates: example.com/roots,
          subjectAltNames: [{type: Hostname, hostname: '*.example.com'}, {type: URI, uri: 'spiffe://example.com/db'}]}",
    ] {
        accept(Kind::BackendTlsPolicy, &tls(validation));
        let mut older = object(Kind::BackendTlsPolicy, &tls(validation));
        older["apiVersion"] = "gateway.networking.k8s.io/v1alpha3".into();
        decode(Kind::BackendTlsPolicy, older).expect("the older version is the same");
    }
}

#[test]
fn invalid_tls_policies_are_rejected() {
    let names = |names: &str| format!("{{hostname: a, wellKnownCACertificates: System, subjectAltNames: [{names}]}}");
    let first = "spec.validation.subjectAltNames[0]";
    for (validation, field, message) in [
        (
            "{hostname: a}".to_owned(),
            "spec.validation",
            "must specify either CACertificateRefs or WellKnownCACertificates",
        ),
        (
            "{hostname: a, wellKnownCACertificates: System, caCertificateRefs: [{group: '', kind: ConfigMap, name: ca}]}"
                .to_owned(),
            "spec.validation",
            "must not contain both CACertificateRefs and WellKnownCACertificates",
        ),
        (
            "{wellKnownCACertificates: System}".to_owned(),
            "spec.validation.hostname",
            "must be set",
        ),
        (
            "{hostname: '*.a', wellKnownCACertificates: System}".to_owned(),
            "spec.validation.hostname",
            "must be lower-case letters",
        ),
        (
            "{hostname: a, wellKnownCACertificates: system}".to_owned(),
            "spec.validation.wellKnownCACertificates",
            "\"system\": must be System, or a domain and a name",
        ),
        (
            names("{type: Hostname}"),
            first,
            "SubjectAltName element must contain Hostname, if Type is set to Hostname",
        ),
        (
            names("{type: URI, hostname: a}"),
            first,
            "SubjectAltName element must contain URI, if Type is set to URI",
        ),
        (
            names("{type: Hostname, hostname: a, uri: 'a://b'}"),
            first,
            "SubjectAltName element must not contain URI, if Type is not set to URI",
        ),
        (
            names("{type: URI, hostname: a, uri: 'a://b'}"),
            first,
            "SubjectAltName element must not contain Hostname, if Type is not set to Hostname",
        ),
        (
            names("{type: URI, uri: nothing}"),
            "spec.validation.subjectAltNames[0].uri",
            "must be a URI with scheme",
        ),
    ] {
        reject(Kind::BackendTlsPolicy, &tls(&validation), &[(field, message)]);
    }
}
