//! `spec.forwarding` of a Pool.

use std::collections::BTreeSet;
use std::net::IpAddr;

use guideway_model::plan::{Entry, Pool, Standing};
use guideway_model::resource::ForwardingMode;

use crate::resources::types::pool::PoolForwarding;

/// `None` for a proxied pool. An endpoint that is leaving may still have the settings of an older policy, and does not
/// count.
pub(super) fn of(pool: &Pool, addresses: &BTreeSet<IpAddr>) -> Option<PoolForwarding> {
    let mut modes = pool.entries.iter().filter_map(|entry| match entry {
        Entry::Endpoint {
            upstream,
            standing: state,
            ..
        } if *state != Standing::Leaving => Some(upstream.settings.forwarding),
        Entry::Endpoint { .. } | Entry::Reject { .. } => None,
    });
    Some(PoolForwarding {
        mode: modes.find(|mode| *mode != ForwardingMode::Proxy)?,
        addresses: addresses.iter().copied().collect(),
    })
}
