//! Decides where the clients of one port land, by evaluating the rules for each class of SNI and source address.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use crate::backend::Backend;
use crate::bind::Bind;
use crate::condition::{Client, Condition, Matcher};
use crate::context::Problem;
use crate::rules::{Rules, admits};
use crate::sources::Acl;

/// The inputs of the routing decision.
pub(crate) struct Router<'a> {
    pub(crate) rules: Rules,
    /// `use_backend` rules, and last the default backend, each with its line.
    pub(crate) switches: Vec<(usize, &'a str, Condition)>,
    pub(crate) backends: BTreeMap<&'a str, Backend<'a>>,
}

/// The backend of a class of SNI, and the sources that reach it.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Target<'a> {
    pub(crate) backend: &'a str,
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
        matchers.extend(self.switches.iter().flat_map(|switch| switch.2.matchers()));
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
        let networks = self.networks();
        let mut all = BTreeMap::new();
        for name in self.names() {
            let target = self.target(bind, port, &networks, Some(&name))?;
            all.insert(name, target);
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
        let without_tls = match bind.tls {
            Some(_) => None,
            None => self.target(bind, port, &networks, None)?,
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

    fn target(
        &self,
        bind: &Bind,
        port: u16,
        networks: &BTreeSet<IpNet>,
        hello: Option<&str>,
    ) -> Result<Option<Target<'a>>, Problem> {
        let is_terminated = bind.tls.is_some();
        let has_header = bind.accepts_proxy || self.rules.expect_proxy.is_some();
        // The index of a switch that selects each backend.
        let mut reached: BTreeMap<&'a str, usize> = BTreeMap::new();
        let acl = Acl::evaluate(networks, bind.has_ipv6 || has_header, |source| {
            let client = Client {
                source,
                port,
                is_terminated,
                hello,
            };
            let Some((index, backend)) = self.destination(&client, has_header) else {
                return false;
            };
            reached.entry(backend).or_insert(index);
            true
        });
        if reached.len() > 1 {
            let line = reached
                .values()
                .min()
                .map_or(bind.line, |index| self.switches[*index].0);
            return Err(Problem::access(line, "selecting a backend by source address"));
        }
        Ok(reached.into_keys().next().map(|backend| Target { backend, acl }))
    }

    /// The index of the switch and its backend. With a PROXY header, the connection rules select the trusted peers instead.
    fn destination(&self, client: &Client<'_>, has_header: bool) -> Option<(usize, &'a str)> {
        let connecting = Client { hello: None, ..*client };
        let handshaken = if client.is_terminated { *client } else { connecting };
        let is_admitted = (has_header || admits(&self.rules.connection, &connecting))
            && admits(&self.rules.session, &handshaken)
            && admits(&self.rules.content, client);
        if !is_admitted {
            return None;
        }
        let index = self.switches.iter().position(|switch| switch.2.holds(client))?;
        let name = self.switches[index].1;
        let backend = self.backends.get(name)?;
        (!backend.servers.is_empty() && admits(&backend.rules.content, client)).then_some((index, name))
    }
}

/// The classes that would take a name's clients if it had no route, the narrowest first.
fn wider_names(name: &str) -> Vec<String> {
    if name.is_empty() {
        return Vec::new();
    }
    let name = name.trim_start_matches("*.");
    let wildcards = name.match_indices('.').map(|(dot, _)| format!("*{}", &name[dot..]));
    wildcards.chain([String::new()]).collect()
}
