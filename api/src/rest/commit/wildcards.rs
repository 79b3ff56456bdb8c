//! Asks for the permission to take a name from under another namespace's wildcard. Neither `--force` nor a rollback skips it.

use guideway_resources::{Kind, parts};
use guideway_state::{State, serving};

use super::plan::Step;
use crate::auth::authorization;
use crate::catalog::Verb;
use crate::http::status::Status;

/// Refuses a service's new name unless the caller may change the owner of the wildcard, or an ExposurePolicy lists it.
pub(super) fn check(before: &State, after: &State, steps: &[Step]) -> Result<(), Status> {
    for step in steps.iter().filter(|step| step.is_proposed) {
        let key = step.key();
        let gateway = after.get(&key).filter(|_| key.kind == Kind::Gateway);
        let Some(service) = gateway.and_then(parts::owner) else {
            continue;
        };
        for taken in serving::taken_names(before, after, &key) {
            let target = step.target.of(&taken.from);
            if authorization::check_in(before, &target, Verb::Patch.as_str(), &taken.from.name).is_err() {
                return Err(Status::forbidden(format!(
                    "{service}: spec.hostnames: {} is served by a wildcard of another namespace, which you may not change; ask an \
                     administrator to list the name in an ExposurePolicy of namespace {:?}",
                    taken.name, service.namespace
                )));
            }
        }
    }
    Ok(())
}
