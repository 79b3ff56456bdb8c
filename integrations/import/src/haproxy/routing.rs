//! Decides where the clients of one port land, by evaluating the rules for each class of SNI and source address.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use crate::acl::Acl;
use crate::haproxy::backend::Backend;
use crate::haproxy::bind::Bind;
use crate::haproxy::condition::{Client, Matcher, NameSource};
use crate::haproxy::destination::{Choice, Destination};
use crate::haproxy::redirect::REDIRECT;
use crate::haproxy::rules::{Rules, admits};
use crate::haproxy::switch::Switch;
use crate::report::Problem;
use crate::service::wider_names;

/// The most backends whose `nbsrv` a frontend may test, since every combination is evaluated.
const MAX_TESTED_BACKENDS: usize = 8;

/// The inputs of the routing decision.
pub(crate) struct Router<'a> {
    /// The first line of the frontend.
    pub(crate) line: usize,
    pub(crate) rules: Rules,
    pub(crate) switches: Vec<Switch<'a>>,
    pub(crate) backends: BTreeMap<&'a str, Backend<'a>>,
}

/// The backend of a class of SNI, and the sources that reach it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Target<'a> {
    pub(crate) destination: Destination<'a>,
    pub(crate) acl: Acl,
}

/// The targets of one port.
pub(crate) struct Table<'a> {
    /// By hostname or wildcard. The empty name stands for all others.
    pub(crate) by_name: BTreeMap<String, Target<'a>>,
    /// For clients that send no ClientHello.
    pub(crate) without_tls: Option<Target<'a>>,
}

impl<'a> Router<'a> {
    pub(crate) fn matchers(&self) -> Vec<&Matcher> {
        let mut matchers: Vec<&Matcher> = self.rules.matchers().collect();
        matchers.extend(self.switches.iter().flat_map(Switch::matchers));
        let selectors = self.backends.values().flat_map(|backend| &backend.selectors);
        matchers.extend(selectors.flat_map(|(_, condition)| condition.matchers()));
        matchers.extend(self.backends.values().flat_map(|backend| backend.rules.matchers()));
        matchers
    }

    /// Every network that a rule names.
    pub(crate) fn networks(&self) -> BTreeSet<IpNet> {
        let mut all = BTreeSet::new();
        for matcher in self.matchers() {
            if let Matcher::Source(networks) = matcher {
                all.extend(networks.iter().copied());
            }
        }
        all
    }

