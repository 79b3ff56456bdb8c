//! Rules that elect one server by the health of another backend, as set-ups for Redis Sentinel do:
//!
//! ```text
//! use-server R0 if { srv_is_up(R0) } { nbsrv(votes_for_R0) ge 2 }
//! use_backend R0 if { srv_is_up(R0/redis) } { nbsrv(votes_for_R0) ge 2 }
//! ```

use guideway_resources::resource::HealthCheckProxyProtocol;

use crate::haproxy::backend::Backend;
use crate::haproxy::condition::{Condition, Matcher};
use crate::haproxy::routing::Router;
use crate::haproxy::server::{self, Server};
use crate::haproxy::switch::Switch;
use crate::haproxy::{Context, check, untranslated};
use crate::report::Problem;
use crate::service;

/// A rule that holds while enough servers of the backend `voters` are up.
pub(crate) struct Quorum {
    line: usize,
    voters: String,
    min_up: u32,
    /// Whether it also asks if the elected server is up.
    tests_server: bool,
}

impl Quorum {
    /// `None` unless the condition is one test of `nbsrv`, and otherwise only asks whether this server of this backend is up.
    pub(crate) fn of(line: usize, condition: &Condition, backend: &Backend<'_>, server: &str) -> Option<Quorum> {
        let ([terms], false) = (&condition.alternatives[..], condition.is_negated) else {
            return None;
        };
        let own = backend.translated.name.as_str();
        let (mut found, mut tests_server) = (None, false);
        for term in terms {
            match (term.is_negated, &term.matchers[..]) {
                (false, [Matcher::ServerUp(name)]) if name == server || name.split_once('/') == Some((own, server)) => {
                    tests_server = true;
                }
                (
                    false,
                    [
                        Matcher::Available {
                            backend: name,
                            at_least,
                            is_up: true,
                        },
                    ],
                ) => {
                    if name != own && found.is_none() {
                        found = Some((name.clone(), *at_least));
                    } else if name == own && *at_least == 1 && backend.servers.len() == 1 {
                        tests_server = true;
                    } else {
                        return None;
                    }
                }
                _ => return None,
            }
        }
        found.map(|(voters, min_up)| Quorum {
            line,
            voters,
            min_up,
            tests_server,
        })
    }

    /// Gives the quorum to an endpoint. The first elected endpoint wins, so the rules must come in the endpoints' order.
    pub(crate) fn apply(
        &self,
        context: &Context<'_>,
        backend: &mut service::Backend,
        index: usize,
    ) -> Result<(), Problem> {
        let mut later = backend.endpoints.iter().skip(index);
        if later.any(|endpoint| endpoint.quorum.is_some())
            || backend.endpoints.iter().any(|endpoint| endpoint.is_backup)
        {
            let message = "a quorum needs one rule per server, in the order of the servers, and no `backup` server";
            return Err(Problem::new(self.line, message));
        }
        if backend.policy.affinity.is_some() {
            return Err(Problem::unsupported(self.line, "a quorum that overrides stickiness"));
        }
        let mut voters = self.voters(context)?;
        // The route's policy applies to the voters too.
        if backend.policy.proxy_protocol.is_some()
            && let Some(active) = voters
                .spec
                .health_check
                .as_mut()
                .and_then(|check| check.active.as_mut())
        {
            active.proxy_protocol.get_or_insert(HealthCheckProxyProtocol::None);
        }
        let known = backend.voters.iter().position(|known| known.line == voters.line);
        backend.endpoints[index].quorum = Some((known.unwrap_or(backend.voters.len()), self.min_up));
        backend.voters.extend(known.is_none().then_some(voters));
        Ok(())
    }

    fn voters(&self, context: &Context<'_>) -> Result<service::Backend, Problem> {
        let (config, name) = (context.config, &self.voters);
        let found = config.named("backend listen", name);
        let [proxy] = &found[..] else {
            return Err(Problem::new(
                self.line,
                format!("{} backends are named {name:?}; expected one", found.len()),
            ));
        };
        untranslated::check(context, proxy)?;
        let servers = server::servers(context, proxy)?;
        let mut voters = service::Backend {
            line: proxy.section.line,
            name: name.clone(),
            endpoints: servers.iter().map(|server| server.endpoint.clone()).collect(),
            ..service::Backend::default()
        };
        let votes = |server: &Server<'_>| {
            server.is_checked()
                && server.endpoint.weight > 0
                && !server.endpoint.is_backup
                && !server.options.is_on("agent-check")
        };
        let is_distinct = voters.endpoints_for(0, &[]).len() == servers.len();
        if servers.is_empty()
            || !servers.iter().all(votes)
            || !is_distinct
            || voters.depends_on_dialed_port()
            || proxy.is_disabled()
        {
            let message = format!(
                "each server of {name} needs `check` and an address and port of its own, and no `backup`, `agent-check` or weight of 0"
            );
            return Err(Problem::new(proxy.section.line, message));
        }
        check::apply(context, proxy, &servers, &mut voters)?;
        Ok(voters)
    }
}

/// Turns `use_backend` rules that elect backends of one server each into quorums of the default backend's servers. Without a
/// default backend, the servers get weight 0, and so clients only while they are elected.
pub(crate) fn fold_switches(context: &Context<'_>, router: &mut Router<'_>) -> Result<(), Problem> {
    let election = |switch: &Switch<'_>| {
        let backend = router.backends.get(switch.backend?).filter(|_| switch.sni.is_none())?;
        let [server] = &backend.servers[..] else { return None };
        let quorum = Quorum::of(switch.line, &switch.condition, backend, server.name)?;
        let is_plain =
            backend.selectors.is_empty() && backend.rules.content.is_empty() && backend.translated.voters.is_empty();
        (is_plain && quorum.tests_server && !server.options.is_disabled()).then(|| (quorum, backend.translated.clone()))
    };
    let elections: Vec<(Quorum, service::Backend)> = router.switches.iter().map_while(election).collect();
    let (default, has_default) = match &router.switches[elections.len()..] {
        _ if elections.is_empty() => return Ok(()),
        [] => (&router.switches[0], false),
        [default] if default.matchers().next().is_none() => (default, true),
        _ => return Ok(()),
    };
    let (line, name) = (default.line, default.backend.unwrap_or_default());
    let Some(base) = router.backends.get_mut(name) else {
        return Ok(());
    };
    if !base.selectors.is_empty() || !base.rules.content.is_empty() {
        return Err(Problem::unsupported(
            line,
            "a default backend with rules of its own beside a quorum",
        ));
    }
    let merged = &mut base.translated;
    if !has_default {
        merged.endpoints.clear();
    }
    for (quorum, elected) in elections {
        if !merged.is_alike(&elected) || merged.spec.health_check != elected.spec.health_check {
            let what = format!(
                "electing a backend whose checks or settings differ from those of {}",
                merged.name
            );
            return Err(Problem::unsupported(quorum.line, &what));
        }
        for mut endpoint in elected.endpoints {
            let is_same = |other: &service::Endpoint| {
                (&other.host, other.port, &other.check) == (&endpoint.host, endpoint.port, &endpoint.check)
            };
            let index = merged
                .endpoints
                .iter()
                .position(is_same)
                .unwrap_or(merged.endpoints.len());
            if index == merged.endpoints.len() {
                endpoint.weight = 0;
                merged.endpoints.push(endpoint);
            }
            quorum.apply(context, merged, index)?;
        }
    }
    router.backends.retain(|other, _| *other == name);
    router.switches = vec![Switch::always(line, name)];
    Ok(())
}
