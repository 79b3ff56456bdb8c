//! The parts of an ExposedService: their kinds, their names, and how they name their service.

use crate::kind::Kind;
use crate::meta::{ObjectMeta, OwnerReference};
use crate::name::Name;
use crate::object::{Object, ObjectKey};

/// The label of a part; its value is the service's name.
pub const LABEL: &str = "guideway.dev/expose";

/// The annotation of a Backend or Service with the DNS names that must not lead to a loopback address, separated by commas. An
/// ExposedService has that of its Backend, so that an export keeps it.
pub const NO_LOOPBACK: &str = "guideway.dev/no-loopback";

/// The annotation of a Gateway with the name of the Secret that its listeners serve for as long as their own does not exist. A service
/// that changes to ACME keeps its certificate by it until the order succeeds.
pub const PREVIOUS_CERTIFICATE: &str = "guideway.dev/previous-certificate";

/// The kinds of the parts, in the order of their deletion.
pub const KINDS: [Kind; 9] = [
    Kind::BackendTrafficPolicy,
    Kind::BackendTlsPolicy,
    Kind::TcpRoute,
    Kind::UdpRoute,
    Kind::TlsRoute,
    Kind::Gateway,
    Kind::ClientTrafficPolicy,
    Kind::Backend,
    Kind::AcmeCertificate,
];

/// Whether a part of the service can have this kind and name: the service's own, or for a route and its policy also that with a port,
/// and the [`qualified_name`] of either.
pub fn can_be_named(service: &str, kind: Kind, name: &str) -> bool {
    if name == service {
        return KINDS.contains(&kind);
    }
    let usual_name = match name.rsplit_once('.') {
        Some((usual_name, qualifier)) if qualifier == service => usual_name,
        _ => name,
    };
    let Some(suffix) = usual_name.strip_prefix(service) else {
        return false;
    };
    let has_port = suffix.strip_prefix('-').is_some_and(|port| port.parse::<u16>().is_ok());
    (suffix.is_empty() || has_port) && matches!(kind, Kind::TcpRoute | Kind::UdpRoute | Kind::BackendTrafficPolicy)
}

/// The name of a service's part whose usual name a part of another service has.
pub fn qualified_name(service: &str, usual_name: &str) -> String {
    format!("{usual_name}.{service}")
}

/// The service that an object's label names, whether that is stored or not.
pub fn labelled_service(object: &Object) -> Option<ObjectKey> {
    let meta = object.meta();
    let service = meta.labels.get(LABEL)?;
    if !can_be_named(service, object.kind(), &meta.name) {
        return None;
    }
    Some(Name::new(&meta.namespace, service).key(Kind::ExposedService))
}

/// The stored service that an object is a part of.
pub fn owner(object: &Object) -> Option<ObjectKey> {
    let service = labelled_service(object)?;
    let mut references = object.meta().owner_references.iter();
    references
        .any(|reference| is_to_service(reference) && reference.name == service.name)
        .then_some(service)
}

/// Makes a stored service the owner of an object, or with `None` removes its owner.
pub fn set_owner(part: &mut Object, service: Option<&ObjectMeta>) {
    let references = &mut part.meta_mut().owner_references;
    references.retain(|reference| !is_to_service(reference));
    let info = Kind::ExposedService.info();
    references.extend(service.map(|service| OwnerReference {
        api_version: info.api_version(),
        kind: info.name.to_owned(),
        name: service.name.clone(),
        uid: service.uid.clone(),
        controller: Some(true),
        block_owner_deletion: None,
    }));
}

fn is_to_service(reference: &OwnerReference) -> bool {
    reference.kind == Kind::ExposedService.info().name
}
