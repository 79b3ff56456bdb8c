//! Fetches sessions from the API and formats them.

use std::net::SocketAddr;

use guideway_client::Client;
use guideway_client::RequestError;
use guideway_client::list::Page;
use guideway_system::text::columns;
use guideway_system::text::percent::encoded;
use guideway_wire::session::SessionBody;
use guideway_wire::{Computed, name_of};
use serde::Deserialize;
use serde_json::Value;

use super::filter::Filter;
use super::{SessionsError, size, warn};

const GROUP: &str = "/apis/guideway.dev/v1alpha1";

/// The API's maximum page size.
const PAGE: usize = 10_000;

/// The displayed fields of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Session {
    pub(super) name: String,
    pub(super) namespace: String,
    node: String,
    protocol: String,
    listener: String,
    route: String,
    pub(super) client: String,
    endpoint: String,
    source: String,
    sni: String,
    why: String,
    state: String,
    /// `yes`, or `no` with the reason.
    survives: String,
    age_seconds: u64,
    idle_seconds: u64,
    /// From the client, from the endpoint.
    bytes: [u64; 2],
    /// The same per second.
    rates: [u64; 2],
    /// False with DirectReturn, whose replies bypass the node.
    sees_replies: bool,
}

/// Sessions of a list.
#[derive(Debug, Default)]
pub(super) struct Listed {
    /// The raw API objects.
    pub(super) items: Vec<Value>,
    /// Whether there are more.
    pub(super) more: bool,
}

/// The collection of a namespace, or of all.
pub(super) fn collection(namespace: Option<&str>) -> String {
    collection_of("sessions", namespace)
}

pub(super) fn collection_of(plural: &str, namespace: Option<&str>) -> String {
    match namespace {
        Some(namespace) => format!("{GROUP}/namespaces/{}/{plural}", encoded(namespace)),
        None => format!("{GROUP}/{plural}"),
    }
}

/// At most `most` sessions in the order of `sort`, in as many pages as it takes.
pub(super) async fn fetch(client: &Client, filter: &Filter, sort: &str, most: usize) -> Result<Listed, SessionsError> {
    let collection = collection(filter.namespace.as_deref());
    let mut listed = Listed::default();
    let mut token = String::new();
    loop {
        let limit = (most - listed.items.len()).min(PAGE).to_string();
        let mut page = vec![("sortBy", sort), ("limit", limit.as_str())];
        if !token.is_empty() {
            page.push(("continue", token.as_str()));
        }
        let (response, warnings) = client.get_warned(&filter.query(&collection, &page)).await?;
        warn(&warnings);
        let page: Page<Value> = serde_json::from_value(response).map_err(RequestError::from)?;
        listed.items.extend(page.items);
        token = page.metadata.next;
        listed.more = !token.is_empty();
        if !listed.more || listed.items.len() >= most {
            return Ok(listed);
        }
    }
}

impl Session {
    /// A row of `top` for JSON and YAML.
    pub(super) fn busy_item(&self) -> Value {
        let from_endpoint = |bytes: [u64; 2]| self.sees_replies.then_some(bytes[1]);
        serde_json::json!({
            "name": self.name, "namespace": self.namespace, "client": self.client, "endpoint": self.endpoint.rsplit('=').next(), "ageSeconds": self.age_seconds,
            "bytesFromClient": self.bytes[0], "bytesFromEndpoint": from_endpoint(self.bytes),
            "bytesPerSecondFromClient": self.rates[0], "bytesPerSecondFromEndpoint": from_endpoint(self.rates),
        })
    }

    /// Parses an API object.
    pub(super) fn of(object: &Value) -> Result<Session, RequestError> {
        let Computed {
            metadata,
            body: SessionBody { spec, status },
        } = Computed::deserialize(object)?;
        let address = |address: Option<SocketAddr>| address.map(|address| address.to_string()).unwrap_or_default();
        Ok(Session {
            name: metadata.name,
            namespace: metadata.namespace.unwrap_or_default(),
            node: spec.node,
            protocol: name_of(spec.protocol),
            listener: format!("{}/{}", spec.listener.gateway, spec.listener.name),
            route: spec.route.unwrap_or_default(),
            client: spec.client.to_string(),
            endpoint: match spec.server {
                Some(server) => format!("{server}={}", address(spec.endpoint)),
                None => address(spec.endpoint),
            },
            source: address(status.source_address),
            sni: spec.sni.unwrap_or_default(),
            why: status.choice.map(|choice| name_of(choice.reason)).unwrap_or_default(),
            state: name_of(status.state),
            survives: match status.survival {
                Some(survival) if survival.survives => "yes".to_owned(),
                Some(survival) => format!("no:{}", name_of(survival.reason)),
                None => String::new(),
            },
            age_seconds: status.age_seconds,
            idle_seconds: status.idle_seconds,
            bytes: [status.bytes_from_client, status.bytes_from_endpoint.unwrap_or(0)],
            rates: (status.rates).map_or([0; 2], |rates| [rates.bytes_from_client, rates.bytes_from_endpoint]),
            sees_replies: status.bytes_from_endpoint.is_some(),
        })
    }

