//! Flow counts per listener and client.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use guideway_model::node::SocketKey;
use guideway_model::plan::ClientPrefix;

use crate::state::limits::masked;

/// Parts with a lock each.
const SHARDS: usize = 16;

/// The flows of one listener. When a limit is reached new flows are refused; those that live stay.
#[derive(Debug)]
pub(crate) struct FlowCounts {
    flows: AtomicU64,
    clients: [Mutex<BTreeMap<IpAddr, u32>>; SHARDS],
}

/// Flows at most.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Of the listener.
    pub(crate) flows: u32,
    /// Of one client.
    pub(crate) per_client: u32,
    /// What is one.
    pub(crate) client: ClientPrefix,
}

impl FlowCounts {
    fn new() -> FlowCounts {
        FlowCounts {
            flows: AtomicU64::new(0),
            clients: Default::default(),
        }
    }

    /// Counts a new flow from an address in, unless it would be one too many.
    pub(crate) fn admit(&self, source: IpAddr, limits: Limits) -> bool {
        let client = masked(source, limits.client);
        if self.flows.fetch_add(1, Ordering::AcqRel) >= u64::from(limits.flows) {
            self.flows.fetch_sub(1, Ordering::AcqRel);
            return false;
        }
        let mut clients = self.shard(client);
        let count = clients.entry(client).or_insert(0);
        if *count < limits.per_client {
            *count += 1;
            return true;
        }
        if *count == 0 {
            clients.remove(&client);
        }
        drop(clients);
        self.flows.fetch_sub(1, Ordering::AcqRel);
        false
    }

    /// Counts a flow out; `prefix` is what was one client when it was counted in.
    pub(crate) fn leave(&self, source: IpAddr, prefix: ClientPrefix) {
        let client = masked(source, prefix);
        self.flows.fetch_sub(1, Ordering::AcqRel);
        let mut clients = self.shard(client);
        if let Some(count) = clients.get_mut(&client) {
            *count -= 1;
            if *count == 0 {
                clients.remove(&client);
            }
        }
    }

    fn shard(&self, client: IpAddr) -> MutexGuard<'_, BTreeMap<IpAddr, u32>> {
        let octets: u32 = match client {
            IpAddr::V4(address) => address.to_bits(),
            IpAddr::V6(address) => address.octets().chunks_exact(4).fold(0, |sum, part| {
                u32::from_be_bytes([part[0], part[1], part[2], part[3]]).wrapping_add(sum)
            }),
        };
        // Clients of one network differ in their last bits.
        let place = octets.wrapping_mul(0x9e37_79b1) >> 28;
        self.clients[place as usize % SHARDS]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// The census of each listener; kept while a thread or a flow has it.
#[derive(Debug, Default)]
pub(crate) struct Registry(Mutex<BTreeMap<SocketKey, Weak<FlowCounts>>>);

impl Registry {
    /// The census of a listener, the same for all threads.
    pub(crate) fn census(&self, listener: SocketKey) -> Arc<FlowCounts> {
        let mut registry = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(census) = registry.get(&listener).and_then(Weak::upgrade) {
            return census;
        }
        registry.retain(|_, census| census.strong_count() > 0);
        let census = Arc::new(FlowCounts::new());
        registry.insert(listener, Arc::downgrade(&census));
        census
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use guideway_model::node::{BindAddress, Protocol};

    use super::*;

    fn client(last: u8) -> IpAddr {
        Ipv4Addr::new(192, 0, 2, last).into()
    }

    fn limits(flows: u32, per_client: u32) -> Limits {
        Limits {
            flows,
            per_client,
            client: ClientPrefix::default(),
        }
    }

    #[test]
    fn a_client_and_a_listener_have_no_more_than_they_may() {
        let census = FlowCounts::new();
        let (limits, prefix) = (limits(5, 3), ClientPrefix::default());
        let admitted = |last| (0..10).filter(|_| census.admit(client(last), limits)).count();
        assert_eq!([admitted(1), admitted(2), admitted(3)], [3, 2, 0]);
        census.leave(client(1), prefix);
        assert_eq!([admitted(1), admitted(2)], [1, 0]);
        for (last, count) in [(1, 3), (2, 2)] {
            for _ in 0..count {
                census.leave(client(last), prefix);
            }
        }
        assert_eq!(census.flows.load(Ordering::Acquire), 0);
        assert!(
            census
                .clients
                .iter()
                .all(|shard| shard.lock().expect("shard").is_empty())
        );
        assert!(!census.admit(client(1), self::limits(5, 0)));
        assert!(census.shard(client(1)).is_empty());
    }

    #[test]
    fn the_addresses_of_one_network_are_one_client() {
        let census = FlowCounts::new();
        let host = |last: u16| IpAddr::from([0x2001, 0xdb8, 1, 2, 3, 4, 5, last]);
        let admitted = (0..100).filter(|last| census.admit(host(*last), limits(10, 3))).count();
        assert_eq!(admitted, 3);
        let neighbour = IpAddr::from([0x2001, 0xdb8, 1, 3, 0, 0, 0, 1]);
        assert!(census.admit(neighbour, limits(10, 3)));
        // Whichever of its addresses a flow is from that ends.
        census.leave(host(0), ClientPrefix::default());
        assert!(census.admit(host(7), limits(10, 3)));
    }

    #[test]
    fn threads_share_a_census_and_none_outlives_them() {
        let registry = Registry::default();
        let listener = |port| SocketKey {
            protocol: Protocol::Udp,
            address: BindAddress::NodeDefault,
            port,
        };
        let (one, other) = (registry.census(listener(1)), registry.census(listener(1)));
        assert!(Arc::ptr_eq(&one, &other));
        let limits = limits(1, 1);
        assert!(one.admit(client(1), limits) && !other.admit(client(2), limits));
        drop((one, other));
        registry.census(listener(2));
        assert_eq!(registry.0.lock().expect("registry").len(), 1);
    }
}
