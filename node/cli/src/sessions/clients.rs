//! Ranks clients by their number of sessions.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use guideway_system::text::columns;
use serde_json::{Value, json};

use super::live::Session;
use super::size;

/// The first `limit` clients as a table, and as items for JSON and YAML.
pub(super) fn ranking(sessions: &[Session], limit: usize) -> (String, Vec<Value>) {
    let mut clients: BTreeMap<IpAddr, (usize, u64)> = BTreeMap::new();
    for session in sessions {
        if let Ok(client) = session.client.parse::<SocketAddr>() {
            let (count, bytes) = clients.entry(client.ip()).or_default();
            (*count, *bytes) = (*count + 1, bytes.saturating_add(session.total()));
        }
    }
    let mut clients = Vec::from_iter(clients);
    clients.sort_by_key(|(_, totals)| Reverse(*totals));
    clients.truncate(limit);
    let mut rows = vec![["SESSIONS", "BYTES", "CLIENT"].map(str::to_owned)];
    rows.extend(
        clients
            .iter()
            .map(|(ip, (count, bytes))| [count.to_string(), size::bytes(*bytes), ip.to_string()]),
    );
    let items = clients
        .iter()
        .map(|(ip, (count, bytes))| json!({"client": ip, "sessions": count, "bytes": bytes}));
    (columns::aligned(&rows, ""), items.collect())
}
