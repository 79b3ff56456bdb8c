//! Wire format of vote requests. It is not openraft's own, because nodes of two releases must read it during an upgrade.

use serde::{Deserialize, Serialize};

use crate::runtime::raft_types::{LogId, Types, Vote};

type Request = openraft::raft::VoteRequest<Types>;

/// A request for a vote or a pre-vote.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether a leader has asked the candidate to take over.
    leadership_transfer: bool,
}

impl From<Request> for VoteRequest {
    fn from(request: Request) -> VoteRequest {
        VoteRequest {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }
}

impl VoteRequest {
    /// The request as a voter whose vote is `own` handles it.
    ///
    /// A transfer overrides the lease of whichever leader the voter follows. That is safe, because no read relies on a lease.
    pub(crate) fn for_voter(self, own: Vote) -> Request {
        Request {
            vote: self.vote,
            last_log_id: self.last_log_id,
            leadership_transfer_from: self.leadership_transfer.then_some(own),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_transfer_keeps_its_released_form_and_overrides_the_lease() {
        let released = json!({
            "vote": {"leader_id": {"term": 4, "node_id": 2}, "committed": false},
            "last_log_id": {"leader_id": {"term": 3, "node_id": 1}, "index": 9},
            "leadership_transfer": true,
        });
        let own = Vote::new_committed(3, 1);
        let received: VoteRequest = serde_json::from_value(released.clone()).expect("a vote request");
        let request = received.for_voter(own);
        assert_eq!(request.leadership_transfer_from, Some(own));
        assert_eq!(json!(VoteRequest::from(request)), released);

        let ordinary = VoteRequest::from(Request::new(Vote::new(4, 2), None));
        assert_eq!(ordinary.for_voter(own).leadership_transfer_from, None);
    }
}
