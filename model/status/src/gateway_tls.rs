//! `spec.tls` of a Gateway, and listeners that cannot verify the client certificates that they must require.

use std::sync::Arc;

use guideway_resources::inheritance::CLIENT_CERTIFICATE;
use guideway_resources::name::Name;
use guideway_resources::resource::{FrontendValidation, FrontendValidationMode, Gateway, Listener, Secret};
use guideway_resources::sealing::Sealer;
use guideway_resources::settings::ClientTrust;

use crate::addresses::gateway_key;
use crate::certificates::{self, CertificateReason};
use crate::client_certificate::{Rejection, bundle};
use crate::client_traffic::policies;
use crate::condition::{Derived, INSECURE_FRONTEND_VALIDATION, RESOLVED_REFS, enumerate};
use crate::listener::{shape, terminates};
use crate::owner::Owner;
use crate::view::StateView;

/// The resolved CA references of `spec.tls.frontend` for one listener.
pub struct Frontend {
    /// How client certificates are verified.
    pub trust: Arc<ClientTrust>,
    /// References that cannot be used. The others stay in force.
    pub(crate) errors: Vec<Rejection>,
    has_ca: bool,
}

/// Client certificate validation for a listener that terminates TLS. CAs in Secrets are included if `sealer` decrypts
/// them.
pub fn frontend(
    state: &dyn StateView,
    owner: &Owner<'_>,
    listener: &Listener,
    sealer: Option<&dyn Sealer>,
) -> Option<Frontend> {
    let (validation, _) = owner.gateway.frontend_validation(listener.port)?;
    if !state.enforces_settings() || !terminates(listener) {
        return None;
    }
    let (gateway, mut authorities, mut errors) = (gateway_key(owner.gateway), Vec::new(), Vec::new());
    for reference in &validation.ca_certificate_refs {
        match bundle(state, &gateway, reference, sealer) {
            Ok(found) => authorities.extend(found),
            Err(("InvalidKind", message)) => errors.push(("InvalidCACertificateKind", message)),
            Err(error) => errors.push(error),
        }
    }
    Some(Frontend {
        trust: Arc::new(ClientTrust {
            optional: is_fallback(validation),
            authorities,
            revoked: Vec::new(),
        }),
        has_ca: errors.len() < validation.ca_certificate_refs.len(),
        errors,
    })
}

fn is_fallback(validation: &FrontendValidation) -> bool {
    validation.mode == FrontendValidationMode::AllowInsecureFallback
}

/// Why a listener refuses every client: it has no CA to verify them with, or must require certificates and cannot see them.
pub fn refusal(state: &dyn StateView, owner: &Owner<'_>, listener: &Listener) -> Option<Rejection> {
    if !state.enforces_settings() {
        return None;
    }
    if let Some(frontend) = frontend(state, owner, listener, None).filter(|frontend| !frontend.has_ca) {
        let messages: Vec<&str> = frontend.errors.iter().map(|(_, message)| message.as_str()).collect();
        let message = format!(
            "spec.tls.frontend of the Gateway has no usable CA certificate, so every client is refused: {}",
            enumerate(&messages, "; ")
        );
        return Some(("NoValidCACertificate", message));
    }
    Some(("UnsupportedValue", unenforceable(state, owner, listener)?))
}

/// An error message if a listener must require client certificates but does not terminate TLS.
pub fn unenforceable(state: &dyn StateView, owner: &Owner<'_>, listener: &Listener) -> Option<String> {
    let (setting, remedy) = requirement(state, owner, listener)?;
    Some(format!(
        "{setting} requires client certificates, which only a TLS listener of mode Terminate can verify, so every client is \
         refused; terminate TLS here, or {remedy}"
    ))
}

/// The setting that requires client certificates of a listener that does not terminate TLS, and how to exempt the listener.
///
/// A Gateway-wide setting does not apply to TCP and UDP listeners if another listener terminates TLS.
fn requirement(state: &dyn StateView, owner: &Owner<'_>, listener: &Listener) -> Option<(String, String)> {
    let is_by_name = shape(state, listener).is_by_name();
    if terminates(listener) || !(is_by_name || matches!(listener.protocol.as_str(), "TCP" | "UDP")) {
        return None;
    }
    let covers = |is_named: bool| is_named || is_by_name || !owner.listeners.iter().any(terminates);
    if let Some((validation, is_named)) = owner.gateway.frontend_validation(listener.port)
        && !is_fallback(validation)
        && covers(is_named)
    {
        let remedy = format!("exempt the port with perPort: [{{port: {}, tls: {{}}}}]", listener.port);
        return Some(("spec.tls.frontend of the Gateway".to_owned(), remedy));
    }
    let policy = policies(state, owner, &listener.name)
        .merged()?
        .source(CLIENT_CERTIFICATE)?;
    let mut targets = policy.spec.target_refs.iter();
    let is_named =
        targets.any(|target| target.name == owner.key.name && target.section_name.as_ref() == Some(&listener.name));
    (!policy.spec.client_certificate.as_ref()?.optional && covers(is_named)).then(|| {
        let setting = format!(
            "spec.clientCertificate of ClientTrafficPolicy {}",
            Name::of(&policy.metadata)
        );
        (
            setting,
            "limit the policy to other listeners with sectionName".to_owned(),
        )
    })
}

/// The Secret with the Gateway's client certificate toward endpoints; `None` if it names none.
pub fn backend_certificate<'a>(state: &'a dyn StateView, gateway: &Gateway) -> Option<Result<&'a Secret, Rejection>> {
    let reference = gateway
        .backend_certificate_ref()
        .filter(|_| state.enforces_settings())?;
    let found = certificates::look_up(state, &gateway_key(gateway), reference);
    Some(found.map_err(|error| match error.reason {
        CertificateReason::RefNotPermitted => ("RefNotPermitted", error.message),
        CertificateReason::InvalidCertificateRef => ("InvalidClientCertificateRef", error.message),
    }))
}

/// The Gateway's own conditions about `spec.tls`.
pub(crate) fn conditions(state: &dyn StateView, gateway: &Gateway) -> impl Iterator<Item = Derived> {
    let resolved = backend_certificate(state, gateway).map(|found| match found {
        Ok(_) => Derived::holds(RESOLVED_REFS, "ResolvedRefs", "the client certificate toward endpoints is valid"),
        Err((reason, message)) => Derived::fails(
            RESOLVED_REFS,
            reason,
            format!("spec.tls.backend.clientCertificateRef cannot be used, so endpoints get no client certificate: {message}"),
        ),
    });
    let is_insecure = state.enforces_settings() && gateway.frontend_validations().any(is_fallback);
    let insecure = is_insecure.then(|| {
        let message = "mode AllowInsecureFallback admits clients without a valid certificate";
        Derived::holds(INSECURE_FRONTEND_VALIDATION, "ConfigurationChanged", message)
    });
    resolved.into_iter().chain(insecure)
}
