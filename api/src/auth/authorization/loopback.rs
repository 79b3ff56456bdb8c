//! Only an administrator, or an ExposurePolicy, lets endpoints be on the nodes' loopback addresses.

use std::collections::BTreeSet;

use guideway_resources::parts::NO_LOOPBACK;
use guideway_resources::{Kind, Object};
use guideway_state::command::Part;
use guideway_state::rbac::{Attributes, ResourceAttributes, authorize};
use guideway_state::{Command, State};
use guideway_status::loopback::{name_of, restricted_names};

use crate::http::status::Status;
use crate::request::target::Target;

/// Refuses a write that adds a loopback address, and marks the DNS names that it adds, unless its caller is an administrator.
pub(crate) fn restrict_endpoints(state: &State, target: &Target, command: &mut Command) -> Result<(), Status> {
    let (Command::Create { object, .. }
    | Command::Replace {
        object,
        part: Part::Main,
        ..
    }) = command
    else {
        return Ok(());
    };
    let (refusal, names) = (state.added_loopback(object), names_and_ports(object));
    if (refusal.is_none() && names.is_empty()) || may_allow(state, target, &object.meta().namespace) {
        return Ok(());
    }
    if let Some(rule) = refusal {
        let (resource, name) = (&target.resource, &object.meta().name);
        let status = Status::forbidden(format!("{} {name:?} is forbidden: {rule}", resource.qualified()));
        return Err(status.about(resource.group, resource.plural, name));
    }
    let stored = state.get(&object.key());
    let before = stored.map(names_and_ports).unwrap_or_default();
    let marked = stored.map(|stored| restricted_names(stored.meta())).unwrap_or_default();
    let restricted = names
        .iter()
        .filter(|entry| !before.contains(entry) || marked.contains(&*entry.0));
    let restricted = Vec::from_iter(BTreeSet::from_iter(restricted.map(|(name, _)| name.as_str())));
    if !restricted.is_empty() {
        (object.meta_mut().annotations).insert(NO_LOOPBACK.to_owned(), restricted.join(","));
    }
    Ok(())
}

/// Whether the caller could write an ExposurePolicy that allows any endpoint.
fn may_allow(state: &State, target: &Target, namespace: &str) -> bool {
    let info = Kind::ExposurePolicy.info();
    let on = ResourceAttributes {
        group: info.group,
        resource: info.plural,
        namespace,
        ..ResourceAttributes::default()
    };
    authorize(state, &target.caller.user, &Attributes::resource("create", on)).allowed
}

fn names_and_ports(object: &Object) -> BTreeSet<(String, u16)> {
    match object {
        Object::Backend(backend) => {
            let endpoints = backend.spec.endpoints.iter();
            endpoints
                .filter_map(|endpoint| Some((name_of(endpoint)?, endpoint.port)))
                .collect()
        }
        Object::Service(service) => {
            let ports = service.spec.ports.iter().map(|port| port.external_port());
            // A route may name a port that an ExternalName Service does not list.
            (ports
                .chain([0])
                .filter_map(|port| Some((service.external_hostname()?, port))))
            .collect()
        }
        _ => BTreeSet::new(),
    }
}
