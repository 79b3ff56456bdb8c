//! Queues that pass datagrams to the worker that owns their flow.

use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Mutex, PoisonError};

use guideway_plan::node::SocketKey;

use crate::core::flow_id::FlowId;

/// Queue entries per worker, each up to 64 KiB. Beyond this, datagrams are dropped and counted.
const DEPTH: usize = 256;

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
pub(crate) struct HandoverQueue {
    sender: SyncSender<Handed>,
    receiver: Mutex<Receiver<Handed>>,
}

impl HandoverQueue {
    pub(crate) fn new() -> HandoverQueue {
        let (sender, receiver) = sync_channel(DEPTH);
        HandoverQueue {
            sender,
            receiver: Mutex::new(receiver),
        }
    }

    /// Returns `false` if the queue is full.
    pub(crate) fn push(&self, handed: Handed) -> bool {
        self.sender.try_send(handed).is_ok()
    }

    pub(crate) fn pop(&self) -> Option<Handed> {
        // Locked by the owning thread alone, and only when it was woken.
        let receiver = self.receiver.lock().unwrap_or_else(PoisonError::into_inner);
        receiver.try_recv().ok()
    }
}

#[cfg(test)]
mod tests {
    use guideway_plan::node::{BindAddress, Protocol};

    use super::*;

    #[test]
    fn queue_is_fifo_and_bounded() {
        let queue = HandoverQueue::new();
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
        for number in 0..DEPTH {
            assert!(queue.push(handed(number)));
        }
        assert!(!queue.push(handed(DEPTH)));
        for number in 0..DEPTH {
            assert_eq!(queue.pop(), Some(handed(number)));
        }
        assert_eq!(queue.pop(), None);
        assert!(queue.push(handed(0)));
    }
}