    fn reply_cell(&self, figure: String) -> String {
        if self.sees_replies { figure } else { "-".to_owned() }
    }

    fn cells(&self) -> [String; 9] {
        [
            self.name.clone(),
            self.client.clone(),
            or_dash(&self.endpoint),
            self.state.clone(),
            size::seconds(self.age_seconds),
            size::seconds(self.idle_seconds),
            size::bytes(self.bytes[0]),
            self.reply_cell(size::bytes(self.bytes[1])),
            or_dash(&self.route),
        ]
    }

    fn wide_cells(&self) -> [String; 16] {
        let [
            name,
            client,
            endpoint,
            state,
            age,
            idle,
            from_client,
            from_endpoint,
            route,
        ] = self.cells();
        [
            name,
            self.node.clone(),
            self.protocol.clone(),
            client,
            self.listener.clone(),
            route,
            endpoint,
            or_dash(&self.why),
            or_dash(&self.sni),
            state,
            age,
            idle,
            from_client,
            from_endpoint,
            or_dash(&self.survives),
            or_dash(&self.source),
        ]
    }

    /// The columns of `top`.
    pub(super) fn busy_cells(&self) -> [String; 8] {
        let rate = |side: usize| size::bytes(self.rates[side]);
        [
            rate(0),
            self.reply_cell(rate(1)),
            size::bytes(self.bytes[0]),
            self.reply_cell(size::bytes(self.bytes[1])),
            size::seconds(self.age_seconds),
            self.name.clone(),
            self.client.clone(),
            or_dash(&self.endpoint),
        ]
    }
}

/// Renders sessions as a table.
pub(super) fn table(sessions: &[Session], wide: bool) -> String {
    if wide {
        let head = [
            "NAME", "NODE", "PROTO", "CLIENT", "LISTENER", "ROUTE", "ENDPOINT", "WHY", "SNI", "STATE", "AGE", "IDLE",
            "IN", "OUT", "SURVIVES", "SOURCE",
        ];
        let mut rows = vec![head.map(str::to_owned)];
        rows.extend(sessions.iter().map(Session::wide_cells));
        return columns::aligned(&rows, "");
    }
    let head = [
        "NAME", "CLIENT", "ENDPOINT", "STATE", "AGE", "IDLE", "IN", "OUT", "SERVICE",
    ];
    let mut rows = vec![head.map(str::to_owned)];
    rows.extend(sessions.iter().map(Session::cells));
    columns::aligned(&rows, "")
}

fn or_dash(text: &str) -> String {
    if text.is_empty() {
        "-".to_owned()
    } else {
        text.to_owned()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use serde_json::json;

    /// A session with the longest values that are usual.
    pub(in super::super) fn session(name: &str, bytes: [u64; 2]) -> Session {
        with_bytes(name, bytes[0], Some(bytes[1]))
    }

    fn with_bytes(name: &str, from_client: u64, from_endpoint: Option<u64>) -> Session {
        Session::of(&json!({
            "metadata": {"name": name, "namespace": "shop"},
            "spec": {
                "node": "node-1", "protocol": "TCP", "client": "192.168.100.200:54321",
                "listener": {"namespace": "shop", "gateway": "front", "name": "postgres"}, "route": "shop/db", "endpoint": "192.168.101.201:15432"
            },
            "status": {
                "id": "00000000000000a1", "state": "Established", "ageSeconds": 599, "idleSeconds": 599,
                "bytesPerSecond": 0, "rates": {"bytesFromClient": 1 << 20, "bytesFromEndpoint": 1 << 21, "measuredMilliseconds": 2000},
                "bytesFromClient": from_client, "bytesFromEndpoint": from_endpoint, "choice": {"reason": "table", "message": ""}
            }
        })).expect("a session")
    }

    #[test]
    fn unknown_reply_bytes_show_as_dash() {
        let direct = with_bytes("direct", 7, None);
        assert_eq!(direct.cells()[6..8], ["7", "-"]);
        assert_eq!(direct.busy_cells()[..4], ["1.0Mi", "-", "7", "-"]);
        assert_eq!(session("proxied", [7, 0]).cells()[6..8], ["7", "0"]);
    }

    #[test]
    fn default_table_has_the_service_after_120_columns_at_most() {
        let sessions = [session("12-5be8a1c05be8a1c0-t1f-1a2b-1a", [1536, 20_000_000])];
        let list = table(&sessions, false);
        assert!(list.lines().all(|line| line.rfind(' ') <= Some(120)), "{list}");
        assert!(list.ends_with(" shop/db\n"), "{list}");
        assert!(list.contains("9m59s  1.5Ki  19Mi"), "{list}");
        let wide = table(&sessions, true);
        for word in ["node-1", "front/postgres", "table"] {
            assert!(wide.contains(word) && (!list.contains(word)), "{word}\n{wide}");
        }
    }
}
