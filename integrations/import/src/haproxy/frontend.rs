//! A `frontend` or `listen` section: its listeners, their policies and their routes.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use guideway_resources::resource::{ClientProxyProtocol, ClientTrafficPolicySpec, RefusalAction};

use crate::Format;
use crate::acl::Acl;
use crate::haproxy::backend::{Backend, keepalive};
use crate::haproxy::bind::{self, Bind};
use crate::haproxy::condition::{Client, Matcher, NameSource};
use crate::haproxy::config::Proxy;
use crate::haproxy::routing::{Router, Table};
use crate::haproxy::rules::{Rules, admits};
use crate::haproxy::units::{FOREVER_MS, HOUR_MS, Time};
use crate::haproxy::{Context, accept_limits, quorum, switch, untranslated};
use crate::report::Problem;
use crate::service::{self, Listener, PLAINTEXT_HOSTNAME, Protocol, Service};

/// Adds the first lines of the sections that the service uses to `imported`.
pub(crate) fn translate<'a>(
    context: &Context<'a>,
    proxy: &Proxy<'a>,
    imported: &mut BTreeSet<usize>,
) -> Result<Service, Problem> {
    let section = proxy.section;
    let (binds, mut router) = parse(context, proxy)?;
    let mut lines: Vec<usize> = router
        .backends
        .values()
        .map(|backend| backend.translated.line)
        .collect();
    quorum::fold_switches(context, &mut router)?;
    let voters = router.backends.values().flat_map(|backend| &backend.translated.voters);
    lines.extend(voters.map(|voters| voters.line));
    let client_timeout = Time::of(proxy, "timeout client")?;
    let (mut listeners, mut backends) = (Vec::new(), BTreeMap::new());
    for bind in &binds {
        for ports in service::port_ranges(bind.line, bind.ports.clone(), is_uniform(&router, bind))? {
            let port = *ports.start();
            let mut table = router.table(bind, port)?;
            let is_passthrough = bind.name_source == NameSource::ClientHello && needs_hello(&table);
            let plaintext = table.without_tls.as_ref();
            if let Some(target) = plaintext.filter(|target| table.by_name.get("") != Some(target)) {
                table.by_name.insert(PLAINTEXT_HOSTNAME.to_owned(), target.clone());
            }
            for target in table
                .by_name
                .values()
                .filter(|target| !target.destination.is_redirect())
            {
                if let Entry::Vacant(entry) = backends.entry(target.destination.key()) {
                    entry.insert(target.destination.backend(context, &router.backends, client_timeout)?);
                }
            }
            let mut template = Listener {
                address: bind.address,
                has_ipv6: bind.has_ipv6,
                port,
                policy: policy(context, proxy, &router, bind, port)?,
                ..Listener::default()
            };
            template.set_ports(&ports);
            if let Some(tls) = &bind.tls {
                template.protocol = Protocol::Terminate(tls.secrets.clone());
                template.objects.clone_from(&tls.objects);
            } else if is_passthrough {
                template.protocol = Protocol::Passthrough;
                passthrough(context, proxy, &backends, &table, &mut template.policy)?;
            }
            if table.by_name.is_empty() {
                context.warn(
                    bind.line,
                    format!("port {port} is not translated: no client reaches a server through it"),
                );
            }
            listeners.extend(listeners_of(context, bind, &template, &table)?);
        }
    }
    if listeners.is_empty() {
        return Err(Problem::new(section.line, "no client reaches a server through it"));
    }
    set_client_fin_timeout(context, proxy, &mut backends)?;
    imported.insert(section.line);
    imported.extend(lines);
    Ok(Service {
        format: Format::Haproxy,
        line: section.line,
        title: section.to_string(),
        name: section.name.clone(),
        listeners,
        backends,
    })
}

/// Reports every obstacle of the section and of its backends.
fn parse<'a>(context: &Context<'a>, proxy: &Proxy<'a>) -> Result<(Vec<Bind>, Router<'a>), Problem> {
    let checked = untranslated::check(context, proxy);
    let (binds, router) = (bind::binds(context, proxy), router(context, proxy));
    let problems = [checked.as_ref().err(), binds.as_ref().err(), router.as_ref().err()];
    context.first_of(problems.into_iter().flatten().cloned())?;
    Ok((binds?, router?))
}

fn set_client_fin_timeout(
    context: &Context<'_>,
    proxy: &Proxy<'_>,
    backends: &mut BTreeMap<String, service::Backend>,
) -> Result<(), Problem> {
    if let Some(time) = Time::of(proxy, "timeout client-fin")? {
        for backend in backends.values_mut() {
            backend.policy.timeout.tcp.client_fin_timeout = Some(time.within(context, 1..=FOREVER_MS));
        }
    }
    Ok(())
}

