//! `SessionGroup` of `guideway.dev/v1alpha1`: the cluster's active sessions, aggregated by common fields. Each node sums its own.

use guideway_plan::NodeId;
use guideway_plan::session::{GroupField, GroupKey, GroupPage, GroupQuery, GroupRank, GroupSums};
use guideway_state::State;
use serde_json::Value;

use super::encode::RATE_SPAN_MS;
use super::query::SessionSelection;
use crate::context::Server;
use crate::http::names::{MISSING, node_name, protocol_name};
use crate::http::query::{Freshness, Parameters};
use crate::http::status::Status;
use crate::ports::{Cluster, FoundGroups};
use crate::request::target::Target;
use crate::resources::computed::Listing;
use crate::resources::types::session_group::{GroupBody, GroupRates, GroupSpec, GroupStatus};
use crate::resources::types::{self, Metadata};

/// The default `groupBy`.
const DEFAULT: &str = "route,endpoint";
/// Maximum groups in a response. The last of the ranking are omitted.
const MAX_GROUPS: usize = 1000;
/// Maximum groups from one node. A group that is not among these on any node is taken not to be among the first of the cluster.
const MAX_CANDIDATES: usize = 2 * MAX_GROUPS;

const ALL: [(&str, GroupField); 6] = [
    ("client", GroupField::Client),
    ("endpoint", GroupField::Endpoint),
    ("listener", GroupField::Listener),
    ("node", GroupField::Node),
    ("protocol", GroupField::Protocol),
    ("route", GroupField::Route),
];

/// The groups of the sessions that are selected.
pub(crate) async fn find(server: &Server, target: &Target, parameters: &Parameters) -> Result<Listing, Status> {
    let mut by = read(parameters.get("groupBy").unwrap_or(DEFAULT))?;
    if target.namespace.is_some() || !parameters.flag("acrossNamespaces")? {
        by.push(GroupField::Namespace);
    }
    let state = server.state(Freshness::Local).await?;
    let selection = SessionSelection::read(&state, parameters, target, MAX_GROUPS)?;
    let (rank, lower) = match parameters.get("rankBy") {
        None | Some("throughput") => (GroupRank::Throughput, "lower throughput"),
        Some("sessions") => (GroupRank::Sessions, "fewer sessions"),
        Some(_) => return Err(Status::bad_request("rankBy: must be throughput or sessions")),
    };
    let query = GroupQuery {
        filter: selection.filter_in(&state),
        by,
        rank,
        limit: parameters.limit()?.unwrap_or(MAX_GROUPS).min(MAX_GROUPS),
        only: None,
    };
    let (page, silent) = match selection.is_filter_only() {
        true => from_nodes(&*server.cluster, &query).await,
        false => from_list(&*server.cluster, &state, &query, selection.clone()).await,
    };
    let mut warnings = Vec::from_iter(selection.missing_nodes(&state, &silent, MISSING));
    // The end of the list is no news to a caller that has set its length.
    if page.left > 0 && query.limit == MAX_GROUPS {
        warnings.push(format!(
            "at least {} more groups with {lower} are not shown: group by fewer fields, or use a selector",
            page.left
        ));
    }
    let groups = page.groups.iter();
    Ok(Listing {
        items: groups
            .map(|(key, sums)| encode(&state, target, &query.by, key, sums))
            .collect(),
        warnings,
        next: None,
    })
}

/// Returns the ranking, and the nodes that did not respond.
async fn from_nodes(cluster: &dyn Cluster, query: &GroupQuery) -> (GroupPage, Vec<NodeId>) {
    let candidates = GroupQuery {
        limit: MAX_CANDIDATES,
        ..query.clone()
    };
    let FoundGroups { pages, mut silent } = cluster.session_groups(candidates).await;
    let is_spread = pages.iter().filter(|page| !page.groups.is_empty()).count() > 1;
    let is_cut = pages.iter().any(|page| page.left > 0);
    let mut page = query.merge(pages);
    if is_spread && is_cut {
        // A node may have left out its share of a leading group.
        let leading = GroupQuery {
            only: Some(page.groups.iter().map(|(key, _)| key.clone()).collect()),
            ..query.clone()
        };
        let found = cluster.session_groups(leading).await;
        page.groups = query.merge(found.pages).groups;
        silent.extend(found.silent);
    }
    (page, silent)
}

/// The same from the list of all selected sessions.
async fn from_list(
    cluster: &dyn Cluster,
    state: &State,
    query: &GroupQuery,
    selection: SessionSelection,
) -> (GroupPage, Vec<NodeId>) {
    let (mut selection, mut groups, mut silent) = (selection.whole(), query.builder(), Vec::new());
    loop {
        let mut found = selection.page(cluster, state).await;
        silent.append(&mut found.silent);
        for session in &found.page.sessions {
            groups.add(session.id.node, &session.row);
        }
        if !selection.advance(&found.page) {
            return (groups.finish(), silent);
        }
    }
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

fn encode(state: &State, target: &Target, by: &[GroupField], key: &GroupKey, sums: &GroupSums) -> Value {
    let spec = GroupSpec {
        client: key.client.map(|client| client.to_string()),
        listener: (key.listener.as_ref()).map(|name| format!("{}/{}/{}", name.namespace, name.gateway, name.listener)),
        node: key.node.map(|node| node_name(state, node)),
        protocol: key.protocol.map(Into::into),
        route: (key.route.as_deref().map(str::to_owned)).filter(|route| !route.is_empty()),
        endpoint: key.endpoint.map(|endpoint| endpoint.to_string()),
    };
    let values = by.iter().filter_map(|field| {
        let value = match field {
            GroupField::Namespace => return None,
            GroupField::Client => spec.client.as_deref(),
            GroupField::Endpoint => spec.endpoint.as_deref(),
            GroupField::Listener => spec.listener.as_deref(),
            GroupField::Node => spec.node.as_deref(),
            GroupField::Protocol => key.protocol.map(protocol_name),
            GroupField::Route => spec.route.as_deref(),
        };
        Some(value.unwrap_or_default())
    });
    let name = Vec::from_iter(values).join(" ");
    let status = GroupStatus {
        sessions: sums.sessions,
        bytes_from_client: sums.bytes[0],
        bytes_from_endpoint: sums.bytes[1],
        rates: GroupRates {
            bytes_from_client: sums.rates[0],
            bytes_from_endpoint: sums.rates[1],
            measured_milliseconds: RATE_SPAN_MS,
        },
    };
    let metadata = Metadata {
        uid: format!("sessiongroup-{}/{name}", key.namespace.as_deref().unwrap_or_default()),
        name,
        namespace: key.namespace.clone(),
        ..Metadata::default()
    };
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
