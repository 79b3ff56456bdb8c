//! The certificates that listeners refer to.

use guideway_resources::certificate::{self, Content};
use guideway_resources::kind::Kind;
use guideway_resources::level;
use guideway_resources::name::Name;
use guideway_resources::object::{Object, ObjectKey};
use guideway_resources::parts::PREVIOUS_CERTIFICATE;
use guideway_resources::resource::{Listener, Secret, SecretReference};
use guideway_resources::sealing::{self, Sealer};

use crate::grants::{not_permitted, permits};
use crate::host::HostKey;
use crate::index::secret_name;
use crate::listener::terminates;
use crate::owner::Owner;
use crate::view::StateView;

/// A listener's resolved certificateRefs, in order.
#[derive(Debug, Default)]
pub struct Certificates<'a> {
    /// Secrets with a chain and its key.
    pub valid: Vec<&'a Secret>,
    /// Invalid references.
    pub(crate) errors: Vec<InvalidCertificate>,
}

/// An invalid certificate reference.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InvalidCertificate {
    pub(crate) reason: CertificateReason,
    pub(crate) message: String,
}

/// Reasons for `ResolvedRefs=False`, in priority order. Permission comes first, since the other checks depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CertificateReason {
    RefNotPermitted,
    InvalidCertificateRef,
}

impl CertificateReason {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            CertificateReason::RefNotPermitted => "RefNotPermitted",
            CertificateReason::InvalidCertificateRef => "InvalidCertificateRef",
        }
    }
}

/// Resolves the certificates of a Terminate listener.
pub fn certificates<'a>(state: &'a dyn StateView, owner: &Owner<'_>, listener: &Listener) -> Certificates<'a> {
    let refs = listener.tls.as_ref().map_or(&[][..], |tls| &tls.certificate_refs);
    let mut found = Certificates::default();
    for reference in refs {
        let previous = previous(state, owner, reference);
        match previous.map_or_else(|| look_up(state, &owner.key, reference), Ok) {
            Ok(secret) => found.valid.push(secret),
            Err(error) => found.errors.push(error),
        }
    }
    if refs.is_empty() {
        found.errors.push(InvalidCertificate {
            reason: CertificateReason::InvalidCertificateRef,
            message: "tls.certificateRefs is empty, and a listener of mode Terminate needs a certificate".to_owned(),
        });
    }
    found
}

/// The certificate that stands in for a Secret that does not exist yet.
fn previous<'a>(state: &'a dyn StateView, owner: &Owner<'_>, reference: &SecretReference) -> Option<&'a Secret> {
    let name = owner.gateway.metadata.annotations.get(PREVIOUS_CERTIFICATE)?;
    let is_missing = secret(state, &secret_name(reference, &owner.key.namespace)).is_none();
    if !is_missing || owner.key.kind != Kind::Gateway || state.level() < level::SHARED_SITES {
        return None;
    }
    let previous = SecretReference {
        name: name.clone(),
        namespace: None,
        ..reference.clone()
    };
    look_up(state, &owner.key, &previous).ok()
}

/// Maximum certificate names per listener that are checked for overlap.
const NAMES_COMPARED: usize = 64;

/// The DNS names in a listener's certificates; empty unless it terminates TLS.
pub fn names(state: &dyn StateView, owner: &Owner<'_>, listener: &Listener) -> Vec<HostKey> {
    if !terminates(listener) {
        return Vec::new();
    }
    let secrets = certificates(state, owner, listener).valid;
    let names = secrets.into_iter().flat_map(names_of);
    let names = names.map(|name| HostKey::of(Some(&name)));
    names.take(NAMES_COMPARED).collect()
}

/// The DNS names of a certificate that is valid.
fn names_of(secret: &Secret) -> Vec<String> {
    let facts = certificate::certificate_info(secret);
    facts.map(|facts| facts.dns_names).unwrap_or_default()
}

/// Resolves a certificate reference of `owner` to a valid Secret.
pub(crate) fn look_up<'a>(
    state: &'a dyn StateView,
    owner: &ObjectKey,
    reference: &SecretReference,
) -> Result<&'a Secret, InvalidCertificate> {
    let name = secret_name(reference, &owner.namespace);
    let error = |reason, problem: &str| InvalidCertificate {
        reason,
        message: format!("{} {name}: {problem}", reference.kind),
    };
    // Check the grant first, so that the result does not reveal whether the object exists in another namespace.
    if !permits(state, owner, (&reference.group, &reference.kind), &name) {
        return Err(error(CertificateReason::RefNotPermitted, &not_permitted(owner, &name)));
    }
    let invalid = |problem: &str| error(CertificateReason::InvalidCertificateRef, problem);
    if Kind::by_name(&reference.group, &reference.kind) != Some(Kind::Secret) {
        let problem = format!(
            "kind {:?} of group {:?} holds no certificate; use a Secret",
            reference.kind, reference.group
        );
        return Err(invalid(&problem));
    }
    if state.crosses_sources(owner, &name.key(Kind::Secret)) {
        return Err(invalid(guideway_resources::mirror::OTHER_SOURCE));
    }
    let secret = secret(state, &name).ok_or_else(|| invalid("there is no such Secret"))?;
    match certificate::certificate_info(secret) {
        Ok(_) => Ok(secret),
        Err(problem) => Err(invalid(&problem)),
    }
}

/// The DER CA certificates in a ConfigMap or Secret. For a Secret that is not decrypted, validity comes from its
/// metadata and the list is empty, so verification fails closed.
///
/// # Errors
/// A message if the bundle is invalid.
pub(crate) fn authorities(
    state: &dyn StateView,
    object: &Object,
    sealer: Option<&dyn Sealer>,
) -> Result<Vec<Vec<u8>>, String> {
    let read = match object {
        Object::ConfigMap(map) => certificate::authorities_of_config_map(map, state.level()),
        Object::Secret(secret) => {
            if let Some(sealed) = &secret.sealed {
                sealed.facts.authorities.clone()?;
            }
            match sealer.map(|sealer| sealing::open(secret, sealer)) {
                Some(Ok(opened)) => certificate::authorities_of_secret(&opened),
                None | Some(Err(_)) if secret.sealed.is_some() => Ok(Vec::new()),
                None | Some(Err(_)) => certificate::authorities_of_secret(secret),
            }
        }
        _ => return Err("it holds no authorities".to_owned()),
    };
    read.map_err(|error| error.to_string())
}

fn secret<'a>(state: &'a dyn StateView, name: &Name) -> Option<&'a Secret> {
    match state.in_force(&name.key(Kind::Secret), Content::Certificate)? {
        Object::Secret(secret) => Some(secret),
        _ => None,
    }
}
