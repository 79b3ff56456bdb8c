//! The ACME challenges that this node answers.

use std::collections::BTreeMap;

use guideway_resources::resource::AcmeChallenge;
use serde::{Deserialize, Serialize};

/// The state of each committed challenge that this node has seen.
pub(crate) type ChallengeStates = BTreeMap<AcmeChallenge, ChallengeState>;

/// Whether a node answers a challenge, best first. Variant names are part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum ChallengeState {
    Answered,
    /// It does, but validation requests may not reach the responder for this reason.
    Doubtful(String),
    /// The node has not seen the challenge yet.
    Unknown,
    Failed(String),
}
