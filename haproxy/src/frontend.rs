//! A `frontend` or `listen` section: its listeners, their policies and their routes.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::RangeInclusive;

use guideway_plan::resource::PortRange;
use serde_json::{Value, json};

use crate::backend::Backend;
use crate::bind::{self, Bind};
use crate::condition::{Client, Condition, Matcher};
use crate::config::{Proxy, Section};
use crate::context::{Context, Problem, merge};
use crate::routing::{Router, Table};
use crate::rules::{Rules, admits};
use crate::sources::Acl;
use crate::units::{self, HOUR_MS, Time};
use crate::untranslated;

/// Maximum parents of a route. A service whose port range needs more listeners is omitted.
const MAX_LISTENERS: usize = 32;

pub(crate) struct Service<'a> {
    pub(crate) section: &'a Section,
    pub(crate) listeners: Vec<Listener<'a>>,
    pub(crate) backends: BTreeMap<&'a str, Backend<'a>>,
    pub(crate) client_timeout: Option<Time>,
}

#[derive(Clone)]
pub(crate) struct Listener<'a> {
    pub(crate) bind: Bind,
    pub(crate) port: u16,
    pub(crate) is_passthrough: bool,
    /// Empty for all names.
    pub(crate) hostname: String,
    /// Fields of its ClientTrafficPolicy.
    pub(crate) policy: Value,
    /// The backend of each hostname. The empty name stands for all others.
    pub(crate) routes: BTreeMap<String, &'a str>,
}

impl<'a> Service<'a> {
    pub(crate) fn translate(context: &Context<'a>, proxy: &Proxy<'a>) -> Result<Service<'a>, Problem> {
        untranslated::check(proxy)?;
        let binds = bind::binds(context, proxy)?;
        let router = router(context, proxy)?;
        let mut listeners = Vec::new();
        for bind in &binds {
            for ports in port_ranges(&router, bind)? {
                let port = *ports.start();
                let table = router.table(bind, port)?;
                let mut policy = policy(context, proxy, &router, bind, port)?;
                if ports.len() > 1 {
                    policy["portRange"] = json!({ "start": port, "end": ports.end() });
                }
                let is_passthrough = bind.tls.is_none() && needs_hello(&table);
                if is_passthrough {
                    passthrough(context, proxy, &router, bind, &table, &mut policy)?;
                }
                let template = Listener {
                    bind: bind.clone(),
                    port,
                    is_passthrough,
                    hostname: String::new(),
                    policy,
                    routes: BTreeMap::new(),
                };
                if table.by_name.is_empty() {
                    context.warn(
                        bind.line,
                        format!("port {port} is not translated: no client reaches a server through it"),
                    );
                }
                listeners.extend(split_by_acl(&template, &table));
            }
        }
        if listeners.is_empty() {
            return Err(Problem::new(
                proxy.section.line,
                "no client reaches a server through it",
            ));
        }
        Ok(Service {
            section: proxy.section,
            listeners,
            backends: router.backends,
            client_timeout: Time::of(proxy, "timeout client")?,
        })
    }
}

fn router<'a>(context: &Context<'a>, proxy: &Proxy<'a>) -> Result<Router<'a>, Problem> {
    let (config, section) = (context.config, proxy.section);
    let rules = Rules::parse(context, proxy)?;
    let mut switches = Vec::new();
    for rule in proxy.all("use_backend") {
        let condition = Condition::parse(context, proxy, rule.line, rule.args.get(1..).unwrap_or_default())?;
        switches.push((rule.line, rule.value(), condition.stateless(rule.line)?));
    }
    let own = (section.kind == "listen").then_some((section.line, section.name.as_str()));
    if let Some((line, name)) = proxy
        .last("default_backend")
        .map(|rule| (rule.line, rule.value()))
        .or(own)
    {
        switches.push((line, name, Condition::parse(context, proxy, line, &[])?));
    }
    let mut backends = BTreeMap::new();
    for &(line, name, _) in &switches {
        let Entry::Vacant(entry) = backends.entry(name) else {
            continue;
        };
        if name.contains("%[") {
            return Err(Problem::new(
                line,
                "a computed backend name cannot be translated; use one rule per backend",
            ));
        }
        let found = config.named("backend listen", name);
        let [found] = &found[..] else {
            return Err(Problem::new(
                line,
                format!("{} backends are named {name:?}; expected one", found.len()),
            ));
        };
        let backend = Backend::translate(context, found)?;
        if let Some(line) = backend.rules.limit_line.filter(|_| backend.line != section.line) {
            return Err(Problem::access(line, "a limit per client in a backend"));
        }
        entry.insert(backend);
    }
    Ok(Router {
        rules,
        switches,
        backends,
    })
}

