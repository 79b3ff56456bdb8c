//! In-memory sessions for tests, with their open and close events.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use guideway_api::ports::{
    ClosedSessions, FoundEvents, FoundGroups, FoundSessions, NodeSilent, SessionImpact, TriedChange,
};
use guideway_plan::node::Protocol;
use guideway_plan::plan::{ListenerName, Why};
use guideway_plan::session::{
    GroupBuilder, GroupQuery, LocalSessionId, Rates, Sampling, SessionDetail, SessionEvent, SessionEvents,
    SessionFilter, SessionId, SessionPage, SessionQuery, SessionRow, SessionState, TablePosition, TcpStats,
    WatchCursor, WatchCursors,
};
use guideway_plan::{Incarnation, NodeId};
use guideway_state::impact::EffectCounts;

/// Simulates the sessions of all nodes.
#[derive(Default)]
pub(crate) struct LiveSessions {
    rows: Mutex<Vec<(SessionId, SessionRow)>>,
    /// Nodes that do not answer.
    pub(crate) silent: Mutex<Vec<NodeId>>,
    /// The counts that each node reports for a dry run.
    pub(crate) counts: Mutex<Vec<(NodeId, EffectCounts)>>,
    /// Open and close events.
    events: Mutex<Vec<(SessionId, SessionEvent)>>,
    /// The first event that is still kept.
    pub(crate) kept_from: Mutex<u64>,
    /// The dry-run changes received so far.
    pub(crate) dry_runs: Mutex<Vec<Arc<TriedChange>>>,
}

impl LiveSessions {
    /// Adds a session that goes from `client` through the route `default/postgres` to `endpoint`; gives its name.
    pub(crate) fn add(&self, node: u64, client: &str, endpoint: &str) -> String {
        self.add_with(node, client, endpoint, |_, _| {})
    }

    /// Like [`LiveSessions::add`], with changes to the row.
    pub(crate) fn add_with(
        &self,
        node: u64,
        client: &str,
        endpoint: &str,
        change: impl FnOnce(&mut SessionId, &mut SessionRow),
    ) -> String {
        let mut rows = self.rows.lock().expect("lock");
        let local = LocalSessionId {
            protocol: Protocol::Tcp,
            worker: 0,
            index: u32::try_from(rows.len()).expect("a small count"),
            generation: 1,
        };
        let mut id = SessionId {
            node: NodeId(node),
            incarnation: Incarnation(0xabc),
            local,
        };
        let mut row = row(local, client, endpoint);
        change(&mut id, &mut row);
        row.id = id.local;
        rows.push((id, row.clone()));
        self.push_event(id, row, None);
        id.to_string()
    }

    /// Closes a session with the given close reason.
    pub(crate) fn end(&self, name: &str, reason: &str) {
        let mut rows = self.rows.lock().expect("lock");
        let index = rows.iter().position(|(id, _)| id.to_string() == name);
        let (id, row) = rows.remove(index.expect("a session of this name"));
        self.push_event(id, row, Some(reason.to_owned()));
    }

    fn push_event(&self, id: SessionId, row: SessionRow, closed: Option<String>) {
        let mut events = self.events.lock().expect("lock");
        let number = u64::try_from(events.len()).expect("a small count");
        events.push((id, SessionEvent { number, row, closed }));
    }

    fn end_of_events(&self) -> u64 {
        u64::try_from(self.events.lock().expect("lock").len()).expect("a small count")
    }

    /// The nodes to query: node 1 and every node with a session.
    fn nodes(&self) -> BTreeSet<NodeId> {
        let rows = self.rows.lock().expect("lock");
        rows.iter().map(|(id, _)| id.node).chain([NodeId(1)]).collect()
    }

    /// Simulates the nodes' event responses. All nodes share one sequence.
    pub(crate) fn events(&self, filter: &SessionFilter, after: &WatchCursors) -> FoundEvents {
        let mut found = FoundEvents::default();
        let (kept_from, next) = (*self.kept_from.lock().expect("lock"), self.end_of_events());
        for node in self.nodes() {
            let Some(mark) = after.get(node) else {
                found.unknown.push(node);
                continue;
            };
            if self.is_silent(node) {
                found.silent.push(node);
                continue;
            }
            if mark.next < kept_from {
                found.told.push((node, SessionEvents::Lost));
                continue;
            }
            let events = self.events.lock().expect("lock");
            let own = events
                .iter()
                .filter(|(id, event)| id.node == node && event.number >= mark.next && filter.matches(&event.row));
            let told = SessionEvents::Told {
                events: own.map(|(_, event)| event.clone()).collect(),
                next,
                more: false,
            };
            found.told.push((node, told));
        }
        found
    }

    /// Names of the sessions that are left.
    pub(crate) fn names(&self) -> Vec<String> {
        let rows = self.rows.lock().expect("lock");
        rows.iter().map(|(id, _)| id.to_string()).collect()
    }

    fn is_silent(&self, node: NodeId) -> bool {
        self.silent.lock().expect("lock").contains(&node)
    }

