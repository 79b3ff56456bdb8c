//! Flow counts per listener and client.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use guideway_plan::node::SocketKey;
use guideway_plan::plan::ClientPrefix;

use crate::state::limits::masked;

/// The number of independently locked shards.
const SHARDS: usize = 16;

/// The flow counts of one listener.
#[derive(Debug)]
pub(crate) struct FlowCounts {
    flows: AtomicU64,
    clients: [Mutex<BTreeMap<IpAddr, u32>>; SHARDS],
}

/// Flow limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Per listener.
    pub(crate) flows: u32,
    /// Per client.
    pub(crate) per_client: u32,
    /// The prefix length that defines a client.
    pub(crate) client: ClientPrefix,
}

impl FlowCounts {
    fn new() -> FlowCounts {
        FlowCounts {
            flows: AtomicU64::new(0),
            clients: Default::default(),
        }
    }

    /// Counts a new flow, unless that would exceed a limit.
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

    pub(crate) fn is_client_full(&self, source: IpAddr, limits: Limits) -> bool {
        let client = masked(source, limits.client);
        self.shard(client)
            .get(&client)
            .is_some_and(|count| *count >= limits.per_client)
    }

    /// Removes a flow from the counts. `prefix` must be the one under which it was admitted.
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
            IpAddr::V6(address) => address
                .octets()
                .as_chunks()
                .0
                .iter()
                .fold(0, |sum, part| u32::from_be_bytes(*part).wrapping_add(sum)),
        };
        // Clients of one network differ in their last bits.
        let index = octets.wrapping_mul(0x9e37_79b1) >> 28;
        self.clients[index as usize % SHARDS]
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Each listener's flow counts, kept while a worker or a flow refers to them.
#[derive(Debug, Default)]
pub(crate) struct Registry(Mutex<BTreeMap<ListenerKey, Weak<FlowCounts>>>);

/// A socket, and on a QUIC port one of its listeners.
type ListenerKey = (SocketKey, Option<Arc<guideway_plan::plan::ListenerName>>);

impl Registry {
    /// The flow counts of a listener, shared by all workers.
    pub(crate) fn flow_counts(&self, listener: ListenerKey) -> Arc<FlowCounts> {
        let mut registry = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(flow_counts) = registry.get(&listener).and_then(Weak::upgrade) {
            return flow_counts;
        }
        registry.retain(|_, flow_counts| flow_counts.strong_count() > 0);
        let flow_counts = Arc::new(FlowCounts::new());
        registry.insert(listener, Arc::downgrade(&flow_counts));
        flow_counts
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use guideway_plan::node::{BindAddress, Protocol};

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
    fn client_and_listener_limits_are_enforced() {
        let flow_counts = FlowCounts::new();
        let (limits, prefix) = (limits(5, 3), ClientPrefix::default());
        let admitted = |last| (0..10).filter(|_| flow_counts.admit(client(last), limits)).count();
        assert_eq!([admitted(1), admitted(2), admitted(3)], [3, 2, 0]);
        flow_counts.leave(client(1), prefix);
        assert_eq!([admitted(1), admitted(2)], [1, 0]);
        for (last, count) in [(1, 3), (2, 2)] {
            for _ in 0..count {
                flow_counts.leave(client(last), prefix);
            }
        }
        assert_eq!(flow_counts.flows.load(Ordering::Acquire), 0);
        assert!(
            flow_counts
                .clients
                .iter()
                .all(|shard| shard.lock().expect("shard").is_empty())
        );
        assert!(!flow_counts.admit(client(1), self::limits(5, 0)));
        assert!(flow_counts.shard(client(1)).is_empty());
    }

    #[test]
    fn addresses_in_one_prefix_share_limit() {
        let flow_counts = FlowCounts::new();
        let host = |last: u16| IpAddr::from([0x2001, 0xdb8, 1, 2, 3, 4, 5, last]);
        let admitted = (0..100)
            .filter(|last| flow_counts.admit(host(*last), limits(10, 3)))
            .count();
        assert_eq!(admitted, 3);
        let neighbour = IpAddr::from([0x2001, 0xdb8, 1, 3, 0, 0, 0, 1]);
        assert!(flow_counts.admit(neighbour, limits(10, 3)));
        // Closing a flow frees capacity for any address in the prefix.
        flow_counts.leave(host(0), ClientPrefix::default());
        assert!(flow_counts.admit(host(7), limits(10, 3)));
    }

    #[test]
    fn flow_counts_are_shared_and_freed() {
        let registry = Registry::default();
        let listener = |port| {
            let socket = SocketKey {
                protocol: Protocol::Udp,
                address: BindAddress::NodeDefault,
                port,
            };
            (socket, None)
        };
        let (one, other) = (registry.flow_counts(listener(1)), registry.flow_counts(listener(1)));
        assert!(Arc::ptr_eq(&one, &other));
        let limits = limits(1, 1);
        assert!(one.admit(client(1), limits) && !other.admit(client(2), limits));
        drop((one, other));
        registry.flow_counts(listener(2));
        assert_eq!(registry.0.lock().expect("registry").len(), 1);
    }
}
