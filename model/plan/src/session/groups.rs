//! Sums sessions by common fields on each node, and merges the nodes' sums into one ranking.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{SessionFilter, SessionRow};
use crate::node::{NodeId, Protocol};
use crate::plan::ListenerName;

/// A request for the first groups of a ranking.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupQuery {
    /// Selects the sessions.
    pub filter: SessionFilter,
    /// The fields that the sessions of a group have in common.
    pub by: Vec<GroupField>,
    /// The order.
    pub rank: GroupRank,
    /// The most groups in a result.
    pub limit: usize,
    /// Restricts the result to these groups.
    pub only: Option<BTreeSet<GroupKey>>,
}

/// A field that sessions can be grouped by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each is the field of the same name in a GroupKey")]
pub enum GroupField {
    Namespace,
    Client,
    Endpoint,
    Listener,
    Node,
    Protocol,
    Route,
}

/// The order of groups, highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupRank {
    /// By the current rate in both directions, and then by the number of sessions.
    Throughput,
    /// By the number of sessions.
    Sessions,
}

/// The values that the sessions of a group have in common. The other fields are `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupKey {
    /// The client's IP address.
    pub client: Option<IpAddr>,
    /// The endpoint, once one is selected.
    pub endpoint: Option<SocketAddr>,
    /// The node.
    pub node: Option<NodeId>,
    /// The protocol.
    pub protocol: Option<Protocol>,
    /// `namespace/name` of the route; empty without one.
    pub route: Option<Arc<str>>,
    /// The listener.
    pub listener: Option<Arc<ListenerName>>,
    /// The namespace.
    pub namespace: Option<String>,
}

/// The totals of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSums {
    /// The number of sessions.
    pub sessions: u64,
    /// Bytes from the clients and from the endpoints.
    pub bytes: [u64; 2],
    /// The same per second.
    pub rates: [u64; 2],
}

/// The first groups of a ranking.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPage {
    /// In the order of the ranking.
    pub groups: Vec<(GroupKey, GroupSums)>,
    /// The number of further groups. After a merge of pages that have further groups, it is a lower bound.
    pub left: usize,
}

/// Collects groups while sessions are scanned.
#[derive(Debug)]
pub struct GroupBuilder<'a> {
    query: &'a GroupQuery,
    sums: BTreeMap<GroupKey, GroupSums>,
}

impl GroupQuery {
    /// Begins a page.
    pub fn builder(&self) -> GroupBuilder<'_> {
        GroupBuilder {
            query: self,
            sums: BTreeMap::new(),
        }
    }

    /// Adds the nodes' pages up.
    pub fn merge(&self, pages: Vec<GroupPage>) -> GroupPage {
        let largest = pages.iter().map(|page| page.groups.len() + page.left).max();
        let mut builder = self.builder();
        for (key, sums) in pages.into_iter().flat_map(|page| page.groups) {
            builder.add_sums(key, sums);
        }
        let mut page = builder.finish();
        page.left = page.left.max(largest.unwrap_or(0).saturating_sub(page.groups.len()));
        page
    }

    fn key(&self, node: NodeId, row: &SessionRow) -> GroupKey {
        let mut key = GroupKey::default();
        for field in &self.by {
            match field {
                GroupField::Namespace => key.namespace = Some(row.namespace().to_owned()),
                GroupField::Client => key.client = Some(row.client.ip()),
                GroupField::Endpoint => key.endpoint = row.endpoint,
                GroupField::Listener => key.listener = Some(Arc::clone(&row.listener)),
                GroupField::Node => key.node = Some(node),
                GroupField::Protocol => key.protocol = Some(row.id.protocol),
                GroupField::Route => key.route = Some(Arc::clone(&row.route)),
            }
        }
        key
    }
}

impl GroupBuilder<'_> {
    /// Counts a session of a node if it matches the query.
    pub fn add(&mut self, node: NodeId, row: &SessionRow) {
        if !self.query.filter.matches(row) {
            return;
        }
        let key = self.query.key(node, row);
        if self.query.only.as_ref().is_none_or(|only| only.contains(&key)) {
            let sums = GroupSums {
                sessions: 1,
                bytes: row.bytes,
                rates: row.rates,
            };
            self.add_sums(key, sums);
        }
    }

    /// The page. Ties are in the order of the keys, so that groups keep their places.
    pub fn finish(self) -> GroupPage {
        let mut groups = Vec::from_iter(self.sums);
        groups.sort_by_key(|(_, sums)| match self.query.rank {
            GroupRank::Throughput => Reverse((sums.rates[0].saturating_add(sums.rates[1]), sums.sessions)),
            GroupRank::Sessions => Reverse((sums.sessions, 0)),
        });
        let left = groups.len().saturating_sub(self.query.limit);
        groups.truncate(self.query.limit);
        GroupPage { groups, left }
    }

    fn add_sums(&mut self, key: GroupKey, more: GroupSums) {
        let sums = self.sums.entry(key).or_default();
        sums.sessions += more.sessions;
        for side in [0, 1] {
            sums.bytes[side] = sums.bytes[side].saturating_add(more.bytes[side]);
            sums.rates[side] = sums.rates[side].saturating_add(more.rates[side]);
        }
    }
}
