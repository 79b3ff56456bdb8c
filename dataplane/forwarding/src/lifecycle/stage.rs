//! The stages of a flow's life, each with the state that a node needs in it. Times are in [`tenths`] of a second.

use guideway_plan::session::RateMeter;

use super::doubt::Doubt;
use super::role::Role;
use super::{Peers, tenths};
use crate::abi::Flow;

#[derive(Clone, Debug, Default)]
pub(super) enum Stage {
    /// The node has not looked at the slot since it came into use.
    #[default]
    Unseen,
    Open(Open),
    /// Its next visit counts its last bytes.
    Closed(Closed),
    /// It only waits for late packets.
    Lingering(Closed),
    /// It has left the index, and its slot is freed when it is due.
    Unlinked {
        due: u32,
    },
}

#[derive(Clone, Debug)]
pub(super) struct Open {
    pub(super) role: Role,
    pub(super) listing: Listing,
    pub(super) teardown: Teardown,
    pub(super) doubt: Option<Box<Doubt>>,
    pub(super) meter: Option<Box<RateMeter>>,
    /// The time of the next visit; 0 before the first.
    pub(super) due: u32,
    /// Whether its next packet makes it due.
    pub(super) is_quiet: bool,
    /// When the peers were last told of it; 0 for never.
    pub(super) published: u32,
    /// Whether it has had packets that the peers have not been told of.
    pub(super) has_news: bool,
    /// Whether this node has passed it on after the loss of a carrier, which it does only once.
    pub(super) is_relayed: bool,
    /// The number of the last gap in the peers' reports after which it was checked.
    pub(super) checked_gap: u8,
    /// Whether a peer has counted replies that this node has not.
    pub(super) has_replies_elsewhere: bool,
    /// Whether its record came from a peer that had already fallen silent. A node that is cut off still forwards for a while.
    pub(super) began_on_lost_peer: bool,
}

/// The other fields mean the same as in [`Open`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Closed {
    /// When this node closed it, or learned of that.
    pub(super) since: u32,
    pub(super) listing: Listing,
    pub(super) due: u32,
    pub(super) is_quiet: bool,
    pub(super) began_on_lost_peer: bool,
}

/// Whether the node's observer knows the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Listing {
    Unlisted,
    /// This node has created it, and counts it as opened once its handshake is complete.
    New,
    Listed,
}

/// The last step toward a connection's end to which this node has reacted as its carrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Teardown {
    NotBegun,
    HalfClosed,
    /// A reset or a new connection has ended it, and the peers are asked for their counts.
    CutShort,
}

/// The stage of an open flow after an event.
#[must_use]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OpenOutcome {
    Open,
    Closed,
    Unlinked,
}

/// The stage of a closed or lingering flow after an event.
#[must_use]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClosedOutcome {
    Unchanged,
    Lingering,
    Unlinked,
}

impl Stage {
    pub(super) fn open(&self) -> Option<&Open> {
        match self {
            Stage::Open(open) => Some(open),
            Stage::Unseen | Stage::Closed(_) | Stage::Lingering(_) | Stage::Unlinked { .. } => None,
        }
    }

    pub(super) fn listing(&self) -> Listing {
        match self {
            Stage::Open(open) => open.listing,
            Stage::Closed(closed) | Stage::Lingering(closed) => closed.listing,
            Stage::Unseen | Stage::Unlinked { .. } => Listing::Unlisted,
        }
    }

    #[inline]
    pub(super) fn due(&self) -> u32 {
        match self {
            Stage::Unseen => 0,
            Stage::Open(open) => open.due,
            Stage::Closed(closed) | Stage::Lingering(closed) => closed.due,
            Stage::Unlinked { due } => *due,
        }
    }
}

impl Open {
    /// A flow of another node, before its first event.
    pub(super) const REPLICA: Open = Open {
        role: Role::Replica,
        listing: Listing::Unlisted,
        teardown: Teardown::NotBegun,
        doubt: None,
        meter: None,
        due: 0,
        is_quiet: false,
        published: 0,
        has_news: false,
        is_relayed: false,
        checked_gap: 0,
        has_replies_elsewhere: false,
        began_on_lost_peer: false,
    };

    pub(super) fn new(flow: &Flow, peers: &impl Peers) -> Open {
        let mut open = Open::REPLICA;
        // A copy from another table has no carrier until it is merged.
        if flow.carrier == peers.own() {
            open.role = Role::CREATOR;
            if !flow.is_handed_over() {
                open.listing = Listing::New;
            }
        } else if flow.carrier != 0 {
            open.began_on_lost_peer = peers.is_lost(flow.carrier);
        }
        open
    }

    pub(super) fn closed_at(&self, now: i64) -> Closed {
        Closed {
            since: tenths(now),
            listing: self.listing,
            due: self.due,
            is_quiet: self.is_quiet,
            began_on_lost_peer: self.began_on_lost_peer,
        }
    }
}
