//! `SessionGroup` of `guideway.dev/v1alpha1`: live sessions of the cluster, added up by what they have in common.

use std::collections::BTreeMap;

use guideway_model::node::Protocol;
use guideway_model::{NodeId, State};
use serde_json::Value;

use super::query::Wanted;
use crate::context::Server;
use crate::context::session_cache::{self, Counted, SessionSnapshot};
use crate::http::blocking::blocking;
use crate::http::names::{node_name, protocol_name};
use crate::http::query::{Freshness, Parameters};
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::types::session_group::{GroupBody, GroupRates, GroupSpec, GroupStatus};
use crate::resources::types::{self, Metadata, TransportProtocol};

/// What sessions are grouped by unless something else is asked for.
const DEFAULT: &str = "route,endpoint";
/// Groups in one answer unless fewer are asked for; those through which least passes are left out.
const MOST: usize = 1000;

/// What sessions can have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Common {
    Client,
    Endpoint,
    Listener,
    Node,
    Protocol,
    Route,
}

const ALL: [(&str, Common); 6] = [
    ("client", Common::Client),
    ("endpoint", Common::Endpoint),
    ("listener", Common::Listener),
    ("node", Common::Node),
    ("protocol", Common::Protocol),
    ("route", Common::Route),
];

/// Sums of one group.
#[derive(Clone, Copy, Debug, Default)]
struct Sums {
    sessions: u64,
    bytes: [u64; 2],
    rates: [u64; 2],
}

/// The groups of the sessions that are selected.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let by = read(parameters.get("groupBy").unwrap_or(DEFAULT))?;
    let limit = parameters.limit()?.unwrap_or(MOST).min(MOST);
    let wanted = Wanted::read(parameters, target, MOST)?;
    let state = server.state(Freshness::Local).await?;
    let look = server.census.look(&server.cluster).await;
    let mut warnings = session_cache::missing(&state, &look);
    let target = target.clone();
    let found = blocking(move || {
        let groups = grouped(&state, &look, &wanted, &by);
        let left = groups.len().saturating_sub(limit);
        let shown = groups.into_iter().take(limit);
        let items: Vec<Value> = shown.map(|group| encode(&target, &look, group)).collect();
        (items, left)
    });
    let (items, left) = found.await?;
    if left > 0 {
        warnings.push(format!(
            "{left} more groups with lower throughput are not shown: group by fewer fields, or use a selector"
        ));
    }
    Ok(Listing {
        items,
        warnings,
        next: None,
    })
}

fn read(text: &str) -> Result<Vec<Common>, Status> {
    let refused = |word: &str| {
        let known: Vec<&str> = ALL.iter().map(|(name, _)| *name).collect();
        let word: String = word.chars().take(100).collect();
        Status::bad_request(format!(
            "groupBy: {word:?}: must be one or more of {}, without duplicates",
            known.join(", ")
        ))
    };
    let mut by = Vec::new();
    for word in text.split(',') {
        let found = ALL.iter().find(|(name, _)| *name == word);
        let (_, common) = found.ok_or_else(|| refused(word))?;
        if by.contains(common) {
            return Err(refused(word));
        }
        by.push(*common);
    }
    Ok(by)
}

/// A namespace, and the values that the sessions of a group have in common.
type Key = (String, Vec<String>);

/// The groups, with the names of their values; those through which most passes come first.
struct Group {
    namespace: String,
    values: Vec<(Common, String)>,
    sums: Sums,
}

fn grouped(state: &State, look: &SessionSnapshot, wanted: &Wanted, by: &[Common]) -> Vec<Group> {
    let mut groups: BTreeMap<Key, Sums> = BTreeMap::new();
    let mut nodes: BTreeMap<NodeId, String> = BTreeMap::new();
    let filter = wanted.filter();
    for counted in &look.sessions {
        let id = counted.id.node;
        let node = nodes.entry(id).or_insert_with(|| node_name(state, id));
        if !filter.wants_node(id, node) || !filter.matches(&counted.row) || !wanted.is_meant(counted.id) {
            continue;
        }
        let values = by.iter().map(|common| value(*common, counted, node)).collect();
        let sums = groups.entry((counted.row.namespace().to_owned(), values)).or_default();
        sums.sessions += 1;
        for side in [0, 1] {
            sums.bytes[side] = sums.bytes[side].saturating_add(counted.row.bytes[side]);
            sums.rates[side] = sums.rates[side].saturating_add(counted.rates[side]);
        }
    }
    let mut groups: Vec<Group> = groups
        .into_iter()
        .map(|((namespace, values), sums)| Group {
            namespace,
            values: by.iter().copied().zip(values).collect(),
            sums,
        })
        .collect();
    groups.sort_by_key(|group| {
        let passing = group.sums.rates[0].saturating_add(group.sums.rates[1]);
        std::cmp::Reverse((passing, group.sums.sessions))
    });
    groups
}

fn value(common: Common, counted: &Counted, node: &str) -> String {
    let row = &counted.row;
    match common {
        Common::Client => row.client.ip().to_string(),
        Common::Endpoint => row.endpoint.map(|endpoint| endpoint.to_string()).unwrap_or_default(),
        Common::Listener => format!(
            "{}/{}/{}",
            row.listener.namespace, row.listener.gateway, row.listener.listener
        ),
        Common::Node => node.to_owned(),
        Common::Protocol => protocol_name(row.id.protocol).to_owned(),
        Common::Route => row.route.to_string(),
    }
}

fn encode(target: &Target, look: &SessionSnapshot, group: Group) -> Value {
    let mut spec = GroupSpec::default();
    let mut name = Vec::new();
    for (common, value) in group.values {
        name.push(value.clone());
        if value.is_empty() {
            continue;
        }
        match common {
            Common::Client => spec.client = Some(value),
            Common::Endpoint => spec.endpoint = Some(value),
            Common::Listener => spec.listener = Some(value),
            Common::Node => spec.node = Some(value),
            Common::Protocol => {
                let mut protocols = [Protocol::Tcp, Protocol::Udp].into_iter();
                let protocol = protocols.find(|protocol| protocol_name(*protocol) == value);
                spec.protocol = protocol.map(TransportProtocol::from);
            }
            Common::Route => spec.route = Some(value),
        }
    }
    let name = name.join(" ");
    let status = GroupStatus {
        sessions: group.sums.sessions,
        bytes_from_client: group.sums.bytes[0],
        bytes_from_endpoint: group.sums.bytes[1],
        rates: GroupRates {
            bytes_from_client: group.sums.rates[0],
            bytes_from_endpoint: group.sums.rates[1],
            measured_milliseconds: look
                .over
                .map(|over| u64::try_from(over.as_millis()).unwrap_or(u64::MAX)),
        },
    };
    let uid = format!("sessiongroup-{}/{name}", group.namespace);
    let metadata = Metadata::namespaced(&group.namespace, name, uid);
    types::object(target, metadata, GroupBody { spec, status })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_groups_can_be_made_by_is_said() {
        assert_eq!(read("route,endpoint").expect("two"), [Common::Route, Common::Endpoint]);
        for text in ["", "route,", "route,route", "name"] {
            let refused = read(text).expect_err(text);
            assert!(
                refused.message().contains("must be one or more of client, endpoint"),
                "{text}"
            );
        }
    }
}
