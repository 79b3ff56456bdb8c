//! Queues that pass datagrams to the worker that owns their flow.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use guideway_plan::fair;
use guideway_plan::node::SocketKey;

use crate::core::flow_id::FlowId;
use crate::core::idle_entries::NamespaceId;

/// Queue entries per worker, each up to 64 KiB. One namespace can take four fifths; its further datagrams are dropped and counted.
const DEPTH: usize = 320;

/// One datagram or GRO batch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Handed {
    /// The listener that received it.
    pub(crate) listener: SocketKey,
    pub(crate) id: FlowId,
    /// One datagram, or several of `segment` bytes each, the last of which may be shorter.
    pub(crate) bytes: Box<[u8]>,
    /// `None` if it is one datagram.
    pub(crate) segment: Option<u16>,
}

/// One worker's inbound FIFO queue.
#[derive(Debug)]
pub(crate) struct MigrationQueue(Mutex<VecDeque<(NamespaceId, Handed)>>);

impl MigrationQueue {
    pub(crate) fn new() -> MigrationQueue {
        MigrationQueue(Mutex::default())
    }

    /// Returns `false` if the namespace has its share of the queue.
    pub(crate) fn push(&self, namespace: NamespaceId, handed: Handed) -> bool {
        let mut queue = self.lock();
        let held = || queue.iter().filter(|(other, _)| *other == namespace).count();
        let free = DEPTH - queue.len();
        let is_admitted = fair::admits(queue.len(), free) || fair::admits(held(), free);
        if is_admitted {
            queue.push_back((namespace, handed));
        }
        is_admitted
    }

    pub(crate) fn pop(&self) -> Option<Handed> {
        self.lock().pop_front().map(|(_, handed)| handed)
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(NamespaceId, Handed)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use guideway_plan::node::{BindAddress, Protocol};

    use super::*;

    #[test]
    fn queue_is_fifo_and_bounded_for_each_namespace() {
        let queue = MigrationQueue::new();
        let handed = |number: usize| Handed {
            listener: SocketKey {
                protocol: Protocol::Udp,
                address: BindAddress::NodeDefault,
                port: 53,
            },
            id: FlowId::new(([192, 0, 2, 1], 9).into(), ([192, 0, 2, 2], 53).into()),
            bytes: number.to_ne_bytes().into(),
            segment: None,
        };
        let [busy, calm] = ["busy", "calm"].map(NamespaceId::of);
        for number in 0..256 {
            assert!(queue.push(busy, handed(number)));
        }
        assert!(!queue.push(busy, handed(256)));
        assert!(queue.push(calm, handed(256)));
        for number in 0..=256 {
            assert_eq!(queue.pop(), Some(handed(number)));
        }
        assert_eq!(queue.pop(), None);
        assert!(queue.push(busy, handed(0)));
    }
}
