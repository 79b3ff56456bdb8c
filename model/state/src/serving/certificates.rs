//! Certificates that a node serves, but that a verifying client rejects.

use guideway_plan::Explanation;
use guideway_resources::certificate::certificate_info;
use guideway_resources::kind::Kind;
use guideway_resources::meta::Timestamp;
use guideway_resources::name::Name;
use guideway_resources::object::ObjectKey;
use guideway_status::certificates::certificates;
use guideway_status::host::HostKey;
use guideway_status::listener::terminates;
use guideway_status::owner::Owner;

use super::Problem;
use crate::state::State;

/// The first hostname of a route whose certificates are all for other names, or have all expired.
pub(super) fn problem(state: &State, route: &ObjectKey, now: Timestamp) -> Option<Problem> {
    state.index().attachments_of(route).iter().find_map(|(point, host)| {
        let (owner, name) = (Owner::of(state, &point.owner)?, &point.listener);
        let listener = owner
            .listeners
            .iter()
            .find(|listener| listener.name == *name && terminates(listener))?;
        let secrets = Some(certificates(state, &owner, listener).valid).filter(|valid| !valid.is_empty())?;
        let overlaps = |name: &String| {
            let name = HostKey::of(Some(name));
            name.covers(host) || host.covers(&name)
        };
        let all = secrets.into_iter().filter_map(|secret| certificate_info(secret).ok());
        // Some clients fall back to the common name of a certificate without DNS names.
        let matching =
            Vec::from_iter(all.filter(|facts| facts.dns_names.is_empty() || facts.dns_names.iter().any(overlaps)));
        if matching.is_empty() {
            let message = Explanation::new(
                format!("no certificate of listener {name:?} is for {host}"),
                "correct the Secret or the hostname",
            );
            return Some(Problem::degraded("CertificateMismatch", message));
        }
        let has_expired = matching
            .iter()
            .all(|facts| facts.not_after.is_some_and(|end| end < now));
        has_expired.then(|| {
            Problem::degraded(
                "CertificateExpired",
                Explanation::new(format!("the certificate of listener {name:?} has expired"), "renew it"),
            )
        })
    })
}

/// When the last of a route's certificates expired, or was written.
pub(super) fn start(state: &State, route: &ObjectKey, reason: &str) -> Option<Timestamp> {
    let mut times = Vec::new();
    for (point, _) in state.index().attachments_of(route).iter() {
        let owner = Owner::of(state, &point.owner)?;
        let listeners = owner
            .listeners
            .iter()
            .filter(|listener| listener.name == point.listener);
        for secret in listeners.flat_map(|listener| certificates(state, &owner, listener).valid) {
            times.extend(match reason {
                "CertificateExpired" => certificate_info(secret).ok().and_then(|facts| facts.not_after),
                _ => super::overview::last_written(state, &Name::of(&secret.metadata).key(Kind::Secret)),
            });
        }
    }
    times.into_iter().max()
}
