//! The version check between nodes. Every request and response names the highest cluster level that its sender
//! supports, and a peer below the level in force, or below the lowest that is served, is refused in both directions: it gets no service, and its responses
//! count for no quorum.

use guideway_resources::level;
use guideway_state::state::Applied;
use hyper::HeaderMap;
use tokio::sync::watch;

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
    "the cluster needs level {level} and the refused node's binary supports level {supported}: upgrade that node to Guideway {} or newer",
    level::release(*.level).version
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
        let supported = announced.unwrap_or(level::OLDEST);
        let Some(applied) = &self.applied else {
            return Ok(());
        };
        let level = applied.borrow().state.level().max(level::PREVIOUS);
        if supported < level {
            return Err(TooOld { level, supported });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_below_the_served_level_is_refused_whatever_the_cluster_has() {
        let node = Levels::of_node(level::CURRENT, watch::channel(Applied::default()).1);
        let check = |supported| {
            let mut headers = HeaderMap::new();
            Levels::of_command(supported).announce(&mut headers);
            node.check(&headers).map_err(|error| error.to_string())
        };
        assert_eq!(check(level::PREVIOUS), Ok(()));
        let refusal = check(level::PREVIOUS - 1).expect_err("too old");
        assert!(
            refusal.ends_with("upgrade that node to Guideway 0.7.0 or newer"),
            "{refusal}"
        );
        assert!(
            node.check(&HeaderMap::new()).is_err(),
            "the first release announces no level"
        );
    }
}
