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
use crate::node::{BindResult, Incarnation, NodeFacts, NodeFigures, NodeId, Role, SocketKey};

/// A member as the replicated state knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// What it said when it last started; a joined node that never started has what `join` said.
    pub facts: NodeFacts,
    /// The current start; `None` until the node has started once.
    pub incarnation: Option<Incarnation>,
    /// Whether the cluster agrees that it is alive.
    pub live: bool,
    /// When it joined.
    pub joined: UnixMillis,
    /// When `live` last flipped.
    pub since: UnixMillis,
    /// SHA-256 of the public keys by which other members know it; without any, none lets it in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<Digest>,
    /// Socket groups this node has reported on. A persistent map: one report must not cost a copy of all others.
    #[serde(with = "pairs")]
    pub binds: OrdMap<SocketKey, BindResult>,
    /// What it has found in the traffic of its listeners.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty", with = "pairs")]
    pub findings: OrdMap<Subject, Vec<Finding>>,
    /// Listener addresses that its kernel does not route as local. Always empty at cluster level 6.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub nonlocal_addresses: Arc<BTreeSet<IpAddr>>,
    /// What it reports about floating addresses. Always empty at cluster level 6.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty", with = "pairs")]
    pub addresses: OrdMap<IpAddr, AddressReport>,
}

/// A member as the API shows it.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeView {
    /// Its number.
    pub id: NodeId,
    /// What is replicated about it.
    pub record: NodeRecord,
    /// What it is in the Raft group, as the asked node sees it.
    pub role: Role,
    /// Its own figures; `None` if it did not answer in time.
    pub figures: Option<NodeFigures>,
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