fn router<'a>(context: &Context<'a>, proxy: &Proxy<'a>) -> Result<Router<'a>, Problem> {
    let (rules, switches) = (Rules::parse(context, proxy), switch::switches(context, proxy));
    let mut problems = Vec::from_iter(
        [rules.as_ref().err(), switches.as_ref().err()]
            .into_iter()
            .flatten()
            .cloned(),
    );
    let named = match &switches {
        Ok(switches) => Vec::from_iter(
            switches
                .iter()
                .filter_map(|switch| Some((switch.line, switch.backend?))),
        ),
        // The backends may have problems of their own.
        Err(_) => {
            let rules = [proxy.all("use_backend"), proxy.all("default_backend")]
                .into_iter()
                .flatten();
            Vec::from_iter(
                rules
                    .map(|rule| (rule.line, rule.value()))
                    .filter(|(_, name)| !name.contains('%')),
            )
        }
    };
    let (mut backends, mut seen) = (BTreeMap::new(), BTreeSet::new());
    for (line, name) in named.into_iter().filter(|(_, name)| seen.insert(*name)) {
        match backend(context, proxy, line, name) {
            Ok(backend) => _ = backends.insert(name, backend),
            Err(problem) => problems.push(problem),
        }
    }
    context.first_of(problems)?;
    Ok(Router {
        line: proxy.section.line,
        rules: rules?,
        switches: switches?,
        backends,
    })
}

/// The backend that a frontend names on a line.
fn backend<'a>(context: &Context<'a>, proxy: &Proxy<'a>, line: usize, name: &str) -> Result<Backend<'a>, Problem> {
    let (config, section) = (context.config, proxy.section);
    let found = config.named("backend listen", name);
    let [found] = &found[..] else {
        return Err(Problem::new(
            line,
            format!("{} backends are named {name:?}; expected one", found.len()),
        ));
    };
    if proxy.mode() == "http" && found.mode() != "http" {
        return Err(Problem::new(
            line,
            format!("{} is not in mode http, as its frontend is", found.section),
        ));
    }
    let backend = Backend::translate(context, found)?;
    if let Some(line) = backend
        .rules
        .limit_line
        .filter(|_| backend.translated.line != section.line)
    {
        return Err(Problem::access(line, "a limit per client in a backend"));
    }
    Ok(backend)
}

/// Whether all ports of a range behave alike, and each maps to the same server port.
fn is_uniform(router: &Router<'_>, bind: &Bind) -> bool {
    let by_source_only = |matcher: &Matcher| matches!(matcher, Matcher::Source(_) | Matcher::Constant(_));
    bind.tls.is_none()
        && router.matchers().into_iter().all(by_source_only)
        && router
            .backends
            .values()
            .all(|backend| backend.translated.keeps_dialed_port())
}

fn needs_hello(table: &Table<'_>) -> bool {
    table.by_name.keys().any(|name| !name.is_empty()) || table.by_name.get("") != table.without_tls.as_ref()
}

fn passthrough(
    context: &Context<'_>,
    proxy: &Proxy<'_>,
    backends: &BTreeMap<String, service::Backend>,
    table: &Table<'_>,
    policy: &mut ClientTrafficPolicySpec,
) -> Result<(), Problem> {
    if table.without_tls.is_some() {
        policy.tls.plaintext_hostname = Some(PLAINTEXT_HOSTNAME.to_owned());
    }
    let mut backends = table
        .by_name
        .values()
        .filter_map(|target| backends.get(&target.destination.key()));
    if let Some(backend) = backends.find(|backend| backend.tls.is_some()) {
        return Err(Problem::new(
            backend.line,
            "`ssl` on a server cannot be combined with TLS passthrough",
        ));
    }
    if let Some(delay) = Time::of(proxy, "tcp-request inspect-delay")? {
        policy.timeout.tls.handshake_timeout = Some(delay.within(context, 1..=HOUR_MS));
    }
    Ok(())
}

