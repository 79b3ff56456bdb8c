//! Watches: a stream of JSON lines, one event each.
//!
//! No task is spawned: the connection drives the watch through its response body. A watch ends on timeout, loss of
//! authorization, shutdown or disconnect, or with 410 when it falls behind the change ring buffer. A client that stops
//! reading holds its watch slot until the write stall timeout.

pub(crate) mod event;
mod statuses;

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::http::Response;
use bytes::Bytes;
use futures_util::stream;
use guideway_resources::{Kind, ObjectKey};
use guideway_state::State;
use guideway_state::state::Applied;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::auth::authorization::WatchAuthorization;
use crate::catalog::selector::Selector;
use crate::context::Server;
use crate::http::limits::Permit;
use crate::http::metrics::WatchCount;
use crate::http::query::{Freshness, WatchParameters, WatchStart};
use crate::http::response;
use crate::http::shutdown::{ShutdownSignal, stopped};
use crate::http::status::Status;
use crate::request::target::Target;
use crate::rest::services;

use self::event::Encoder;
use self::statuses::Statuses;

/// Changes or objects examined per response chunk.
const CHUNK: usize = 256;

/// Handles a watch of a stored kind.
pub(crate) async fn watch(
    server: &Server,
    target: &Target,
    kind: Kind,
    (parameters, authorization): (WatchParameters, WatchAuthorization),
    shutdown: Option<ShutdownSignal>,
) -> Result<Response<Body>, Status> {
    let permit = server.admit_watch(&target.caller)?;
    let receiver = server.cluster.watch();
    let (phase, position) = match parameters.start {
        WatchStart::Objects { freshness, mark_end } => {
            let state = services::state(server, target, freshness).await?;
            let position = state.revision();
            let initial = Initial {
                state,
                after: None,
                mark_end,
            };
            (Phase::Objects(initial), position)
        }
        WatchStart::ChangesAfter(freshness) => {
            let state = server.state(freshness).await?;
            let position = match freshness {
                Freshness::NotOlderThan(version) | Freshness::Exact(version) => version,
                Freshness::Linearizable | Freshness::Local => state.revision(),
            };
            // An expired start version is an HTTP error instead of a watch event.
            if let Err(expired) = state.changes_since_in(position, target.namespace.as_deref()).map(drop) {
                return Err(event::expired(expired));
            }
            (Phase::Changes, position)
        }
    };
    let now = Instant::now();
    let longest = server.limits.watch_duration;
    let mut encoder = Encoder::of_stored(target, Arc::clone(&server.cluster));
    encoder.statuses = target
        .resource
        .is_service()
        .then(|| Statuses::new(server.limits.look_interval));
    let watcher = Watcher {
        encoder,
        kind,
        namespace: target.namespace.clone(),
        selector: match &target.name {
            Some(name) => parameters.selector.and_name(name),
            None => parameters.selector,
        },
        receiver,
        phase,
        position,
        deadline: now + parameters.timeout.map_or(longest, |requested| requested.min(longest)),
        bookmarks: parameters.bookmarks.then(|| Bookmarks {
            next: now + server.limits.bookmark_interval,
            interval: server.limits.bookmark_interval,
        }),
        authorization,
        shutdown,
        _permit: permit,
        _count: WatchCount::start(target.resource.plural),
    };
    let body = stream::unfold(watcher, |mut watcher| async move {
        let chunk = watcher.next_chunk().await?;
        Some((Ok::<Bytes, Infallible>(chunk), watcher))
    });
    Ok(response::stream(Body::from_stream(body)))
}

struct Watcher {
    encoder: Encoder,
    kind: Kind,
    namespace: Option<String>,
    selector: Selector,
    receiver: watch::Receiver<Applied>,
    phase: Phase,
    /// The last version processed.
    position: u64,
    deadline: Instant,
    bookmarks: Option<Bookmarks>,
    authorization: WatchAuthorization,
    shutdown: Option<ShutdownSignal>,
    _permit: Permit,
    _count: WatchCount,
}

enum Phase {
    /// Sending the initial events.
    Objects(Initial),
    /// Streaming changes.
    Changes,
    /// The last event has been sent.
    Finished,
}

struct Initial {
    state: Arc<State>,
    after: Option<ObjectKey>,
    mark_end: bool,
}

struct Bookmarks {
    next: Instant,
    interval: std::time::Duration,
}

/// The reason for a wakeup.
enum Wake {
    Applied,
    Bookmark,
    End,
}

