//! Watches of sessions opening and closing on all nodes.
//!
//! No task is spawned: the connection drives the watch through its response body. Every
//! [`session_watch_interval`](crate::Limits::session_watch_interval) it polls each node for events after that node's
//! cursor. Together the cursors form the `resourceVersion`. The watch ends with 410 if it would miss events, because a
//! node overflowed its ring buffer, was unresponsive for too long, or is no longer live.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::Response;
use bytes::Bytes;
use futures_util::stream;
use guideway_plan::NodeId;
use guideway_plan::session::{
    NamedSession, SessionEvent, SessionEvents, SessionId, SessionQuery, WatchCursor, WatchCursors,
};
use guideway_state::State;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use super::encode;
use super::query::SessionSelection;
use crate::auth::authorization::WatchAuthorization;
use crate::catalog::Verb;
use crate::context::Server;
use crate::http::limits::Permit;
use crate::http::metrics::WatchCount;
use crate::http::names::node_name;
use crate::http::query::{Freshness, Parameters, WatchStart};
use crate::http::response;
use crate::http::shutdown::{ShutdownSignal, stopped};
use crate::http::status::Status;
use crate::ports::FoundSessions;
use crate::request::target::Target;
use crate::rest::watch::event::Encoder;

/// Sessions per chunk of initial events. They are fetched in larger pages, because each page makes every node scan all its sessions.
const CHUNK: usize = 1000;

/// Handles a watch of sessions.
pub(crate) async fn watch(
    server: &Arc<Server>,
    target: &Target,
    parameters: &Parameters,
    shutdown: Option<ShutdownSignal>,
) -> Result<Response<Body>, Status> {
    let permits = [
        server.admit_watch(&target.caller)?,
        server.admit_session_watch(&target.caller)?,
    ];
    let state = server.state(Freshness::Local).await?;
    let selection =
        SessionSelection::read(&state, parameters, target, SessionQuery::MOST)?.named(target.name.as_deref());
    if let Some(field) = selection.filter().changing_field() {
        return Err(Status::bad_request(format!(
            "a watch cannot select by {field}, because changes to it produce no events: remove the selector, or list \
             again"
        )));
    }
    let bookmarks = parameters.bookmarks()?;
    let (cursors, phase) = start(parameters, bookmarks, &selection)?;
    let now = Instant::now();
    let limits = &server.limits;
    let requested = parameters.watch_timeout()?;
    let watcher = Watcher {
        server: Arc::clone(server),
        encoder: Encoder::new(target),
        target: target.clone(),
        selection,
        cursors,
        phase,
        unsent: Vec::new().into_iter(),
        has_more: true,
        unresponsive_since: BTreeMap::new(),
        next_poll: now,
        next_bookmark: bookmarks.then(|| now + limits.bookmark_interval),
        deadline: now + requested.map_or(limits.watch_duration, |requested| requested.min(limits.watch_duration)),
        timing: Timing {
            poll: limits.session_watch_interval,
            bookmark: limits.bookmark_interval,
            node_timeout: limits.session_watch_silence,
        },
        authorization: WatchAuthorization::new(server, target, Verb::Watch, parameters),
        shutdown,
        _permits: permits,
        _count: WatchCount::start(target.resource.plural),
    };
    let body = stream::unfold(watcher, |mut watcher| async move {
        let chunk = watcher.next_chunk().await?;
        Some((Ok::<Bytes, Infallible>(chunk), watcher))
    });
    Ok(response::stream(Body::from_stream(body)))
}

/// A watch's initial cursors and phase.
fn start(
    parameters: &Parameters,
    bookmarks: bool,
    selection: &SessionSelection,
) -> Result<(WatchCursors, Phase), Status> {
    let version = parameters.get("resourceVersion");
    let (cursors, freshness) = match version {
        None => (WatchCursors::default(), Freshness::Linearizable),
        Some("0") => (WatchCursors::default(), Freshness::Local),
        Some(text) => {
            let cursors = text.parse().map_err(|error| {
                Status::expired(format!("resourceVersion={text}: {error}; list sessions again"), None)
            })?;
            (cursors, Freshness::NotOlderThan(0))
        }
    };
    Ok(match parameters.watch_start(freshness, bookmarks)? {
        WatchStart::Objects { mark_end, .. } => {
            let selection = Box::new(selection.clone().marked());
            (WatchCursors::default(), Phase::Sessions { selection, mark_end })
        }
        WatchStart::ChangesAfter(_) => (cursors, Phase::Events),
    })
}

