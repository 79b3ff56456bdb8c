//! The replicated record of a cluster member.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use guideway_resources::meta::UnixMillis;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::diagnosis::{Finding, Subject};
use crate::digest::Digest;
use crate::floating::AddressReport;
use crate::node::{BindResult, Incarnation, NodeId, NodeInfo, NodeStats, Role, SocketKey};

/// A member's replicated record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The metadata from its last startup, or from `join` if it has never started.
    pub facts: NodeInfo,
    /// The current incarnation; `None` until the first startup.
    pub incarnation: Option<Incarnation>,
    /// Whether the cluster agrees that it is alive.
    pub live: bool,
    /// When it joined.
    pub joined: UnixMillis,
    /// When `live` last flipped.
    pub since: UnixMillis,
    /// SHA-256 of the public keys that authenticate it. If empty, peers reject it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<Digest>,
    /// Bind results by socket group. A persistent map, so that a report does not copy the other entries.
    #[serde(with = "pairs")]
    pub binds: OrdMap<SocketKey, BindResult>,
    /// The problems that it has diagnosed in its traffic.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty", with = "pairs")]
    pub findings: OrdMap<Subject, Vec<Finding>>,
    /// Listener addresses that its kernel does not route as local.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub nonlocal_addresses: Arc<BTreeSet<IpAddr>>,
    /// Its floating address reports.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty", with = "pairs")]
    pub addresses: OrdMap<IpAddr, AddressReport>,
}

/// A node keeps its connections through a pause of three seconds. This is that time after it was marked down, with a margin.
const PAUSE_MS: u64 = 4000;

impl NodeRecord {
    /// Whether it is down, but may only be paused and still have its sessions.
    pub fn may_be_paused(&self, now: UnixMillis) -> bool {
        !self.live && self.incarnation.is_some() && now.0 < self.since.0.saturating_add(PAUSE_MS)
    }
}

/// A member as the API shows it.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeView {
    /// The node ID.
    pub id: NodeId,
    /// The replicated record.
    pub record: NodeRecord,
    /// Its Raft role, according to the queried node.
    pub role: Role,
    /// Its statistics; `None` if the request timed out.
    pub figures: Option<NodeStats>,
    /// When it last answered a ping of the queried node.
    pub last_answer: Option<UnixMillis>,
}

/// JSON has no maps with structured keys, so such a map is a list of pairs, in the map's order.
mod pairs {
    use imbl::OrdMap;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<K: Serialize + Ord, V: Serialize, S: Serializer>(
        map: &OrdMap<K, V>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(map.iter())
    }

    pub(crate) fn deserialize<'de, K, V, D>(deserializer: D) -> Result<OrdMap<K, V>, D::Error>
    where
        K: Deserialize<'de> + Ord + Clone,
        V: Deserialize<'de> + Clone,
        D: Deserializer<'de>,
    {
        let pairs = Vec::<(K, V)>::deserialize(deserializer)?;
        Ok(pairs.into_iter().collect())
    }
}
