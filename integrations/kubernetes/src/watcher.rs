//! Lists and watches one resource. Each watcher is a task that owns nothing but its connection, so aborting it is safe.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use guideway_resources::resource::KubernetesSource;
use guideway_state::State;
use kube::core::WatchEvent;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::cache::{Event, Failure, Item, Watch};
use crate::client::{Client, collection};
use crate::node_ports::Node;
use crate::remote::{Remote, text};

const PAGE_SIZE: usize = 250;

/// Most objects of one kind. With more, the watch fails and its last list stays in force.
const MAX_OBJECTS: usize = State::OBJECTS_KEPT;

const MIN_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(8);
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The server ends a watch after this time. If it has not done so a little later, the connection is dead.
const WATCH_SECONDS: u64 = 60;

/// An event, with its watch and the time when it was received.
pub(crate) type Update = (Watch, Event, Instant);

pub(crate) struct Watcher {
    pub(crate) client: Client,
    pub(crate) source: Arc<KubernetesSource>,
    pub(crate) watch: Watch,
    pub(crate) updates: mpsc::Sender<Update>,
}

/// The position from which a watch resumes.
struct Cursor {
    version: &'static str,
    resource_version: String,
    objects: usize,
}

impl Watcher {
    pub(crate) async fn run(self) {
        let mut backoff = MIN_BACKOFF;
        loop {
            let began = Instant::now();
            let Err(failure) = match self.watch {
                Watch::Connection => self.probe().await,
                _ => Box::pin(self.list_and_watch()).await,
            };
            let retry_after = failure.retry_after;
            // An expired resourceVersion only calls for a new list.
            if failure.code != Some(410) {
                self.send(Event::Failed(failure)).await;
            }
            if began.elapsed() > MAX_BACKOFF {
                backoff = MIN_BACKOFF;
            }
            sleep(backoff.max(retry_after)).await;
            backoff = MAX_BACKOFF.min(backoff * 2);
        }
    }

    async fn probe(&self) -> Result<Infallible, Failure> {
        self.client.probe().await?;
        self.send(Event::Listed(Vec::new())).await;
        self.send(Event::Watching).await;
        loop {
            sleep(PROBE_INTERVAL).await;
            self.client.probe().await?;
        }
    }

    async fn list_and_watch(&self) -> Result<Infallible, Failure> {
        let (preferred, older): (&'static str, &'static [&'static str]) = match &self.watch {
            Watch::All(kind) => (kind.info().version, kind.info().accepted_versions),
            _ => ("v1", &[]),
        };
        let mut listed = self.list(preferred).await;
        for &version in older {
            if matches!(listed, Err(Failure { code: Some(404), .. })) {
                listed = self.list(version).await;
            }
        }
        let mut cursor = listed?;
        let mut is_first = true;
        loop {
            let earliest = Instant::now() + MIN_BACKOFF;
            self.watch_from(&mut cursor, is_first).await?;
            is_first = false;
            sleep_until(earliest).await;
        }
    }

    async fn list(&self, version: &'static str) -> Result<Cursor, Failure> {
        let (mut items, mut token) = (Vec::new(), String::new());
        loop {
            let path = format!("{}limit={PAGE_SIZE}{token}", self.path(version));
            let mut page = self.client.list(&path).await?;
            let Some(Value::Array(objects)) = page.get_mut("items").map(Value::take) else {
                return Err(Failure::new("the response is not a list"));
            };
            for object in objects {
                items.push(self.read(version, object));
                // Validation is CPU work on the runtime that also carries Raft.
                tokio::task::yield_now().await;
            }
            check_size(items.len())?;
            let next = text(&page["metadata"]["continue"]);
            if next.is_empty() {
                let cursor = Cursor {
                    version,
                    resource_version: text(&page["metadata"]["resourceVersion"]).to_owned(),
                    objects: items.len(),
                };
                self.send(Event::Listed(items)).await;
                return Ok(cursor);
            }
            token = format!("&continue={}", escape(next));
        }
    }

    /// Follows one watch request to its end.
    async fn watch_from(&self, cursor: &mut Cursor, is_first: bool) -> Result<(), Failure> {
        let path = format!(
            "{}watch=true&allowWatchBookmarks=true&timeoutSeconds={WATCH_SECONDS}&resourceVersion={}",
            self.path(cursor.version),
            escape(&cursor.resource_version)
        );
        let mut events = self.client.watch(&path).await?;
        if is_first {
            self.send(Event::Watching).await;
        }
        let deadline = Instant::now() + Duration::from_secs(WATCH_SECONDS + 15);
        while let Ok(Some(event)) = timeout_at(deadline, events.next()).await {
            let (object, is_deleted) = match event? {
                WatchEvent::Added(object) => {
                    cursor.objects += 1;
                    check_size(cursor.objects)?;
                    (object, false)
                }
                WatchEvent::Modified(object) => (object, false),
                WatchEvent::Deleted(object) => {
                    cursor.objects = cursor.objects.saturating_sub(1);
                    (object, true)
                }
                WatchEvent::Bookmark(bookmark) => {
                    cursor.resource_version = bookmark.metadata.resource_version;
                    continue;
                }
                WatchEvent::Error(status) => return Err(kube::Error::Api(status).into()),
            };
            text(&object["metadata"]["resourceVersion"]).clone_into(&mut cursor.resource_version);
            let item = self.read(cursor.version, object);
            self.send(if is_deleted {
                Event::Deleted(item)
            } else {
                Event::Changed(item)
            })
            .await;
        }
        Ok(())
    }

    /// Ends where the next query parameter begins.
    fn path(&self, version: &str) -> String {
        match &self.watch {
            Watch::All(kind) => format!("{}?", collection(*kind, version, "")),
            Watch::One(key) => {
                let path = collection(key.kind, version, &key.namespace);
                format!("{path}?fieldSelector=metadata.name%3D{}&", key.name)
            }
            Watch::Nodes | Watch::Connection => "/api/v1/nodes?".to_owned(),
        }
    }

    fn read(&self, version: &'static str, json: Value) -> Item {
        let kind = match &self.watch {
            Watch::All(kind) => *kind,
            Watch::One(key) => key.kind,
            Watch::Nodes | Watch::Connection => return Item::Node(Node::read(&json)),
        };
        Item::Object(Box::new(Remote::read(&self.source, kind, version, json)))
    }

    /// Waits while the queue is full. It closes only when the worker ends, which aborts this task.
    async fn send(&self, event: Event) {
        drop(self.updates.send((self.watch.clone(), event, Instant::now())).await);
    }
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

fn check_size(objects: usize) -> Result<(), Failure> {
    if objects > MAX_OBJECTS {
        return Err(Failure::new(&format!("there are more than {MAX_OBJECTS} objects")));
    }
    Ok(())
}