struct Watcher {
    server: Arc<Server>,
    encoder: Encoder,
    target: Target,
    selection: SessionSelection,
    /// Each node's event cursor.
    cursors: WatchCursors,
    phase: Phase,
    /// The rest of the last page of existing sessions, and whether another page follows.
    unsent: std::vec::IntoIter<NamedSession>,
    has_more: bool,
    /// Unresponsive nodes, with the time of their first missed poll.
    unresponsive_since: BTreeMap<NodeId, Instant>,
    next_poll: Instant,
    /// `None` if bookmarks are disabled.
    next_bookmark: Option<Instant>,
    deadline: Instant,
    timing: Timing,
    authorization: WatchAuthorization,
    shutdown: Option<ShutdownSignal>,
    _permits: [Permit; 2],
    _count: WatchCount,
}

/// A watch's intervals and timeout.
struct Timing {
    /// Poll interval.
    poll: Duration,
    /// Bookmark interval.
    bookmark: Duration,
    /// How long a node may be unresponsive.
    node_timeout: Duration,
}

enum Phase {
    /// Sending the existing sessions of all nodes, or of a newly discovered one.
    Sessions {
        selection: Box<SessionSelection>,
        mark_end: bool,
    },
    /// Streaming open and close events.
    Events,
    /// The last event has been sent.
    Finished,
}

