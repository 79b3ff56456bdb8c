//! Ranks clients by their number of sessions.

use guideway_client::list::Page;
use guideway_client::{Client, RequestError};
use guideway_system::text::columns;
use guideway_wire::Computed;
use guideway_wire::session_group::GroupBody;
use serde_json::{Value, json};

use super::filter::Filter;
use super::live::collection_of;
use super::{size, warn};

/// The first `limit` clients as a table, and as items for JSON and YAML.
pub(super) async fn ranking(
    client: &Client,
    filter: &Filter,
    limit: usize,
) -> Result<(String, Vec<Value>), RequestError> {
    let groups = collection_of("sessiongroups", filter.namespace.as_deref());
    let path = filter.query(
        &groups,
        &[
            ("groupBy", "client"),
            ("rankBy", "sessions"),
            ("acrossNamespaces", "true"),
            ("limit", &limit.to_string()),
        ],
    );
    let (response, warnings) = client.get_warned(&path).await?;
    warn(&warnings);
    let groups = serde_json::from_value::<Page<Computed<GroupBody>>>(response)?.items;
    let clients = Vec::from_iter(groups.into_iter().map(|group| {
        let GroupBody { spec, status } = group.body;
        let bytes = status.bytes_from_client.saturating_add(status.bytes_from_endpoint);
        (spec.client.unwrap_or_default(), (status.sessions, bytes))
    }));
    let mut rows = vec![["SESSIONS", "BYTES", "CLIENT"].map(str::to_owned)];
    rows.extend(
        clients
            .iter()
            .map(|(ip, (count, bytes))| [count.to_string(), size::bytes(*bytes), ip.clone()]),
    );
    let items = clients
        .iter()
        .map(|(ip, (count, bytes))| json!({"client": ip, "sessions": count, "bytes": bytes}));
    Ok((columns::aligned(&rows, ""), items.collect()))
}
