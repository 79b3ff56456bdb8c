//! The version check between nodes. Every request and response names the highest cluster level that its sender
//! supports, and a peer below the level in force is refused in both directions: it gets no service, and its responses
//! count for no quorum.

use guideway_state::State;
use guideway_state::state::Applied;
use hyper::HeaderMap;
use tokio::sync::watch;

/// Absent from what Guideway 0.1.0 sends.
const HEADER: &str = "guideway-level";

/// The level that this node supports, and the one in force.
#[derive(Clone)]
pub(crate) struct Levels {
    supported: u32,
    /// `None` in a command, which has no replicated state.
    applied: Option<watch::Receiver<Applied>>,
}

/// A peer's binary does not support the cluster level.
#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster is at level {level} and the refused node's binary supports level {supported}: upgrade that node to Guideway {} or newer",
    State::first_version_of(*.level).unwrap_or("of the other nodes")
)]
pub(crate) struct TooOld {
    level: u32,
    supported: u32,
}

impl Levels {
    /// For a node that supports the level `supported`.
    pub(crate) fn of_node(supported: u32, applied: watch::Receiver<Applied>) -> Levels {
        let applied = Some(applied);
        Levels { supported, applied }
    }

    /// For a command, which accepts every peer.
    pub(crate) fn of_command(supported: u32) -> Levels {
        Levels {
            supported,
            applied: None,
        }
    }

    /// Adds the supported level to a request or response.
    pub(super) fn announce(&self, headers: &mut HeaderMap) {
        headers.insert(HEADER, self.supported.into());
    }

    /// Checks the sender of a request or response.
    pub(super) fn check(&self, headers: &HeaderMap) -> Result<(), TooOld> {
        let announced = headers.get(HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
        let supported = announced.unwrap_or(State::OLDEST_LEVEL);
        let level = self
            .applied
            .as_ref()
            .map_or(0, |applied| applied.borrow().state.level());
        if supported < level {
            return Err(TooOld { level, supported });
        }
        Ok(())
    }
}
