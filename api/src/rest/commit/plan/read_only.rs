//! Refuses the writes to parts that a caller asks for. Only their service is written.

use guideway_resources::object::spec_equal;
use guideway_resources::validation::{Cause, CauseReason};
use guideway_resources::{Object, ObjectKey, parts};
use guideway_state::command::Part;
use guideway_state::history::Action;
use guideway_state::{Command, State};

use super::Step;
use crate::catalog::Resource;
use crate::http::status::Status;
use crate::rest::services::as_service;

/// Checks one requested write, and removes an owner that it claims. `is_requested` says whether the same change writes or deletes an
/// object.
pub(super) fn check(
    state: &State,
    step: &mut Step,
    is_rollback: bool,
    is_requested: impl Fn(&ObjectKey) -> bool,
) -> Result<(), Status> {
    let key = step.key();
    if !parts::KINDS.contains(&key.kind) || matches!(step.command, Command::Replace { part: Part::Status, .. }) {
        return Ok(());
    }
    let stored = state.get(&key);
    if let Some(part) = stored
        && let Some(service) = state.service_of(part)
    {
        let is_allowed = match step.written() {
            None => is_requested(&service.key()),
            // A rollback returns it to a plain object, or undoes a label of level 12.
            Some(written) if is_rollback => is_requested(&service.key()) || spec_equal(part, written),
            Some(written) => only_asks_for_renewal(part, written),
        };
        if is_allowed {
            return Ok(());
        }
        return Err(refusal(
            service,
            &Vec::from_iter([part].into_iter().chain(step.written())),
        ));
    }
    let Some(written) = step.written_mut() else {
        return Ok(());
    };
    let Some(labelled) = parts::labelled_service(written) else {
        return Ok(());
    };
    if let Some(service) = state.get(&labelled).filter(|_| !is_rollback) {
        return Err(refusal(service, &[written]));
    }
    parts::set_owner(written, None);
    Ok(())
}

/// `renewAt` is an operation on a certificate, and no setting of its service.
fn only_asks_for_renewal(part: &Object, written: &Object) -> bool {
    let (Object::AcmeCertificate(stored), Object::AcmeCertificate(changed)) = (part, written) else {
        return false;
    };
    let mut otherwise = changed.clone();
    std::sync::Arc::make_mut(&mut otherwise).spec.renew_at = stored.spec.renew_at;
    Action::between(Some(part), Some(&otherwise.into())).is_none()
}

/// `versions` has the part before and after the write, as far as it exists then.
fn refusal(service: &Object, versions: &[&Object]) -> Status {
    let spec = as_service(service).map(|service| &service.spec);
    let field = spec.map(|spec| guideway_expose::field_in_service(spec, versions));
    let service = service.key();
    let ObjectKey { namespace, name, .. } = &service;
    let cause = Cause {
        field: "metadata.name".to_owned(),
        reason: CauseReason::FieldValueForbidden,
        message: format!(
            "names a part of {service}, and parts are read-only; change {} of the service, as with `guideway edit exposedservice {name} \
             -n {namespace}`, or delete the service. With --cascade=orphan its parts stay, as plain objects",
            field.unwrap_or_default()
        ),
    };
    let part = versions[0];
    Status::invalid(&Resource::stored(part.kind()), &part.meta().name, vec![cause])
}
