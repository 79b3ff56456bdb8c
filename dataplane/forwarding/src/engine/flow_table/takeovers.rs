//! Finds out which sessions work after this node has taken them over, for the report of a move.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::abi::{FROM_CLIENT, FROM_ENDPOINT, Flow, flag};
use crate::lifetime::SECOND;

/// Another node's count of replies may still be of the time before the takeover for this long.
const REPORT_LAG: i64 = SECOND;
/// Longer than a report takes.
const MEMORY: i64 = 180 * SECOND;

/// It has at most one entry for each slot.
#[derive(Default)]
pub(in crate::engine) struct Takeovers {
    /// A session stays here once it is resumed, because a late packet can make the previous owner take it back for a moment.
    open: BTreeMap<u32, Takeover>,
    /// By the listener's address.
    resumed: BTreeMap<IpAddr, u64>,
    last: i64,
}

struct Takeover {
    id: u64,
    address: IpAddr,
    at: i64,
    /// The client's acknowledgement, once one of its packets has passed this node.
    ack: Option<u32>,
    /// The count of replies before the takeover, once the flow has been observed.
    replies: Option<u64>,
    has_reply: bool,
    is_resumed: bool,
}

impl Takeover {
    fn new(id: u64, address: IpAddr, at: i64) -> Takeover {
        Takeover {
            id,
            address,
            at,
            ack: None,
            replies: None,
            has_reply: false,
            is_resumed: false,
        }
    }
}

impl Takeovers {
    pub(super) fn add(&mut self, slot: u32, flow: &Flow, now: i64) {
        let is_known = self.open.get(&slot).is_some_and(|known| known.id == flow.mapping.id);
        if is_known || !flow.is_session() {
            return;
        }
        let address = flow.mapping.client.destination().ip();
        self.open.insert(slot, Takeover::new(flow.mapping.id, address, now));
        self.last = now;
    }

    /// `flags` say which sides' packets have passed this node since the last call. Replies may pass another node, or none; then that node's
    /// count or the client's acknowledgements show them.
    pub(super) fn observe(&mut self, slot: u32, flow: &Flow, flags: u32, now: i64) {
        let Some(takeover) = self.open.get_mut(&slot) else {
            return;
        };
        if takeover.id != flow.mapping.id || flow.has(flag::CLOSED | flag::UNLINKED) {
            return self.remove(slot);
        }
        if now < takeover.at + REPORT_LAG || takeover.replies.is_none() {
            takeover.replies = Some(flow.packets[FROM_ENDPOINT]);
        }
        takeover.has_reply |= flags & flag::ACTIVE[FROM_ENDPOINT] != 0
            || Some(flow.packets[FROM_ENDPOINT]) > takeover.replies
            || takeover.ack.is_some_and(|ack| flow.is_tcp() && ack != flow.ack);
        if flags & flag::ACTIVE[FROM_CLIENT] != 0 {
            takeover.ack.get_or_insert(flow.ack);
        }
        let is_reset = flow.has(flag::RST[FROM_CLIENT] | flag::RST[FROM_ENDPOINT]);
        if takeover.ack.is_some() && takeover.has_reply && !is_reset && !takeover.is_resumed {
            *self.resumed.entry(takeover.address).or_default() += 1;
            takeover.is_resumed = true;
        }
    }

    pub(super) fn remove(&mut self, slot: u32) {
        self.open.remove(&slot);
    }

    /// The resumed and the unconfirmed sessions of an address.
    pub(in crate::engine) fn counts(&self, address: IpAddr) -> (u64, u64) {
        let unconfirmed = self
            .open
            .values()
            .filter(|takeover| takeover.address == address && !takeover.is_resumed);
        (
            self.resumed.get(&address).copied().unwrap_or(0),
            unconfirmed.count() as u64,
        )
    }

    /// Restarts the counts of addresses that have come or gone. Late packets and stale neighbours cause takeovers on a node that does not
    /// hold the address, and those prove nothing about a later move. Open sessions stay as unconfirmed, because the first packets after a
    /// move can arrive before the forwarder hears of it.
    pub(in crate::engine) fn restart(&mut self, addresses: &BTreeSet<IpAddr>, now: i64) {
        self.resumed.retain(|address, _| !addresses.contains(address));
        for takeover in self.open.values_mut() {
            if addresses.contains(&takeover.address) {
                *takeover = Takeover::new(takeover.id, takeover.address, now);
            }
        }
        self.last = now;
    }

    pub(in crate::engine) fn expire(&mut self, now: i64) {
        if now > self.last + MEMORY {
            (self.open, self.resumed) = (BTreeMap::new(), BTreeMap::new());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::abi::{Tuple, mode};

    const CLIENT: u32 = flag::ACTIVE[FROM_CLIENT];
    const ENDPOINT: u32 = flag::ACTIVE[FROM_ENDPOINT];

    #[test]
    fn session_is_resumed_once_packets_have_passed_both_ways() {
        // Each look has the time in seconds, the flags, the client's acknowledgement and the count of replies.
        type Look = (i64, u32, u32, u64);
        let cases: [(&str, &[Look], bool); 7] = [
            ("idle", &[(0, 0, 1, 0), (5, 0, 1, 0)], false),
            ("retransmissions", &[(0, CLIENT, 2, 0), (2, CLIENT, 2, 0)], false),
            ("only replies", &[(0, ENDPOINT, 1, 3), (2, ENDPOINT, 1, 6)], false),
            ("a late count", &[(0, CLIENT, 1, 9), (2, CLIENT, 1, 9)], false),
            ("both here", &[(0, CLIENT, 1, 0), (1, ENDPOINT, 1, 1)], true),
            ("replies elsewhere", &[(0, CLIENT, 1, 0), (2, 0, 1, 4)], true),
            ("acknowledged", &[(0, CLIENT, 1, 0), (1, CLIENT, 7, 0)], true),
        ];
        for (name, looks, is_resumed) in cases {
            let (mut takeovers, mut flow) = (Takeovers::default(), Flow::default());
            let listener = ([192, 0, 2, 100], 80).into();
            (flow.mapping.client, flow.mapping.mode) = (Tuple::tcp(([192, 0, 2, 9], 4000).into(), listener), mode::NAT);
            takeovers.add(3, &flow, 0);
            for (seconds, flags, ack, replies) in looks {
                (flow.ack, flow.packets[FROM_ENDPOINT]) = (*ack, *replies);
                takeovers.observe(3, &flow, *flags, seconds * SECOND);
            }
            takeovers.add(3, &flow, 9 * SECOND);
            let expected = (u64::from(is_resumed), u64::from(!is_resumed));
            assert_eq!(takeovers.counts(listener.ip()), expected, "{name}");
        }
    }
}
