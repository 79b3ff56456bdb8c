//! Divides the program's rate limit buckets, fragments and next hops between namespaces.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use guideway_accounting::Shares;
use guideway_plan::node::SocketKey;
use guideway_plan::plan::{Pool, Route};

use crate::abi::Usage;
use crate::kernel::{FRAGMENTS, MAX_HOPS, RESERVED_RATES};

/// `RESERVE_PERIOD_NS` in bpf/admission.h.
const RESERVE_PERIOD_NS: u64 = 60_000_000_000;
/// `FRAGMENT_PERIOD_NS` in bpf/forward.c.
const FRAGMENT_PERIOD_NS: u64 = 100_000_000;

/// The `fragment_interval_ns` of a listener whose share is one of `divisor`.
pub(super) fn fragment_interval(divisor: u32) -> u64 {
    2 * FRAGMENT_PERIOD_NS / u64::from(FRAGMENTS) * u64::from(divisor)
}

/// Counts the entries that a listener could not add to the reserves between two readings of its usage.
pub(super) fn count_exceeded(namespace: &str, before: &Usage, after: &Usage) {
    for (resource, before, after) in [
        ("client_rates", before.rates, after.rates),
        ("fragments", before.fragments, after.fragments),
    ] {
        if after.exceeded > before.exceeded {
            Shares::add_exceeded(resource, namespace, after.exceeded - before.exceeded);
        }
    }
}

/// The `reserve_interval_ns` of the listeners that have a rate limit, given with their namespaces. One namespace needs no reserve.
///
/// A listener can add two periods' worth within one period, so a bucket stays for at least that long.
pub(super) fn reserve_intervals<'a>(listeners: impl Iterator<Item = (&'a str, SocketKey)>) -> BTreeMap<SocketKey, u64> {
    let mut namespaces: BTreeMap<&str, Vec<SocketKey>> = BTreeMap::new();
    listeners.for_each(|(namespace, socket)| namespaces.entry(namespace).or_default().push(socket));
    let interval = 2 * RESERVE_PERIOD_NS / u64::from(RESERVED_RATES) * namespaces.len() as u64;
    let sharing = namespaces.values().filter(|_| namespaces.len() > 1);
    sharing
        .flat_map(|sockets| sockets.iter().map(|socket| (*socket, interval * sockets.len() as u64)))
        .collect()
}

/// The endpoint addresses that each namespace has been granted. If not all fit, each gets an equal share.
pub(super) struct HopShares {
    share: Option<usize>,
    granted: BTreeMap<String, BTreeSet<IpAddr>>,
}

impl HopShares {
    /// `routes` are those that ask for kernel forwarding.
    pub(super) fn new<'a>(routes: impl Iterator<Item = &'a Route> + Clone) -> HopShares {
        let entries: usize = routes.clone().map(|route| route.pool.entries.len()).sum();
        let distinct = || BTreeSet::from_iter(routes.clone().flat_map(|route| addresses(&route.pool))).len();
        let namespaces = || BTreeSet::from_iter(routes.clone().map(|route| &route.namespace)).len();
        HopShares {
            share: (entries > MAX_HOPS && distinct() > MAX_HOPS).then(|| MAX_HOPS / namespaces()),
            granted: BTreeMap::new(),
        }
    }

    /// Grants a route's addresses, or returns why not.
    pub(super) fn refusal(&mut self, route: &Route) -> Option<String> {
        let share = self.share?;
        let granted = self.granted.entry(route.namespace.clone()).or_default();
        let added: BTreeSet<IpAddr> = addresses(&route.pool).filter(|one| !granted.contains(one)).collect();
        if granted.len() + added.len() > share {
            return Some(format!(
                "the cluster forwards to its maximum of {MAX_HOPS} endpoint addresses, of which a namespace gets {share}"
            ));
        }
        granted.extend(added);
        None
    }
}

fn addresses(pool: &Pool) -> impl Iterator<Item = IpAddr> {
    (0..=u16::MAX)
        .take(pool.entries.len())
        .filter_map(|entry| Some(pool.address(entry)?.ip()))
}