impl Watcher {
    /// The next lines; `None` ends the stream.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        loop {
            if matches!(self.phase, Phase::Finished) {
                return None;
            }
            // Use the same state for authorization and for the events.
            let state = Arc::clone(&self.receiver.borrow_and_update().state);
            if let Err(status) = self.authorization.reauthorize(&state).await {
                return Some(self.end_with(&status).into());
            }
            let lines = match &self.phase {
                Phase::Finished => return None,
                Phase::Objects(_) => self.objects(),
                Phase::Changes => match self.due() {
                    Some(Wake::End) => return None,
                    Some(Wake::Bookmark) => self.bookmark(false),
                    Some(Wake::Applied) | None => self.changes(&state),
                },
            };
            if !lines.is_empty() {
                return Some(lines.into());
            }
            if !matches!(self.phase, Phase::Changes) || self.is_behind() {
                // Nothing in this chunk matched, so yield before examining the next.
                tokio::task::yield_now().await;
                continue;
            }
            let lines = self.changed_statuses(&state).await;
            if !lines.is_empty() {
                return Some(lines.into());
            }
            if let Wake::End = self.wait().await {
                return None;
            }
        }
    }

    /// The next chunk of synthetic `ADDED` events.
    fn objects(&mut self) -> Vec<u8> {
        let Phase::Objects(initial) = &mut self.phase else {
            return Vec::new();
        };
        let state = Arc::clone(&initial.state);
        let mut lines = Vec::new();
        let mut seen = 0;
        for object in state
            .list(self.kind, self.namespace.as_deref(), initial.after.as_ref())
            .take(CHUNK)
        {
            seen += 1;
            if self.selector.matches(object.meta()) {
                self.encoder.added(object, &mut lines);
            }
            initial.after = Some(object.key());
        }
        if seen < CHUNK {
            let mark_end = initial.mark_end;
            self.phase = Phase::Changes;
            if mark_end {
                lines.extend(self.bookmark(true));
            }
        }
        lines
    }

    /// Events for the next changes that are applied already.
    fn changes(&mut self, state: &State) -> Vec<u8> {
        let mut lines = Vec::new();
        if state.revision() <= self.position {
            return lines;
        }
        let changes = match state.changes_since_in(self.position, self.namespace.as_deref()) {
            Ok(changes) => changes,
            Err(expired) => return self.end_with(&event::expired(expired)),
        };
        let mut seen = 0;
        for change in changes.take(CHUNK) {
            seen += 1;
            self.position = change.revision;
            let in_scope = change.object.kind() == self.kind
                && self
                    .namespace
                    .as_deref()
                    .is_none_or(|wanted| wanted == change.object.meta().namespace);
            if in_scope {
                self.encoder.change(change, &self.selector, &mut lines);
            }
        }
        if seen < CHUNK {
            self.position = state.revision();
        }
        lines
    }

    /// Events for the ExposedServices whose status has changed, if it is time to look.
    async fn changed_statuses(&mut self, state: &Arc<State>) -> Vec<u8> {
        let mut lines = Vec::new();
        let Encoder { statuses, target, .. } = &mut self.encoder;
        let Some(statuses) = statuses.as_mut().filter(|statuses| statuses.next <= Instant::now()) else {
            return lines;
        };
        match statuses.compare(state, target, &self.selector).await {
            Ok(events) => {
                for (event, service) in events {
                    self.encoder.object(event, &service, &mut lines);
                }
                lines
            }
            Err(status) => self.end_with(&status),
        }
    }

    /// Ends the watch with an `ERROR` event.
    fn end_with(&mut self, status: &Status) -> Vec<u8> {
        self.phase = Phase::Finished;
        let mut lines = Vec::new();
        self.encoder.error(status, &mut lines);
        lines
    }

    fn is_behind(&self) -> bool {
        self.receiver.borrow().state.revision() > self.position
    }

    fn bookmark(&mut self, initial_end: bool) -> Vec<u8> {
        if let Some(bookmarks) = &mut self.bookmarks {
            bookmarks.next = Instant::now() + bookmarks.interval;
        }
        self.encoder.bookmark(self.position, initial_end)
    }

    /// Checks the timers. Called before every chunk, so that a busy watch also times out and sends bookmarks.
    fn due(&self) -> Option<Wake> {
        let now = Instant::now();
        if now >= self.deadline || self.shutdown.as_ref().is_some_and(ShutdownSignal::is_raised) {
            Some(Wake::End)
        } else if self.bookmarks.as_ref().is_some_and(|bookmarks| now >= bookmarks.next) {
            Some(Wake::Bookmark)
        } else {
            None
        }
    }

    async fn wait(&mut self) -> Wake {
        let bookmark = self
            .bookmarks
            .as_ref()
            .map_or(self.deadline, |bookmarks| bookmarks.next);
        let next = self
            .authorization
            .expires()
            .map_or(bookmark, |deadline| deadline.min(bookmark));
        let next = self
            .encoder
            .statuses
            .as_ref()
            .map_or(next, |statuses| statuses.next.min(next));
        let stopped = stopped(&mut self.shutdown);
        tokio::select! {
            biased;
            () = stopped => Wake::End,
            () = sleep_until(self.deadline.min(next)) => self.due().unwrap_or(Wake::Bookmark),
            changed = self.receiver.changed() => match changed {
                Ok(()) => Wake::Applied,
                Err(_closed) => Wake::End,
            },
        }
    }
}
