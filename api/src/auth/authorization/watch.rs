//! Re-authorizes a running watch.

use guideway_state::State;
use tokio::time::{Duration, Instant};

use super::{check_in, requested_name};
use crate::audit::{AuditLog, Event, Record};
use crate::auth::authentication;
use crate::catalog::Verb;
use crate::context::Server;
use crate::http::clock::now;
use crate::http::metrics;
use crate::http::query::Parameters;
use crate::http::status::Status;
use crate::request::target::Target;

/// Longer than any watch. It caps token expiry, which could overflow an `Instant`.
const YEAR_SECONDS: u64 = 365 * 24 * 3600;

/// A watch's authorization. It is rechecked when a role, binding or token changes, and when the credential expires.
pub(crate) struct WatchAuthorization {
    target: Target,
    verb: Verb,
    name: String,
    /// The [`State::access_revision`] at the last check.
    checked_revision: Option<u64>,
    expires: Option<Instant>,
    audit: AuditLog,
}

impl WatchAuthorization {
    /// Tracks a request that is already authorized.
    pub(crate) fn new(server: &Server, target: &Target, verb: Verb, parameters: &Parameters) -> WatchAuthorization {
        let state = server.cluster.watch().borrow().state.clone();
        let expires = target.caller.credential.as_ref().and_then(|by| by.expires(&state));
        let expires = expires.map(|expires| {
            let left = expires.unix_seconds.saturating_sub(now().unix_seconds);
            // Timestamps have whole seconds, so add one to be past the expiry.
            Instant::now() + Duration::from_secs(u64::try_from(left).unwrap_or(0).saturating_add(1).min(YEAR_SECONDS))
        });
        WatchAuthorization {
            name: requested_name(target, verb, parameters).to_owned(),
            target: target.clone(),
            verb,
            checked_revision: None,
            expires,
            audit: server.audit.clone(),
        }
    }

    /// When to recheck for credential expiry; `None` if no such check is pending.
    pub(crate) fn expires(&self) -> Option<Instant> {
        self.expires
    }

    /// Re-authorizes if access rules changed or the credential expired. A denial is audited and returned.
    pub(crate) async fn reauthorize(&mut self, state: &State) -> Result<(), Status> {
        let expired = self.expires.is_some_and(|expires| expires <= Instant::now());
        if self.checked_revision == Some(state.access_revision()) && !expired {
            return Ok(());
        }
        let caller = &self.target.caller;
        let denial = match authentication::revalidate(state, caller) {
            Err(refused) => Some((refused.status, Some(refused.cause))),
            Ok(()) => check_in(state, &self.target, self.verb.as_str(), &self.name)
                .err()
                .map(|status| (status, None)),
        };
        let Some((status, cause)) = denial else {
            self.checked_revision = Some(state.access_revision());
            if expired {
                self.expires = None;
            }
            return Ok(());
        };
        metrics::watch_revoked();
        let record = Record::of(Event::Refused, caller).on_target(self.verb, &self.target);
        let record = record.with_error(&status);
        self.audit.log(cause.into_iter().fold(record, Record::with_cause)).await;
        Err(status)
    }
}
