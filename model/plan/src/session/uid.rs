//! The ID that a session keeps for life, on every node.

use std::fmt;
use std::str::FromStr;

use guideway_maglev::{Seed, hash};
use guideway_resources::settings::ForwardingMode;
use serde::{Deserialize, Serialize};

use super::SessionId;
use crate::node::Protocol;

/// A session's `status.id`. That of a forwarded session is the random ID of its flow. The proxy derives it from the session's name, and a
/// handover keeps it in the flow's labels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionUid(pub u64);

/// A malformed session ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the ID of a session has 16 hexadecimal digits")]
pub struct NoSessionUid;

impl SessionId {
    /// The ID of the session that the proxy has given this name.
    pub fn uid(&self) -> SessionUid {
        let local = self.local;
        let place = u64::from(local.index) << 32 | u64::from(local.generation);
        let worker = u64::from(local.worker) << 1 | u64::from(local.protocol == Protocol::Udp);
        let words = [self.node.0, self.incarnation.0, worker, place];
        SessionUid(hash(Seed([0; 16]), words.map(u64::to_le_bytes).as_flattened()))
    }

    /// Whether a session has this name now, or has had it on another node. A forwarded session's name has the upper half of its ID.
    pub fn is_name_of(&self, protocol: Protocol, uid: SessionUid) -> bool {
        protocol == self.local.protocol
            && match self.local.forwarding() {
                ForwardingMode::Proxy => uid == self.uid(),
                _ => uid.0 >> 32 == u64::from(self.local.generation),
            }
    }
}

impl SessionUid {
    /// `None` for the default, which stands for no ID.
    pub fn known(self) -> Option<SessionUid> {
        (self.0 != 0).then_some(self)
    }
}

impl fmt::Display for SessionUid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for SessionUid {
    type Err = NoSessionUid;

    fn from_str(text: &str) -> Result<SessionUid, NoSessionUid> {
        let is_valid = text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let number = u64::from_str_radix(text, 16).ok().filter(|_| is_valid);
        number.map(SessionUid).ok_or(NoSessionUid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_names_find_their_session_and_no_other() {
        let [proxied, other, forwarded] = ["1-ff-t0-2a-7", "2-ff-t0-2a-7", "1-ff-tffff-2a-89abcdef"]
            .map(|name| name.parse::<SessionId>().expect("a name"));
        let flow: SessionUid = "89abcdef00000001".parse().expect("an ID");
        let finds = |name: SessionId| [proxied.uid(), flow].map(|uid| name.is_name_of(Protocol::Tcp, uid));
        assert_eq!(
            [proxied, other, forwarded].map(finds),
            [[true, false], [false, false], [false, true]]
        );
        assert!(!forwarded.is_name_of(Protocol::Udp, flow));
        assert_eq!(flow.to_string(), "89abcdef00000001");
        assert_eq!("+9abcdef00000001".parse::<SessionUid>(), Err(NoSessionUid));
    }
}
