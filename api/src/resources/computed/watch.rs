//! Watches of computed resources, which send the differences between polls.
//!
//! No task is spawned: the connection drives the watch through its response body. There is no history to resume from,
//! so each watch starts with the current objects. If bookmarks are enabled, each poll ends with one that carries its
//! warnings.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::Response;
use bytes::Bytes;
use futures_util::stream;
use tokio::time::{Instant, sleep_until};

use super::UNVERSIONED;
use crate::auth::authorization::WatchAuthorization;
use crate::catalog::{Computed, Verb};
use crate::context::Server;
use crate::context::pollers::{Poll, Poller};
use crate::context::pollers::{next_after, object_key, period};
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
    /// The latest result, refreshed if a poll is due, and the time of the next poll.
    async fn poll(&self, server: &Server) -> Result<(Arc<Poll>, Instant), Status> {
        let mut last = self.last.lock().await;
        let now = Instant::now();
        if let Some((poll, due)) = &*last
            && now < *due
        {
            return Ok((Arc::clone(poll), *due));
        }
        let listing = find(server, &self.target, self.source, &self.parameters).await?;
        let mut warnings = listing.warnings;
        if listing.next.is_some() {
            warnings.push(format!(
                "only the first {} are watched: use a narrower selector",
                listing.items.len()
            ));
        }
        let named = listing.items.into_iter().map(|object| (object_key(&object), object));
        let wanted = |(_, name): &(String, String)| self.target.name.as_ref().is_none_or(|wanted| wanted == name);
        let objects = named.filter(|(key, _)| wanted(key)).collect();
        let took = now.elapsed();
        // One slow poll, as at the loss of a node, does not delay the next.
        let cost = last
            .as_ref()
            .map_or(Duration::ZERO, |(earlier, _)| earlier.took.min(took));
        let poll = Arc::new(Poll {
            objects,
            warnings,
            took,
        });
        let due = next_after(now, self.epoch, period(self.source, server.limits.look_interval, cost));
        *last = Some((Arc::clone(&poll), due));
        Ok((poll, due))
    }
}

/// Handles a watch of a computed resource.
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
    let poller = server.pollers.subscribe(server, target, source, parameters)?;
    // Poll now, so that an initial failure is an HTTP error instead of a watch event.
    let (poll, _) = poller.poll(server).await?;
    let now = Instant::now();
    let requested = parameters.watch_timeout()?;
    let watcher = Watcher {
        poller,
        encoder: Encoder::new(target),
        last_sent: (!from_start).then_some(poll),
        next: now,
        deadline: now + requested.map_or(limits.watch_duration, |requested| requested.min(limits.watch_duration)),
        bookmarks,
        mark_end,
        finished: false,
        authorization: WatchAuthorization::new(server, target, Verb::Watch, parameters),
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
    poller: Arc<Poller>,
    encoder: Encoder,
    /// The last result sent to the client.
    last_sent: Option<Arc<Poll>>,
    /// When the next poll is due.
    next: Instant,
    deadline: Instant,
    bookmarks: bool,
    /// Whether the next bookmark marks the end of the initial events.
    mark_end: bool,
    /// The last event has been sent.
    finished: bool,
    authorization: WatchAuthorization,
    shutdown: Option<ShutdownSignal>,
    _permit: Permit,
    _count: WatchCount,
}

impl Watcher {
    /// The next lines; `None` ends the stream.
    async fn next_chunk(&mut self) -> Option<Bytes> {
        while !self.finished && self.wait().await {
            let lines = match self.poll().await {
                Ok(poll) => self.encode_changes(poll),
                Err(status) => self.end_with(&status),
            };
            if !lines.is_empty() {
                return Some(lines.into());
            }
        }
        None
    }

    /// Waits for the next poll. Returns false if the watch should end.
    async fn wait(&mut self) -> bool {
        let stopped = stopped(&mut self.shutdown);
        tokio::select! {
            biased;
            () = stopped => false,
            () = sleep_until(self.deadline) => false,
            () = sleep_until(self.next) => true,
        }
    }

    /// Re-authorizes the caller, then polls.
    async fn poll(&mut self) -> Result<Arc<Poll>, Status> {
        let state = Arc::clone(&self.server.cluster.watch().borrow().state);
        self.authorization.reauthorize(&state).await?;
        let (poll, next) = self.poller.poll(&self.server).await?;
        self.next = next;
        Ok(poll)
    }

    /// Encodes the changes since the last result sent.
    fn encode_changes(&mut self, poll: Arc<Poll>) -> Vec<u8> {
        let mut lines = Vec::new();
        let before = self.last_sent.replace(Arc::clone(&poll)).unwrap_or_default();
        for (key, object) in &poll.objects {
            match before.objects.get(key) {
                None => self.encoder.line("ADDED", object.clone(), &mut lines),
                Some(known) if known != object => self.encoder.line("MODIFIED", object.clone(), &mut lines),
                Some(_) => {}
            }
        }
        let deleted = before
            .objects
            .iter()
            .filter(|(key, _)| !poll.objects.contains_key(*key));
        for (_, object) in deleted {
            self.encoder.line("DELETED", object.clone(), &mut lines);
        }
        if self.bookmarks {
            let initial_end = std::mem::take(&mut self.mark_end);
            lines.extend(self.encoder.warning_bookmark(UNVERSIONED, initial_end, &poll.warnings));
        }
        lines
    }

    /// Ends the watch with an `ERROR` event.
    fn end_with(&mut self, status: &Status) -> Vec<u8> {
        self.finished = true;
        let mut lines = Vec::new();
        self.encoder.error(status, &mut lines);
        lines
    }
}
