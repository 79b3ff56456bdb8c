//! Health of endpoints: what is checked, what a node finds, and what the cluster has agreed on.
//!
//! A check is named by what it says, so that equal checks of one endpoint are one, whichever routes ask for them. Each node
//! carries out every check, keeps an [`Opinion`] of its own, and reports it as a vote; [`State::apply`](crate::State::apply)
//! turns votes into a verdict (see [`crate::state`]).

mod passive;

use serde::{Deserialize, Serialize};

pub use self::passive::{Ejection, EjectionCause};
pub use guideway_resources::probe::{Check, DnsProbe, Exchange, HttpProbe, Passive, Probe, TlsProbe, Trust, Watched};

/// What one node found out by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Opinion {
    /// Whether the endpoint answers this node as it should.
    pub up: bool,
    /// Why so, for people; of a longer one the first [`Opinion::REASON_BYTES`] are kept.
    pub reason: String,
}

/// What the last probe of an endpoint came to on one node; never replicated, asked for when someone looks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LastProbe {
    /// Whether it passed.
    pub passed: bool,
    /// Why not, or why it could not be sent.
    pub reason: String,
    /// How long it took, in microseconds.
    pub took_us: u64,
    /// How long it has been over, in milliseconds.
    pub age_ms: u64,
}

/// What one node has met at an endpoint lately; never replicated, asked for when someone looks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Met {
    /// What its last probe came to; `None` before the first is over, and where nothing is asked.
    pub probe: Option<LastProbe>,
    /// Pools whose sessions it lets pass by, for what those before met there.
    pub ejections: Vec<Ejection>,
}

impl Opinion {
    /// Bytes of a reason that are kept.
    pub const REASON_BYTES: usize = 160;

    /// The same with a reason that is kept whole.
    pub fn bounded(mut self) -> Opinion {
        shorten(&mut self.reason, Opinion::REASON_BYTES);
        self
    }
}

/// Keeps the characters of a text that are within its first `bytes`.
pub fn shorten(text: &mut String, bytes: usize) {
    let mut end = bytes.min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.truncate(end);
}