    fn silent_nodes(&self) -> Vec<NodeId> {
        self.silent.lock().expect("lock").clone()
    }

    /// Simulates the nodes' list responses. Node 1 is named `one`.
    pub(crate) fn page(&self, query: &SessionQuery) -> FoundSessions {
        let name = |node: NodeId| if node == NodeId(1) { "one" } else { "another" };
        let mut starts: BTreeMap<(NodeId, Incarnation), Vec<SessionRow>> = BTreeMap::new();
        for (id, row) in self.rows.lock().expect("lock").iter() {
            if !self.is_silent(id.node) && query.filter.wants_node(id.node, name(id.node)) {
                starts.entry((id.node, id.incarnation)).or_default().push(row.clone());
            }
        }
        let pages = starts
            .into_iter()
            .map(|((node, start), rows)| round_tripped(&query.page(node, start, &rows)));
        let mut page = query.merge(pages);
        for node in self
            .nodes()
            .into_iter()
            .filter(|node| query.marked && !self.is_silent(*node))
        {
            let incarnation = Incarnation(0xabc);
            let next = self.end_of_events();
            page.marks.set(node, WatchCursor { incarnation, next });
        }
        FoundSessions {
            page,
            silent: self.silent_nodes(),
        }
    }

    /// Simulates the nodes' responses to a query for groups.
    pub(crate) fn groups(&self, query: &GroupQuery) -> FoundGroups {
        let name = |node: NodeId| if node == NodeId(1) { "one" } else { "another" };
        let mut builders = BTreeMap::new();
        for (id, row) in self.rows.lock().expect("lock").iter() {
            if !self.is_silent(id.node) && query.filter.wants_node(id.node, name(id.node)) {
                builders
                    .entry(id.node)
                    .or_insert_with(|| query.builder())
                    .add(id.node, row);
            }
        }
        FoundGroups {
            pages: builders.into_values().map(GroupBuilder::finish).collect(),
            silent: self.silent_nodes(),
        }
    }

    pub(crate) fn session(&self, id: SessionId, sampling: Sampling) -> Result<Option<SessionDetail>, NodeSilent> {
        if self.is_silent(id.node) {
            return Err(NodeSilent { node: id.node });
        }
        let rows = self.rows.lock().expect("lock");
        let found = rows.iter().find(|(other, _)| *other == id);
        let facts = TcpStats {
            rtt_us: 250,
            congestion_window: 10,
            ..TcpStats::default()
        };
        // Like a real node, report TCP segments only for a get.
        let packets = |row: &SessionRow| match row.packets {
            [0, 0] => [9, 8],
            counted => counted,
        };
        Ok(found.map(|(_, row)| SessionDetail {
            performance: Default::default(),
            row: SessionRow {
                packets: packets(row),
                ..row.clone()
            },
            local: Some(address("127.0.0.1:5432")),
            source: Some(address("127.0.0.1:40000")),
            tcp: [Some(facts), None],
            place: Some(TablePosition { row: 77, generation: 3 }),
            certificate: None,
            rates: (sampling == Sampling::Measure).then_some(Rates {
                bytes: [1000, 20],
                packets: [6, 5],
                over: Duration::from_millis(200),
            }),
        }))
    }

    pub(crate) fn close(&self, ids: &[SessionId]) -> ClosedSessions {
        let mut rows = self.rows.lock().expect("lock");
        let before = rows.len();
        rows.retain(|(id, _)| self.is_silent(id.node) || !ids.contains(id));
        let silent = self.silent_nodes().into_iter();
        ClosedSessions {
            closed: before - rows.len(),
            silent: silent.filter(|node| ids.iter().any(|id| id.node == *node)).collect(),
        }
    }

    pub(crate) fn impact(&self, change: Arc<TriedChange>) -> SessionImpact {
        self.dry_runs.lock().expect("lock").push(change);
        SessionImpact {
            nodes: self.counts.lock().expect("lock").clone(),
            silent: self.silent_nodes(),
        }
    }
}

/// Round-trips a page through JSON, as a peer RPC does.
fn round_tripped(page: &SessionPage) -> SessionPage {
    let bytes = serde_json::to_vec(page).expect("JSON");
    serde_json::from_slice(&bytes).expect("a page")
}

pub(crate) fn address(text: &str) -> SocketAddr {
    text.parse().expect("an address")
}

fn row(id: LocalSessionId, client: &str, endpoint: &str) -> SessionRow {
    SessionRow {
        uid: Default::default(),
        id,
        listener: Arc::new(ListenerName {
            namespace: "default".to_owned(),
            gateway: "edge".to_owned(),
            listener: "postgres".to_owned(),
        }),
        route: "default/postgres".into(),
        client: address(client),
        peer: None,
        endpoint: Some(address(endpoint)),
        why: Some(Why::Table),
        sni: None,
        alpn: None,
        state: SessionState::Established,
        age: Duration::from_secs(90),
        idle: Duration::from_secs(2),
        bytes: [1536, 20_000_000],
        packets: [0, 0],
        handover: None,
        is_answered: false,
        rates: [0; 2],
        port: 5432,
        source: None,
    }
}
