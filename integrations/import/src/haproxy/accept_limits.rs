//! The limits at which HAProxy stops accepting: those of a bind, of a frontend and of the process.

use guideway_resources::settings::AcceptLimit;

use crate::haproxy::bind::Bind;
use crate::haproxy::config::{Proxy, Statement};
use crate::haproxy::{Context, units};
use crate::report::Problem;

/// `connection.acceptLimits` of the listener on one port of a bind.
pub(super) fn of(
    context: &Context<'_>,
    proxy: &Proxy<'_>,
    bind: &Bind,
    port: u16,
) -> Result<Vec<AcceptLimit>, Problem> {
    let section = proxy.section;
    let (connections, rate) = (
        positive(proxy.last("maxconn"))?,
        positive(proxy.last("rate-limit sessions"))?,
    );
    let mut limits = Vec::new();
    let mut add = |owner: &str, wish: &str, connections: Option<u32>, rate: Option<u32>| {
        if connections.or(rate).is_some() {
            limits.push(AcceptLimit {
                name: context.name("limit", owner, wish),
                connections,
                connections_per_second: rate,
            });
        }
    };
    let of_bind = format!("{} {:?} {port}", bind.line, bind.address);
    add(
        &of_bind,
        &format!("{}-{port}", section.name),
        bind.max_connections,
        None,
    );
    add(&section.line.to_string(), &section.name, connections, rate);
    // HAProxy keeps the first of each.
    let sections = context.config.named("global", "");
    let global = |keyword| positive(sections.iter().flat_map(|global| global.all(keyword)).next());
    // In TCP mode, each connection is one session.
    let (connections, rate) = (
        global("maxconn")?,
        global("maxconnrate")?.into_iter().chain(global("maxsessrate")?).min(),
    );
    if connections.or(rate).is_some() {
        // Named after the first service, so that another file's limit has another name.
        let first = context.first_service.get_or_init(|| section.name.clone());
        add("global", &format!("{first}-global"), connections, rate);
    }
    Ok(limits)
}

/// A limit of 0 is none.
fn positive(statement: Option<Statement<'_>>) -> Result<Option<u32>, Problem> {
    let limit = statement.map(|found| units::number(found.line, found.value()));
    Ok(limit.transpose()?.filter(|limit| *limit > 0))
}