/// A range is kept intact if all its ports behave alike and each maps to the same server port.
fn port_ranges(router: &Router<'_>, bind: &Bind) -> Result<Vec<RangeInclusive<u16>>, Problem> {
    let by_source_only = |matcher: &Matcher| matches!(matcher, Matcher::Source(_) | Matcher::Constant(_));
    let is_range = bind.tls.is_none()
        && router.matchers().into_iter().all(by_source_only)
        && router.backends.values().all(Backend::keeps_dialed_port);
    let ports: Vec<u16> = bind.ports.clone().collect();
    let chunks = ports.chunks(if is_range { PortRange::MAX_PROXIED } else { 1 });
    if chunks.len() > MAX_LISTENERS {
        let message =
            format!("this range needs more than {MAX_LISTENERS} listeners; use plain TCP and servers without a port");
        return Err(Problem::new(bind.line, message));
    }
    Ok(chunks.map(|chunk| chunk[0]..=chunk[chunk.len() - 1]).collect())
}

fn needs_hello(table: &Table<'_>) -> bool {
    table.by_name.keys().any(|name| !name.is_empty()) || table.by_name.get("") != table.without_tls.as_ref()
}

fn passthrough(
    context: &Context<'_>,
    proxy: &Proxy<'_>,
    router: &Router<'_>,
    bind: &Bind,
    table: &Table<'_>,
    policy: &mut Value,
) -> Result<(), Problem> {
    if let Some(target) = &table.without_tls {
        let message = format!(
            "clients that do not start with TLS are refused; HAProxy sends them to {}",
            target.backend
        );
        context.warn(bind.line, message);
    }
    let mut backends = table
        .by_name
        .values()
        .filter_map(|target| router.backends.get(target.backend));
    if let Some(backend) = backends.find(|backend| backend.tls.is_some()) {
        return Err(Problem::new(
            backend.line,
            "`ssl` on a server cannot be combined with TLS passthrough",
        ));
    }
    if let Some(delay) = Time::of(proxy, "tcp-request inspect-delay")? {
        policy["timeout"]["tls"]["handshakeTimeout"] = json!(delay.within(context, 1..=HOUR_MS));
    }
    Ok(())
}

/// An ACL belongs to a listener, so hostnames with different ACLs get one each.
fn split_by_acl<'a>(template: &Listener<'a>, table: &Table<'a>) -> Vec<Listener<'a>> {
    let first = table.by_name.values().next().map(|target| &target.acl);
    let is_shared = table.by_name.values().all(|target| Some(&target.acl) == first);
    let mut listeners: BTreeMap<&str, Listener<'a>> = BTreeMap::new();
    for (name, target) in &table.by_name {
        let hostname = if is_shared { "" } else { name.as_str() };
        let listener = listeners.entry(hostname).or_insert_with(|| {
            let mut listener = template.clone();
            hostname.clone_into(&mut listener.hostname);
            if !target.acl.allows_all() {
                listener.policy["authorization"] = target.acl.authorization();
            }
            listener
        });
        listener.routes.insert(name.clone(), target.backend);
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
) -> Result<Value, Problem> {
    let limit = |keyword: &str| -> Result<Option<u32>, Problem> {
        let limit = proxy
            .last(keyword)
            .map(|found| units::number(found.line, found.value()));
        Ok(limit.transpose()?.filter(|limit| *limit > 0))
    };
    let mut policy = bind.tls.as_ref().map(|tls| tls.policy.clone()).unwrap_or_default();
    if !router.rules.limits.is_null() {
        merge(&mut policy["connection"], &router.rules.limits);
    }
    if let Some(connections) = limit("maxconn")?.into_iter().chain(bind.max_connections).min() {
        policy["connection"]["connectionLimit"]["value"] = json!(connections);
    }
    if let Some(connections) = limit("rate-limit sessions")? {
        policy["connection"]["rateLimit"]["listener"] = json!({ "connections": connections, "unit": "Second" });
    }
    if router.rules.drops_silently {
        policy["refusalAction"] = json!("Drop");
    }
    if proxy.option("tcpka").or(proxy.option("clitcpka")).is_some() {
        policy["tcpKeepalive"] = json!({});
    }
    if bind.accepts_proxy || router.rules.expect_proxy.is_some() {
        policy["proxyProtocol"] = proxy_protocol(context, router, bind, port)?;
    }
    Ok(policy)
}

/// The peers that HAProxy takes a header from are the trusted ones.
fn proxy_protocol(context: &Context<'_>, router: &Router<'_>, bind: &Bind, port: u16) -> Result<Value, Problem> {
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
            is_terminated: false,
            hello: None,
        };
        admits(&rules.connection, &peer) && expect.is_none_or(|rule| rule.condition.holds(&peer))
    });
    let mut settings = json!({ "trustedCIDRs": trusted.allowed_networks() });
    if trusted.allows_all() {
        context.warn(
            bind.line,
            "as in HAProxy, any peer may claim any address by PROXY header; narrow trustedCIDRs",
        );
    } else if expect.is_some() {
        settings["optional"] = json!(true);
    }
    Ok(settings)
}
