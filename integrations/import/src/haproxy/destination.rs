//! Where a class of clients goes: a backend, one server of it, or backends that replace each other by `nbsrv`.

use std::collections::BTreeMap;

use guideway_resources::resource::StandbyMode;

use crate::haproxy::backend::Backend;
use crate::haproxy::redirect::REDIRECT;
use crate::haproxy::units::Time;
use crate::haproxy::{Context, single_writer};
use crate::report::Problem;
use crate::service;

/// A backend, and the server that `use-server` selects.
pub(crate) type Choice<'a> = (&'a str, Option<&'a str>);

/// The first choice that has a server up gets the clients. There is at least one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Destination<'a>(pub(crate) Vec<Choice<'a>>);

impl Destination<'_> {
    pub(crate) fn is_redirect(&self) -> bool {
        self.0.iter().any(|(backend, _)| *backend == REDIRECT)
    }

    pub(crate) fn key(&self) -> String {
        let names = self
            .0
            .iter()
            .flat_map(|(backend, server)| std::iter::once(*backend).chain(*server));
        names.collect::<Vec<_>>().join("/")
    }

    /// One Backend, in which the servers of later choices are standby endpoints.
    pub(crate) fn backend(
        &self,
        context: &Context<'_>,
        backends: &BTreeMap<&str, Backend<'_>>,
        client_timeout: Option<Time>,
    ) -> Result<service::Backend, Problem> {
        let tiers = self
            .0
            .iter()
            .filter_map(|(name, server)| Some(backends.get(name)?.select(context, *server, client_timeout)));
        let tiers: Vec<service::Backend> = tiers.collect();
        let mut merged = tiers.first().cloned().unwrap_or_default();
        for tier in tiers.iter().skip(1) {
            let is_unchecked = tier.spec.health_check.is_none() && merged.spec.health_check.is_some();
            let chooses_alike = tier.policy.load_balancer == merged.policy.load_balancer
                && tier.policy.affinity == merged.policy.affinity;
            let is_alike = (is_unchecked || tier.spec.health_check == merged.spec.health_check)
                && merged.is_alike(tier)
                && merged.voters.is_empty()
                && tier.voters.is_empty()
                && (tier.endpoints.len() == 1 || chooses_alike);
            if !is_alike {
                let what = format!(
                    "failing over from {} to a backend with other checks or settings",
                    merged.name
                );
                return Err(Problem::unsupported(tier.line, &what));
            }
            if tier.policy.timeout != merged.policy.timeout {
                context.warn(
                    tier.line,
                    format!("as a standby, this backend gets the timeouts of {}", merged.name),
                );
            }
            for mut endpoint in tier.endpoints.iter().cloned() {
                endpoint.is_backup = true;
                if is_unchecked {
                    endpoint.check.disabled = true;
                }
                merged.endpoints.push(endpoint);
            }
        }
        if tiers.len() > 1 {
            let has_backups = tiers
                .iter()
                .flat_map(|tier| &tier.endpoints)
                .any(|endpoint| endpoint.is_backup);
            let is_ordered = tiers[1..].iter().all(|tier| tier.endpoints.len() == 1);
            if has_backups || (tiers.len() > 2 && !is_ordered) {
                return Err(Problem::unsupported(
                    merged.line,
                    "more than one tier of standby servers",
                ));
            }
            merged.spec.standby.mode = if is_ordered {
                StandbyMode::First
            } else {
                StandbyMode::All
            };
        }
        single_writer::apply(context, &mut merged);
        Ok(merged)
    }
}