/// The listeners of one port. A `Host` or a redirect takes one of its own.
fn listeners_of(
    context: &Context<'_>,
    bind: &Bind,
    template: &Listener,
    table: &Table<'_>,
) -> Result<Vec<Listener>, Problem> {
    if bind.name_source != NameSource::Host {
        return match table.by_name.values().any(|target| target.destination.is_redirect()) {
            true => Err(Problem::new(
                bind.line,
                "this port has TLS, and redirects to HTTPS; add `if !{ ssl_fc }` to the redirect",
            )),
            false => Ok(split_by_acl(template, table)),
        };
    }
    let has_names = table.by_name.keys().any(|name| !name.is_empty());
    let limits = &template.policy.connection;
    if has_names && (limits.connection_limit != Default::default() || limits.rate_limit != Default::default()) {
        return Err(Problem::new(
            bind.line,
            "this port has rules on `Host` and a limit per client, which each site would count by itself; remove the limit",
        ));
    }
    if has_names {
        context.warn(
            bind.line,
            "the `Host` of a connection's first request decides where all of its requests go",
        );
    }
    let listeners = table.by_name.iter().map(|(name, target)| {
        let (mut listener, is_redirect) = (template.clone(), target.destination.is_redirect());
        listener.hostname.clone_from(name);
        listener.policy.authorization = target.acl.authorization();
        if has_names && !(is_redirect && name.is_empty()) {
            listener.protocol = Protocol::Http;
        }
        match is_redirect {
            true => listener.policy.redirect_to_https = Some(true),
            false => _ = listener.routes.insert(String::new(), target.destination.key()),
        }
        listener
    });
    Ok(listeners.collect())
}

/// An ACL belongs to a listener, so hostnames with different ACLs get one each.
fn split_by_acl(template: &Listener, table: &Table<'_>) -> Vec<Listener> {
    let first = table.by_name.values().next().map(|target| &target.acl);
    let is_shared = table.by_name.values().all(|target| Some(&target.acl) == first);
    let mut listeners: BTreeMap<&str, Listener> = BTreeMap::new();
    for (name, target) in &table.by_name {
        let hostname = if is_shared { "" } else { name.as_str() };
        let listener = listeners.entry(hostname).or_insert_with(|| {
            let mut listener = template.clone();
            hostname.clone_into(&mut listener.hostname);
            listener.policy.authorization = target.acl.authorization();
            listener
        });
        listener.routes.insert(name.clone(), target.destination.key());
    }
    listeners.into_values().collect()
}

/// The fields of a ClientTrafficPolicy that do not depend on the SNI.
fn policy(
    context: &Context<'_>,
    proxy: &Proxy<'_>,
    router: &Router<'_>,
    bind: &Bind,
    port: u16,
) -> Result<ClientTrafficPolicySpec, Problem> {
    let mut policy = bind.tls.as_ref().map(|tls| tls.policy.clone()).unwrap_or_default();
    policy.connection = router.rules.limits.clone();
    policy.connection.accept_limits = accept_limits::of(context, proxy, bind, port)?;
    policy.refusal_action = router.rules.drops_silently.then_some(RefusalAction::Drop);
    policy.tcp_keepalive = keepalive(context, proxy, "clitcpka")?;
    if bind.accepts_proxy || router.rules.expect_proxy.is_some() {
        policy.proxy_protocol = Some(proxy_protocol(context, router, bind, port)?);
    }
    Ok(policy)
}

/// The peers that HAProxy takes a header from are the trusted ones.
fn proxy_protocol(
    context: &Context<'_>,
    router: &Router<'_>,
    bind: &Bind,
    port: u16,
) -> Result<ClientProxyProtocol, Problem> {
    let rules = &router.rules;
    if let Some(line) = rules.limit_line.filter(|_| rules.limits_peers) {
        return Err(Problem::access(line, "a limit per peer of the PROXY protocol"));
    }
    let expect = rules.expect_proxy.as_ref();
    if let (Some(_), Some(rule)) = (expect, rules.connection.first()) {
        return Err(Problem::access(rule.line, "a connection rule beside `expect-proxy`"));
    }
    let expect = expect.filter(|_| !bind.accepts_proxy);
    let trusted = Acl::evaluate(&router.networks(), bind.has_ipv6, |source| {
        let peer = Client {
            source,
            port,
            name_source: NameSource::ClientHello,
            hello: None,
            down: &[],
        };
        admits(&rules.connection, &peer) && expect.is_none_or(|rule| rule.condition.holds(&peer))
    });
    if trusted.allows_all() {
        context.warn(
            bind.line,
            "as in HAProxy, any peer may claim any address by PROXY header; narrow trustedCIDRs",
        );
    }
    Ok(ClientProxyProtocol {
        optional: expect.is_some() && !trusted.allows_all(),
        trusted_cidrs: trusted.allowed_networks(),
        ..ClientProxyProtocol::default()
    })
}
