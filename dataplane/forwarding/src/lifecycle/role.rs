//! A node's role in an open flow, and its changes. Times are in [`tenths`](super::tenths) of a second.

use super::{Peers, from_tenths, next_tenth};
use crate::lifetime::SECOND;
use crate::session::Reason;

/// The longest wait for the peers' answers. It is longer than a silent peer needs to count as lost.
const ANSWER_TIMEOUT: i64 = 5 * SECOND;

/// The fields of the variants:
///
/// - `order`: the reason for which the flow closes once the peers have answered.
/// - `asked`: since when the node has been waiting for the peers.
/// - `ends_by_silence`: whether it is a DirectReturn connection that the node closes after some silence, because its client has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    Replica,
    /// A replica that was asked to close the flow, and has not claimed it or has lost its claim.
    Deferring {
        order: Reason,
        asked: u32,
    },
    /// It lists the session, and needs the peers' answers before it closes the flow.
    Claimant {
        order: Option<Reason>,
        asked: u32,
        ends_by_silence: bool,
    },
    /// It has carried the flow from the start, and so closes it at once.
    Creator {
        ends_by_silence: bool,
    },
}

impl Role {
    pub(super) const CREATOR: Role = Role::Creator { ends_by_silence: false };

    pub(super) fn is_carrier(self) -> bool {
        matches!(self, Role::Claimant { .. } | Role::Creator { .. })
    }

    pub(super) fn order(self) -> Option<Reason> {
        match self {
            Role::Deferring { order, .. } => Some(order),
            Role::Claimant { order, .. } => order,
            Role::Replica | Role::Creator { .. } => None,
        }
    }

    pub(super) fn ends_by_silence(self) -> bool {
        match self {
            Role::Claimant { ends_by_silence, .. } | Role::Creator { ends_by_silence } => ends_by_silence,
            Role::Replica | Role::Deferring { .. } => false,
        }
    }

    pub(super) fn may_close(self, now: i64, peers: &impl Peers) -> bool {
        match self {
            Role::Replica | Role::Deferring { .. } => false,
            Role::Claimant { asked, .. } => peers.confirmed() >= from_tenths(asked) || has_timed_out(asked, now),
            Role::Creator { .. } => true,
        }
    }

    /// Whether it has left its request to a peer for too long.
    pub(super) fn is_overdue(self, now: i64) -> bool {
        matches!(self, Role::Deferring { asked, .. } if has_timed_out(asked, now))
    }

    /// After the node has asked its peers for their counts.
    pub(super) fn awaiting_answers(self, now: i64) -> Role {
        Role::Claimant {
            order: self.order(),
            asked: next_tenth(now),
            ends_by_silence: self.ends_by_silence(),
        }
    }

    /// After a request to close the flow that has to wait.
    pub(super) fn with_order(self, order: Reason, now: i64) -> Role {
        let asked = next_tenth(now);
        match self {
            Role::Replica | Role::Deferring { .. } => Role::Deferring { order, asked },
            Role::Claimant { ends_by_silence, .. } | Role::Creator { ends_by_silence } => Role::Claimant {
                order: Some(order),
                asked,
                ends_by_silence,
            },
        }
    }

    pub(super) fn without_order(self) -> Role {
        match self {
            Role::Deferring { .. } => Role::Replica,
            Role::Claimant {
                asked, ends_by_silence, ..
            } => Role::Claimant {
                order: None,
                asked,
                ends_by_silence,
            },
            Role::Replica | Role::Creator { .. } => self,
        }
    }

    /// After a peer's higher claim. A request to close the flow stays, in case that peer does not close it.
    pub(super) fn superseded(self) -> Role {
        match self {
            Role::Replica | Role::Deferring { .. } => self,
            Role::Claimant {
                order: Some(order),
                asked,
                ..
            } => Role::Deferring { order, asked },
            Role::Claimant { order: None, .. } | Role::Creator { .. } => Role::Replica,
        }
    }
}

fn has_timed_out(asked: u32, now: i64) -> bool {
    now >= from_tenths(asked) + ANSWER_TIMEOUT
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its next tenth is 21.
    const NOW: i64 = 2 * SECOND;
    const EARLIER: Reason = Reason::Killed;
    const NEW: Reason = Reason::EndpointGone;

    fn deferring(order: Reason, asked: u32) -> Role {
        Role::Deferring { order, asked }
    }

    fn claimant(order: Option<Reason>, asked: u32, ends_by_silence: bool) -> Role {
        Role::Claimant {
            order,
            asked,
            ends_by_silence,
        }
    }

    #[test]
    fn every_role_follows_every_change() {
        let replica = Role::Replica;
        let creator = Role::Creator { ends_by_silence: true };
        let waiting = deferring(EARLIER, 5);
        let (claimed, closing) = (claimant(None, 5, true), claimant(Some(EARLIER), 5, true));
        let ordered = claimant(Some(NEW), 21, true);
        #[rustfmt::skip]
        let table = [
            // before  awaiting answers                    with an order       without  superseded
            (replica, [claimant(None, 21, false),          deferring(NEW, 21), replica, replica]),
            (waiting, [claimant(Some(EARLIER), 21, false), deferring(NEW, 21), replica, waiting]),
            (claimed, [claimant(None, 21, true),           ordered,            claimed, replica]),
            (closing, [claimant(Some(EARLIER), 21, true),  ordered,            claimed, deferring(EARLIER, 5)]),
            (creator, [claimant(None, 21, true),           ordered,            creator, replica]),
        ];
        for (role, expected) in table {
            let changed = [
                role.awaiting_answers(NOW),
                role.with_order(NEW, NOW),
                role.without_order(),
                role.superseded(),
            ];
            assert_eq!(changed, expected, "{role:?}");
        }
    }

    #[test]
    fn request_that_was_left_to_a_peer_is_overdue_after_the_timeout() {
        let role = deferring(EARLIER, 10);
        assert!(!role.is_overdue(SECOND + ANSWER_TIMEOUT - 1));
        assert!(role.is_overdue(SECOND + ANSWER_TIMEOUT));
    }
}
