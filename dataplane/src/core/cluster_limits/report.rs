//! The message that nodes exchange. It is encoded by position, so any change needs a new [`Report::VERSION`].

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use guideway_plan::NodeId;
use guideway_plan::plan::{ListenerName, PoolId};
use serde::{Deserialize, Serialize};

/// Stands for the client in a limit that is not per client.
pub const ALL_CLIENTS: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// Sessions by endpoint, of the pools whose least connections counts the whole cluster.
pub type Loads = BTreeMap<PoolId, BTreeMap<SocketAddr, u64>>;

/// Identifies a limit on every node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LimitKey {
    /// The connections of a listener.
    Listener(ListenerName),
    /// The connections of each client of a listener.
    Client(ListenerName),
    /// The connections of a route.
    Route(PoolId),
    /// The connections of a route to one endpoint.
    Endpoint(PoolId, SocketAddr),
    /// The rate of a listener's new sessions.
    ListenerRate(ListenerName),
    /// The rate of each client's new sessions.
    ClientRate(ListenerName),
}

/// A node's whole state, as request and as response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The sender.
    pub node: NodeId,
    /// The sender's process.
    pub process: u64,
    /// Orders the reports of one process.
    pub sequence: u64,
    /// The peers that the sender has heard lately.
    pub heard: Vec<NodeId>,
    /// By limit and client. What is absent has the base share as its claim.
    pub limits: BTreeMap<LimitKey, BTreeMap<IpAddr, Usage>>,
    /// For least connections.
    pub loads: Loads,
}

/// One node's part in one limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// Open connections, or tokens that have not been refilled.
    pub used: u32,
    /// The node does not use more than this before its peers have seen a higher claim.
    pub claim: u32,
    /// Sessions that wait for a share.
    pub waiting: u32,
    /// Recent attempts, as a decaying weight.
    pub attempts: u32,
    /// Recent refusals, as a decaying count.
    pub refusals: u32,
    /// Whether the peers must report their parts too.
    pub is_active: bool,
}

impl LimitKey {
    /// Whether each client has the limit to itself.
    pub fn is_per_client(&self) -> bool {
        matches!(self, LimitKey::Client(_) | LimitKey::ClientRate(_))
    }

    /// The namespace of a per-client limit.
    pub(super) fn per_client_namespace(&self) -> Option<&str> {
        match self {
            LimitKey::Client(listener) | LimitKey::ClientRate(listener) => Some(&listener.namespace),
            LimitKey::Listener(_) | LimitKey::ListenerRate(_) | LimitKey::Route(_) | LimitKey::Endpoint(..) => None,
        }
    }

    /// `pools` has the namespace of each pool.
    pub(crate) fn namespace<'a>(&'a self, pools: &'a BTreeMap<PoolId, String>) -> &'a str {
        match self {
            LimitKey::Listener(listener)
            | LimitKey::Client(listener)
            | LimitKey::ListenerRate(listener)
            | LimitKey::ClientRate(listener) => &listener.namespace,
            LimitKey::Route(pool) | LimitKey::Endpoint(pool, _) => pools.get(pool).map_or("", String::as_str),
        }
    }

    /// Whether it is a token bucket.
    pub fn is_rate(&self) -> bool {
        matches!(self, LimitKey::ListenerRate(_) | LimitKey::ClientRate(_))
    }
}

impl Report {
    /// The first byte of an encoded report. No other peer request begins with it.
    pub const VERSION: u8 = 0x10;

    /// The longest request that the peer transport carries.
    pub(super) const MAX_REQUEST_BYTES: usize = 1 << 20;

    /// Omits limits until the report fits a request, dividing the bytes max-min fairly between the namespaces. Returns the
    /// namespaces that have lost some.
    ///
    /// Without a request no limit gets a share. Responses may be longer and stay complete, but between two of them a peer
    /// takes an omitted claim for the base share, so that limit can be exceeded.
    pub(crate) fn fit_request(&mut self, pools: &BTreeMap<PoolId, String>) -> BTreeSet<String> {
        let mut excess =
            (size_of_val(&Report::VERSION) + encoded_bytes(self)).saturating_sub(Report::MAX_REQUEST_BYTES);
        let mut namespaces = BTreeSet::new();
        if excess == 0 {
            return namespaces;
        }
        let mut totals: BTreeMap<&str, usize> = BTreeMap::new();
        let ranked = self.limits.iter().map(|entry| {
            let (bytes, total) = (
                encoded_bytes(&entry),
                totals.entry(entry.0.namespace(pools)).or_default(),
            );
            *total += bytes;
            (*total, bytes, entry.0.clone())
        });
        let mut ranked: BinaryHeap<(usize, usize, LimitKey)> = ranked.collect();
        while excess > 0
            && let Some((_, bytes, key)) = ranked.pop()
        {
            excess = excess.saturating_sub(bytes);
            self.limits.remove(&key);
            namespaces.insert(key.namespace(pools).to_owned());
        }
        namespaces
    }

    /// Its bytes on the peer transport.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_extend(self, vec![Report::VERSION]).unwrap_or_default()
    }

    /// `None` if the bytes are no report of this version.
    pub fn decode(bytes: &[u8]) -> Option<Report> {
        postcard::from_bytes(bytes.strip_prefix(&[Report::VERSION])?).ok()
    }
}

fn encoded_bytes(value: &impl Serialize) -> usize {
    postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default()).unwrap_or(0)
}