impl Watcher {
    /// The next lines; `None` ends the stream.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        loop {
            let lines = match &self.phase {
                Phase::Finished => return None,
                Phase::Sessions { .. } => match self.reauthorize().await {
                    Ok(()) => self.sessions().await,
                    Err(last) => last,
                },
                Phase::Events => {
                    if !self.wait().await {
                        return None;
                    }
                    match self.reauthorize().await {
                        Ok(()) => self.poll().await,
                        Err(last) => last,
                    }
                }
            };
            if !lines.is_empty() {
                return Some(lines.into());
            }
        }
    }

    /// Re-authorizes the caller. On denial, returns the final `ERROR` event.
    async fn reauthorize(&mut self) -> Result<(), Vec<u8>> {
        let state = Arc::clone(&self.server.cluster.watch().borrow().state);
        let Err(status) = self.authorization.reauthorize(&state).await else {
            return Ok(());
        };
        self.phase = Phase::Finished;
        let mut last = Vec::new();
        self.encoder.error(&status, &mut last);
        Err(last)
    }

    /// Waits for the next poll. Returns false if the watch should end.
    async fn wait(&mut self) -> bool {
        let stopped = stopped(&mut self.shutdown);
        tokio::select! {
            biased;
            () = stopped => false,
            () = sleep_until(self.deadline) => false,
            () = sleep_until(self.next_poll) => true,
        }
    }

    /// The next chunk of initial `ADDED` events.
    async fn sessions(&mut self) -> Vec<u8> {
        let Phase::Sessions { selection, mark_end } = &mut self.phase else {
            return Vec::new();
        };
        let _turn = self.server.queue_query(&self.target.caller).await;
        let (state, mark_end) = (Arc::clone(&self.server.cluster.watch().borrow().state), *mark_end);
        if self.unsent.as_slice().is_empty() {
            let FoundSessions { page, silent } = selection.page(&*self.server.cluster, &state).await;
            self.has_more = selection.advance(&page);
            self.cursors.add(page.marks.clone());
            self.track_responses(page.marks.iter().map(|(node, _)| node), &silent);
            self.unsent = page.sessions.into_iter();
        }
        let mut lines = Vec::new();
        for found in Vec::from_iter(self.unsent.by_ref().take(CHUNK)) {
            let object = encode::row(&state, &self.target, found.id, &found.row);
            self.line("ADDED", object, &mut lines);
        }
        if !self.has_more && self.unsent.as_slice().is_empty() {
            (self.phase, self.unsent) = (Phase::Events, Vec::new().into_iter());
            if mark_end {
                lines.extend(self.encoder.bookmark(&self.cursors, true));
            }
        }
        lines
    }

    /// Polls every node once.
    async fn poll(&mut self) -> Vec<u8> {
        let state = Arc::clone(&self.server.cluster.watch().borrow().state);
        self.next_poll = Instant::now() + self.timing.poll;
        let filter = self.selection.filter().clone();
        let found = self.server.cluster.session_events(filter, self.cursors.clone()).await;
        let mut lines = Vec::new();
        self.track_responses(found.told.iter().map(|(node, _)| *node), &found.silent);
        for (node, events) in found.told {
            match events {
                SessionEvents::Told { events, next, more } => {
                    self.encode_events(&state, node, events, &mut lines);
                    self.advance_cursor(node, next);
                    if more {
                        self.next_poll = Instant::now();
                    }
                }
                SessionEvents::Lost => {
                    let reason = "overflowed its session event buffer or was restarted";
                    return self.expire(lines, &state, node, reason);
                }
            }
        }
        if let Some(node) = found.gone.first() {
            return self.expire(lines, &state, *node, "is no longer live");
        }
        if let Some(node) = self.timed_out_node() {
            return self.expire(lines, &state, node, "is not responding");
        }
        let now = Instant::now();
        if self.next_bookmark.is_some_and(|due| due <= now) {
            self.next_bookmark = Some(now + self.timing.bookmark);
            lines.extend(self.encoder.bookmark(&self.cursors, false));
        }
        if let Some(node) = found.unknown.first() {
            let selection = Box::new(self.selection.clone().on_node(*node));
            self.phase = Phase::Sessions {
                selection,
                mark_end: false,
            };
        }
        lines
    }

    fn encode_events(&mut self, state: &State, node: NodeId, events: Vec<SessionEvent>, lines: &mut Vec<u8>) {
        let Some(WatchCursor { incarnation, .. }) = self.cursors.get(node) else {
            return;
        };
        for SessionEvent { number, row, closed } in events {
            let local = row.id;
            let id = SessionId {
                node,
                incarnation,
                local,
            };
            if !self.selection.selects(id) {
                continue;
            }
            self.advance_cursor(node, number + 1);
            let (event, object) = match closed {
                Some(reason) => ("DELETED", encode::closed(state, &self.target, id, &row, reason)),
                None => ("ADDED", encode::row(state, &self.target, id, &row)),
            };
            self.line(event, object, lines);
        }
    }

    fn line(&mut self, event: &str, mut object: Value, lines: &mut Vec<u8>) {
        object["metadata"]["resourceVersion"] = Value::from(self.cursors.to_string());
        self.encoder.line(event, object, lines);
    }

    fn advance_cursor(&mut self, node: NodeId, next: u64) {
        if let Some(cursor) = self.cursors.get(node) {
            self.cursors.set(node, WatchCursor { next, ..cursor });
        }
    }

    /// Tracks which nodes responded.
    fn track_responses(&mut self, responded: impl Iterator<Item = NodeId>, unresponsive: &[NodeId]) {
        for node in responded {
            self.unresponsive_since.remove(&node);
        }
        for node in unresponsive {
            self.unresponsive_since.entry(*node).or_insert_with(Instant::now);
        }
    }

    fn timed_out_node(&self) -> Option<NodeId> {
        let quiet = self.unresponsive_since.iter();
        let mut long = quiet.filter(|(_, since)| since.elapsed() > self.timing.node_timeout);
        long.next().map(|(node, _)| *node)
    }

    /// Ends the watch with 410, which makes the client relist.
    fn expire(&mut self, mut lines: Vec<u8>, state: &State, node: NodeId, reason: &str) -> Vec<u8> {
        self.phase = Phase::Finished;
        let message = format!(
            "node {} {reason}, so the watch would miss its session events; list sessions again",
            node_name(state, node)
        );
        self.encoder.error(&Status::expired(message, None), &mut lines);
        lines
    }
}
