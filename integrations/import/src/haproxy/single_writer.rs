//! Gives `singleWriter` to backends whose source keeps all clients on one server: by a `stick` rule on a constant, or by quorums.

use std::collections::{BTreeMap, BTreeSet};

use guideway_resources::resource::{BackendStandby, SingleWriter};

use crate::haproxy::Context;
use crate::service::Backend;

pub(crate) fn apply(context: &Context<'_>, backend: &mut Backend) {
    let is_elected = !backend.voters.is_empty() && backend.endpoints.iter().all(|endpoint| endpoint.quorum.is_some());
    // A writer changes only when it is marked down, whereas an unchecked sticky server changes on a redispatch.
    let is_checked = backend.has_active_check();
    let affinity = backend
        .policy
        .affinity
        .as_ref()
        .and_then(|affinity| affinity.client_ip.as_ref());
    let is_sticky = affinity.is_some_and(|client| client.ipv4_prefix_length == 0) && !shares_table(context, backend);
    if !(is_elected || (is_sticky && is_checked)) || backend.depends_on_dialed_port() {
        return;
    }
    backend.spec.standby = BackendStandby::default();
    backend.policy.affinity = None;
    backend.affinity_table = None;
    backend.spec.single_writer = Some(SingleWriter::default());
    let message = if is_elected {
        "this backend gets `singleWriter`, so its route stops while no server is elected, and on a node without a quorum of Guideway nodes"
    } else {
        "this backend gets `singleWriter`, so its route stops on a node without a quorum of Guideway nodes"
    };
    context.warn(backend.line, message);
}

/// Whether another section follows the same stick table, which only an affinity group can express.
fn shares_table(context: &Context<'_>, backend: &Backend) -> bool {
    let users = context.table_users.get_or_init(|| {
        let mut users = BTreeMap::new();
        for proxy in context.config.proxies() {
            let (rules, own) = (proxy.all("stick"), proxy.section.name.as_str());
            for table in BTreeSet::from_iter(rules.iter().map(|rule| rule.after("table").unwrap_or(own))) {
                *users.entry(table).or_default() += 1;
            }
        }
        users
    });
    (backend.affinity_table.as_deref()).is_some_and(|table| users.get(table) > Some(&1))
}
