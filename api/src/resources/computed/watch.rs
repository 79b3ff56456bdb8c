//! Watches of what is computed: what differs between two looks is told.
//!
//! Nothing is spawned: a watch lives in its response body and is driven by the connection. There is no past to go on from, so
//! each begins with the objects that are there. With bookmarks each look ends in one, which says what is missing in it.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::http::Response;
use bytes::Bytes;
use futures_util::stream;
use tokio::time::{Instant, sleep_until};

use super::UNVERSIONED;
use crate::auth::authorization::Right;
use crate::catalog::{Computed, Verb};
use crate::context::Server;
use crate::context::pollers::{Poll, Poller};
use crate::context::pollers::{intervals, next_after, place};
use crate::http::limits::Permit;
use crate::http::metrics::WatchCount;
use crate::http::query::{Freshness, Parameters, WatchStart};
use crate::http::response;
use crate::http::shutdown::{ShutdownSignal, stopped};
use crate::http::status::Status;
use crate::request::target::Target;
use crate::resources::computed::find;
use crate::rest::watch::event::Encoder;

impl Poller {
    /// The last look, or a new one if it is due, with the time of the next.
    async fn look(&self, server: &Server) -> Result<(Arc<Poll>, Instant), Status> {
        let mut last = self.last.lock().await;
        let now = Instant::now();
        if let Some((look, due)) = &*last
            && now < *due
        {
            return Ok((Arc::clone(look), *due));
        }
        let listing = find(server, &self.target, self.source, &self.parameters).await?;
        let mut warnings = listing.warnings;
        if listing.next.is_some() {
            warnings.push(format!(
                "only the first {} are watched: use a narrower selector",
                listing.items.len()
            ));
        }
        let named = listing.items.into_iter().map(|object| (place(&object), object));
        let wanted = |(_, name): &(String, String)| self.target.name.as_ref().is_none_or(|wanted| wanted == name);
        let objects = named.filter(|(place, _)| wanted(place)).collect();
        let look = Arc::new(Poll { objects, warnings });
        let due = next_after(now, self.began, server.limits.look_interval * intervals(self.source));
        *last = Some((Arc::clone(&look), due));
        Ok((look, due))
    }
}

/// Answers a watch of a resource that is computed.
pub(super) async fn watch(
    server: &Arc<Server>,
    target: &Target,
    source: Computed,
    parameters: &Parameters,
    shutdown: Option<ShutdownSignal>,
) -> Result<Response<Body>, Status> {
    let permit = server.admit_watch(&target.caller)?;
    let bookmarks = parameters.bookmarks()?;
    let (from_start, mark_end) = match parameters.watch_start(parameters.freshness()?, bookmarks)? {
        WatchStart::Objects { mark_end, .. } => (true, mark_end),
        WatchStart::ChangesAfter(Freshness::NotOlderThan(version) | Freshness::Exact(version)) => {
            return Err(Status::expired(
                format!(
                    "{} are computed on request, so there is no history for resourceVersion={version}: watch from 0",
                    target.resource.qualified()
                ),
                None,
            ));
        }
        WatchStart::ChangesAfter(Freshness::Linearizable | Freshness::Local) => (false, false),
    };
    let limits = &server.limits;
    let followed = server.looks.follow(server, target, source, parameters)?;
    // What cannot be looked at is said as an answer, not as an event.
    let (look, _) = followed.look(server).await?;
    let now = Instant::now();
    let asked = parameters.watch_timeout()?;
    let watcher = Watcher {
        followed,
        encoder: Encoder::new(target),
        told: (!from_start).then_some(look),
        next: now,
        ends: now + asked.map_or(limits.watch_duration, |asked| asked.min(limits.watch_duration)),
        bookmarks,
        mark_end,
        over: false,
        right: Right::new(server, target, Verb::Watch, parameters),
        server: Arc::clone(server),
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
    server: Arc<Server>,
    followed: Arc<Poller>,
    encoder: Encoder,
    /// What the client knows; `None` is nothing.
    told: Option<Arc<Poll>>,
    /// When the next look is due.
    next: Instant,
    ends: Instant,
    bookmarks: bool,
    /// Whether the next bookmark ends the objects of the start.
    mark_end: bool,
    /// The last event has been sent.
    over: bool,
    right: Right,
    shutdown: Option<ShutdownSignal>,
    _permit: Permit,
    _count: WatchCount,
}

impl Watcher {
    /// The next lines; `None` ends the stream.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        while !self.over && self.wait().await {
            let lines = match self.look().await {
                Ok(look) => self.tell(look),
                Err(status) => self.end_with(&status),
            };
            if !lines.is_empty() {
                return Some(lines.into());
            }
        }
        None
    }

    /// Waits for the next look; false if the watch is to end.
    async fn wait(&mut self) -> bool {
        let stopped = stopped(&mut self.shutdown);
        tokio::select! {
            biased;
            () = stopped => false,
            () = sleep_until(self.ends) => false,
            () = sleep_until(self.next) => true,
        }
    }

    /// The next look, if the caller may still have it.
    async fn look(&mut self) -> Result<Arc<Poll>, Status> {
        let state = Arc::clone(&self.server.cluster.watch().borrow().state);
        self.right.judge(&state).await?;
        let (look, next) = self.followed.look(&self.server).await?;
        self.next = next;
        Ok(look)
    }

    /// What differs from what the client knows.
    fn tell(&mut self, look: Arc<Poll>) -> Vec<u8> {
        let mut lines = Vec::new();
        let before = self.told.replace(Arc::clone(&look)).unwrap_or_default();
        for (place, object) in &look.objects {
            match before.objects.get(place) {
                None => self.encoder.line("ADDED", object.clone(), &mut lines),
                Some(known) if known != object => self.encoder.line("MODIFIED", object.clone(), &mut lines),
                Some(_) => {}
            }
        }
        let gone = before
            .objects
            .iter()
            .filter(|(place, _)| !look.objects.contains_key(*place));
        for (_, object) in gone {
            self.encoder.line("DELETED", object.clone(), &mut lines);
        }
        if self.bookmarks {
            let ends_start = std::mem::take(&mut self.mark_end);
            lines.extend(self.encoder.warning_bookmark(UNVERSIONED, ends_start, &look.warnings));
        }
        lines
    }

    /// The last event.
    fn end_with(&mut self, status: &Status) -> Vec<u8> {
        self.over = true;
        let mut lines = Vec::new();
        self.encoder.error(status, &mut lines);
        lines
    }
}