    pub(crate) fn table(&self, bind: &Bind, port: u16) -> Result<Table<'a>, Problem> {
        let reads_host = |matcher| {
            matches!(
                matcher,
                &Matcher::Sni {
                    source: NameSource::Host,
                    ..
                }
            )
        };
        if bind.name_source != NameSource::Host && self.matchers().into_iter().any(reads_host) {
            let message = "a rule on `Host` is translated only for a port without TLS in mode http; use the server name, `ssl_fc_sni`";
            return Err(Problem::new(bind.line, message));
        }
        let networks = self.networks();
        let tested = self.tested(bind.line)?;
        let mut all = BTreeMap::new();
        for name in self.names() {
            let target = self.target(bind, port, &networks, &tested, Some(&name))?;
            all.insert(name, target);
        }
        for suffix in self.undotted_suffixes() {
            // No hostname has this character, so it stands for every longer first label.
            let name = format!("?{suffix}");
            let routed = wider_names(&name).iter().find_map(|wider| all.get(wider));
            if routed != Some(&self.target(bind, port, &networks, &tested, Some(&name))?) {
                let message = format!(
                    "the suffix {suffix} also matches other{suffix}, as no wildcard does; match the name {suffix} and the \
                     suffix .{suffix}"
                );
                return Err(Problem::new(bind.line, message));
            }
        }
        let mut by_name = BTreeMap::new();
        for (name, target) in &all {
            let fallback = wider_names(name).iter().find_map(|wider| all.get(wider));
            match (target, fallback.and_then(Option::as_ref)) {
                (Some(target), fallback) if fallback != Some(target) => {
                    by_name.insert(name.clone(), target.clone());
                }
                (None, Some(_)) => {
                    return Err(Problem::access(
                        bind.line,
                        &format!("refusing {name} while serving the names around it"),
                    ));
                }
                _ => {}
            }
        }
        let without_tls = match bind.name_source {
            NameSource::Handshake | NameSource::Host => None,
            NameSource::ClientHello => self.target(bind, port, &networks, &tested, None)?,
        };
        Ok(Table { by_name, without_tls })
    }

    /// The classes of SNI.
    fn names(&self) -> BTreeSet<String> {
        let mut all = BTreeSet::from([String::new()]);
        for matcher in self.matchers() {
            let Matcher::Sni { is_suffix, names, .. } = matcher else {
                continue;
            };
            all.extend(names.iter().filter(|name| !name.starts_with('.')).cloned());
            if *is_suffix {
                all.extend(names.iter().map(|name| format!("*.{}", name.trim_start_matches('.'))));
            }
        }
        all
    }

    /// The SNI suffixes that also match within a label.
    fn undotted_suffixes(&self) -> BTreeSet<&String> {
        let suffixes = self.matchers().into_iter().filter_map(|matcher| match matcher {
            Matcher::Sni {
                is_suffix: true, names, ..
            } => Some(names),
            _ => None,
        });
        suffixes.flatten().filter(|suffix| !suffix.starts_with('.')).collect()
    }

    /// The backends whose `nbsrv` a rule tests.
    fn tested(&self, line: usize) -> Result<Vec<&str>, Problem> {
        let is_quorum = |matcher| {
            matches!(
                matcher,
                &Matcher::ServerUp(_) | &Matcher::Available { at_least: 2.., .. }
            )
        };
        if self.matchers().into_iter().any(is_quorum) {
            return Err(Problem::unsupported(
                line,
                "a use of `srv_is_up` or `nbsrv` other than failing over or electing one server",
            ));
        }
        let names = self.matchers().into_iter().filter_map(|matcher| match matcher {
            Matcher::Available { backend, .. } => Some(backend.as_str()),
            _ => None,
        });
        let names: BTreeSet<&str> = names.collect();
        if names.len() > MAX_TESTED_BACKENDS {
            return Err(Problem::unsupported(
                line,
                &format!("testing `nbsrv` of more than {MAX_TESTED_BACKENDS} backends"),
            ));
        }
        Ok(names.into_iter().collect())
    }

    fn target(
        &self,
        bind: &Bind,
        port: u16,
        networks: &BTreeSet<IpNet>,
        tested: &[&str],
        hello: Option<&str>,
    ) -> Result<Option<Target<'a>>, Problem> {
        let has_header = bind.accepts_proxy || self.rules.expect_proxy.is_some();
        // The line of a switch that selects each destination.
        let mut reached: BTreeMap<Destination<'a>, usize> = BTreeMap::new();
        let mut is_failover = true;
        let acl = Acl::evaluate(networks, bind.has_ipv6 || has_header, |source| {
            let client = Client {
                source,
                port,
                name_source: bind.name_source,
                hello,
                down: &[],
            };
            let Some(destination) = self.failover_order(&client, has_header, tested) else {
                is_failover = false;
                return false;
            };
            let Some((line, _)) = self.choice(&client, has_header) else {
                return false;
            };
            reached.entry(destination).or_insert(line);
            true
        });
        if !is_failover {
            return Err(Problem::unsupported(
                bind.line,
                "a use of `nbsrv` other than failing over from that backend",
            ));
        }
        if let Some(line) = reached.values().max().filter(|_| reached.len() > 1) {
            return Err(Problem::access(*line, "selecting a backend by source address"));
        }
        Ok(reached
            .into_keys()
            .next()
            .map(|destination| Target { destination, acl }))
    }

    /// The backends that a client gets as one after another goes down. `None` if some state of the backends contradicts that order.
    fn failover_order(&self, client: &Client<'_>, has_header: bool, tested: &[&str]) -> Option<Destination<'a>> {
        let usable = |down: &[&str]| {
            let (_, choice) = self.choice(&Client { down, ..*client }, has_header)?;
            (!down.contains(&choice.0)).then_some(choice)
        };
        let (mut order, mut down) = (Vec::new(), Vec::new());
        while let Some(choice) = usable(&down) {
            order.push(choice);
            down.push(choice.0);
        }
        let is_consistent = (0..1_usize << tested.len()).all(|set| {
            let down: Vec<&str> = (0..tested.len())
                .filter(|bit| (set >> bit) & 1 == 1)
                .map(|bit| tested[bit])
                .collect();
            usable(&down) == order.iter().copied().find(|choice| !down.contains(&choice.0))
        });
        is_consistent.then_some(Destination(order))
    }

    /// The line of the switch and its backend. With a PROXY header, the connection rules select the trusted peers instead.
    fn choice(&self, client: &Client<'_>, has_header: bool) -> Option<(usize, Choice<'a>)> {
        let connecting = Client { hello: None, ..*client };
        let handshaken = if client.name_source == NameSource::Handshake {
            *client
        } else {
            connecting
        };
        let is_admitted = (has_header || admits(&self.rules.connection, &connecting))
            && admits(&self.rules.session, &handshaken)
            && admits(&self.rules.content, client);
        if !is_admitted {
            return None;
        }
        let redirects = |rules: &Rules| rules.redirects.iter().any(|condition| condition.holds(client));
        if redirects(&self.rules) {
            return Some((self.line, (REDIRECT, None)));
        }
        let switch = self.switches.iter().find(|switch| switch.holds(client))?;
        let name = switch.backend?;
        let backend = self.backends.get(name)?;
        if redirects(&backend.rules) {
            return admits(&backend.rules.content, client).then_some((switch.line, (REDIRECT, None)));
        }
        let server = backend
            .selectors
            .iter()
            .find(|(_, condition)| condition.holds(client))
            .map(|(server, _)| *server);
        (!backend.servers.is_empty() && admits(&backend.rules.content, client)).then_some((switch.line, (name, server)))
    }
}
