//! `SessionGroup` of `guideway.dev/v1alpha1`: the cluster's active sessions, aggregated by common fields.

use std::collections::BTreeMap;

use guideway_plan::NodeId;
use guideway_plan::node::Protocol;
use guideway_state::State;
use serde_json::Value;

use super::query::SessionSelection;
use crate::context::Server;
use crate::context::session_cache::{self, SessionSample, SessionSnapshot};
use crate::http::blocking::blocking;
use crate::http::names::{node_name, protocol_name};
use crate::http::query::{Freshness, Parameters};
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::types::session_group::{GroupBody, GroupRates, GroupSpec, GroupStatus};
use crate::resources::types::{self, Metadata, TransportProtocol};

/// The default `groupBy`.
const DEFAULT: &str = "route,endpoint";
/// Maximum groups in a response. Those with the lowest throughput are omitted.
const MAX_GROUPS: usize = 1000;

/// A field that sessions can be grouped by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GroupField {
    Client,
    Endpoint,
    Listener,
    Node,
    Protocol,
    Route,
}

const ALL: [(&str, GroupField); 6] = [
    ("client", GroupField::Client),
    ("endpoint", GroupField::Endpoint),
    ("listener", GroupField::Listener),
    ("node", GroupField::Node),
    ("protocol", GroupField::Protocol),
    ("route", GroupField::Route),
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
    let limit = parameters.limit()?.unwrap_or(MAX_GROUPS).min(MAX_GROUPS);
    let state = server.state(Freshness::Local).await?;
    let selection = SessionSelection::read(&state, parameters, target, MAX_GROUPS)?;
    let by_sessions = match parameters.get("rankBy") {
        None | Some("throughput") => false,
        Some("sessions") => true,
        Some(_) => return Err(Status::bad_request("rankBy: must be throughput or sessions")),
    };
    let snapshot = server.session_cache.snapshot(&server.cluster).await;
    let mut warnings = session_cache::missing(&state, &snapshot);
    let target = target.clone();
    let found = blocking(move || {
        let mut groups = grouped(&state, &snapshot, &selection, &by);
        if by_sessions {
            groups.sort_by_key(|group| std::cmp::Reverse(group.sums.sessions));
        }
        let left = groups.len().saturating_sub(limit);
        let shown = groups.into_iter().take(limit);
        let items: Vec<Value> = shown.map(|group| encode(&target, &snapshot, group)).collect();
        (items, left)
    });
    let (items, left) = found.await?;
    if left > 0 && !by_sessions {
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

fn read(text: &str) -> Result<Vec<GroupField>, Status> {
    let refused = |label: &str| {
        let known: Vec<&str> = ALL.iter().map(|(name, _)| *name).collect();
        let label: String = label.chars().take(100).collect();
        Status::bad_request(format!(
            "groupBy: {label:?}: must be one or more of {}, without duplicates",
            known.join(", ")
        ))
    };
    let mut by = Vec::new();
    for label in text.split(',') {
        let found = ALL.iter().find(|(name, _)| *name == label);
        let (_, field) = found.ok_or_else(|| refused(label))?;
        if by.contains(field) {
            return Err(refused(label));
        }
        by.push(*field);
    }
    Ok(by)
}

/// A namespace, and the values that the sessions of a group have in common.
type Key = (String, Vec<String>);

/// A group's field values and totals.
struct Group {
    namespace: String,
    values: Vec<(GroupField, String)>,
    sums: Sums,
}

fn grouped(state: &State, snapshot: &SessionSnapshot, selection: &SessionSelection, by: &[GroupField]) -> Vec<Group> {
    let mut groups: BTreeMap<Key, Sums> = BTreeMap::new();
    let mut nodes: BTreeMap<NodeId, String> = BTreeMap::new();
    let filter = selection.filter_in(state);
    for sample in &snapshot.sessions {
        let id = sample.id.node;
        let node = nodes.entry(id).or_insert_with(|| node_name(state, id));
        if !filter.wants_node(id, node) || !filter.matches(&sample.row) || !selection.selects(sample.id) {
            continue;
        }
        let values = by.iter().map(|field| value(*field, sample, node)).collect();
        let sums = groups.entry((sample.row.namespace().to_owned(), values)).or_default();
        sums.sessions += 1;
        for side in [0, 1] {
            sums.bytes[side] = sums.bytes[side].saturating_add(sample.row.bytes[side]);
            sums.rates[side] = sums.rates[side].saturating_add(sample.rates[side]);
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
        let throughput = group.sums.rates[0].saturating_add(group.sums.rates[1]);
        std::cmp::Reverse((throughput, group.sums.sessions))
    });
    groups
}

fn value(field: GroupField, sample: &SessionSample, node: &str) -> String {
    let row = &sample.row;
    match field {
        GroupField::Client => row.client.ip().to_string(),
        GroupField::Endpoint => row.endpoint.map(|endpoint| endpoint.to_string()).unwrap_or_default(),
        GroupField::Listener => format!(
            "{}/{}/{}",
            row.listener.namespace, row.listener.gateway, row.listener.listener
        ),
        GroupField::Node => node.to_owned(),
        GroupField::Protocol => protocol_name(row.id.protocol).to_owned(),
        GroupField::Route => row.route.to_string(),
    }
}

fn encode(target: &Target, snapshot: &SessionSnapshot, group: Group) -> Value {
    let mut spec = GroupSpec::default();
    let mut name = Vec::new();
    for (field, value) in group.values {
        name.push(value.clone());
        if value.is_empty() {
            continue;
        }
        match field {
            GroupField::Client => spec.client = Some(value),
            GroupField::Endpoint => spec.endpoint = Some(value),
            GroupField::Listener => spec.listener = Some(value),
            GroupField::Node => spec.node = Some(value),
            GroupField::Protocol => {
                let mut protocols = [Protocol::Tcp, Protocol::Udp].into_iter();
                let protocol = protocols.find(|protocol| protocol_name(*protocol) == value);
                spec.protocol = protocol.map(TransportProtocol::from);
            }
            GroupField::Route => spec.route = Some(value),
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
            measured_milliseconds: snapshot
                .rate_window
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
    fn invalid_group_by_lists_supported_fields() {
        assert_eq!(
            read("route,endpoint").expect("two"),
            [GroupField::Route, GroupField::Endpoint]
        );
        for text in ["", "route,", "route,route", "name"] {
            let refused = read(text).expect_err(text);
            assert!(
                refused.message().contains("must be one or more of client, endpoint"),
                "{text}"
            );
        }
    }
}
