//! Sends status patches to Kubernetes. Each patch is a task; they are aborted with the writer, and the next leader repeats them.

use std::collections::{BTreeMap, BTreeSet};

use guideway_resources::mirror::mirrored_from;
use guideway_resources::resource::KubernetesSource;
use guideway_resources::{Kind, ObjectKey};
use guideway_state::State;
use guideway_state::state::BUILT_IN_CLASS;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::cache::{Cache, Failure, WATCHED_KINDS};
use crate::client::{Client, collection};
use crate::remote::{Remote, object_key};
use crate::selection::{Desired, Problem, Selection, check_class, covers};
use crate::status::{self, Verdict};
use crate::writer::Writer;

/// Most patches in flight; the others wait in the queue, which has at most one for each object.
const CONCURRENCY: usize = 4;

/// The inputs of a status: the resourceVersions on both sides, and the problem.
type Inputs = (String, Option<u64>, Option<Problem>);

pub(crate) struct StatusWriter {
    client: Client,
    /// A status is computed again only when its inputs change. So a field that the API server drops causes no loop.
    computed: BTreeMap<ObjectKey, Inputs>,
    /// Path, body, and an Event that follows the patch.
    queue: BTreeMap<ObjectKey, (String, Value, Option<Value>)>,
    running: JoinSet<(ObjectKey, Result<(), Failure>)>,
    failures: BTreeMap<ObjectKey, Failure>,
    /// Objects whose latest patch has not been accepted yet.
    outdated: BTreeSet<ObjectKey>,
    /// No patch starts before this time, which a `Retry-After` has set.
    paused_until: Option<Instant>,
}

impl StatusWriter {
    pub(crate) fn new(client: Client) -> StatusWriter {
        StatusWriter {
            client,
            computed: BTreeMap::new(),
            queue: BTreeMap::new(),
            running: JoinSet::new(),
            failures: BTreeMap::new(),
            outdated: BTreeSet::new(),
            paused_until: None,
        }
    }

    /// Queues a patch for each object whose status is out of date.
    pub(crate) fn update(&mut self, source: &KubernetesSource, cache: &Cache, selection: &Selection, writer: &Writer) {
        self.computed.retain(|key, _| cache.get(key).is_some());
        self.queue.retain(|key, _| cache.get(key).is_some());
        self.failures.retain(|key, _| cache.get(key).is_some());
        self.outdated.retain(|key| cache.get(key).is_some());
        let state = writer.state();
        let kinds = WATCHED_KINDS
            .into_iter()
            .filter(|kind| kind.info().has_status && *kind != Kind::Namespace);
        for remote in kinds.flat_map(|kind| cache.list(kind)) {
            let class = check_class(remote);
            let verdict = match &class {
                _ if !covers(source, &remote.key.namespace) => None,
                _ if source.spec.disconnect => Some(release(source, cache, remote)),
                Some(Ok(())) => state
                    .get(&object_key(Kind::GatewayClass, "", BUILT_IN_CLASS))
                    .map(Verdict::Mirrored),
                Some(Err(problem)) => Some(Verdict::Rejected(problem, None)),
                None => verdict(source, &remote.key, selection, &state, writer),
            };
            if let Some(verdict) = verdict {
                self.compute(remote, &verdict, selection, writer);
            }
        }
        self.start();
    }

    fn compute(&mut self, remote: &Remote, verdict: &Verdict<'_>, selection: &Selection, writer: &Writer) {
        let (key, version) = (&remote.key, remote.resource_version.clone());
        let inputs = match verdict {
            Verdict::Mirrored(stored) => (version, Some(stored.meta().resource_version), None),
            Verdict::Rejected(problem, stored) => {
                let stored = stored.map(|stored| stored.meta().resource_version);
                (version, stored, Some(Problem::clone(problem)))
            }
            Verdict::NotOurs | Verdict::Released => (version, None, None),
        };
        if self.computed.get(key) == Some(&inputs) {
            return;
        }
        self.computed.insert(key.clone(), inputs);
        let Some(status) = status::patch(
            remote,
            verdict,
            &|key| selection.objects.contains_key(key),
            writer.now(),
        ) else {
            self.queue.remove(key);
            self.failures.remove(key);
            self.outdated.remove(key);
            return;
        };
        let path = collection(key.kind, remote.version, &key.namespace);
        let path = format!("{path}/{}/status?fieldManager=guideway", key.name);
        let event = status::event(remote, &status, writer.now());
        // Lists are replaced whole, so the patch must fail if another controller has written meanwhile.
        let body = json!({"metadata": {"resourceVersion": remote.resource_version}, "status": status});
        self.queue.insert(key.clone(), (path, body, event));
        self.outdated.insert(key.clone());
    }

    fn start(&mut self) {
        while self.paused_until.is_none()
            && self.running.len() < CONCURRENCY
            && let Some((key, (path, body, event))) = self.queue.pop_first()
        {
            let client = self.client.clone();
            self.running
                .spawn(async move {
                let result = send(&client, &path, body).await;
                if let Some(event) = event.filter(|_| result.is_ok())
                    && let Err(failure) = client.create(&format!("/api/v1/namespaces/{}/events", key.namespace), &event).await
                {
                    tracing::warn!(%key, error = %failure.message, "cannot create an Event; apply `guideway kubernetes manifest` again");
                }
                (key, result)
            });
        }
    }

    /// Sends the queued patches. Returns when the set of failures has changed, or a pause has ended. Safe to cancel.
    pub(crate) async fn drive(&mut self) {
        while let Some(joined) = self.running.join_next().await {
            let has_changed = joined.is_ok_and(|(key, result)| self.record(key, result));
            self.start();
            if has_changed {
                return;
            }
        }
        match self.paused_until {
            Some(end) => sleep_until(end).await,
            None => std::future::pending::<()>().await,
        }
        self.paused_until = None;
        self.retry();
    }

    /// Returns whether the set of failures has changed.
    fn record(&mut self, key: ObjectKey, result: Result<(), Failure>) -> bool {
        match result {
            Ok(()) => {
                self.outdated.remove(&key);
                self.failures.remove(&key).is_some()
            }
            // After a conflict the watch delivers the newer version.
            Err(Failure { code: Some(409), .. }) => self.failures.remove(&key).is_some(),
            Err(failure) => {
                if !failure.retry_after.is_zero() {
                    self.paused_until = self.paused_until.max(Some(Instant::now() + failure.retry_after));
                }
                self.failures.insert(key, failure).is_none()
            }
        }
    }

    /// The number of objects whose status in Kubernetes is out of date.
    pub(crate) fn outdated(&self) -> usize {
        self.outdated.len()
    }

    /// Makes the next update repeat the patches that failed. Returns whether there are any.
    pub(crate) fn retry(&mut self) -> bool {
        for key in self.failures.keys() {
            self.computed.remove(key);
        }
        !self.failures.is_empty()
    }

    pub(crate) fn failures(&self) -> impl Iterator<Item = (&ObjectKey, &Failure)> {
        self.failures.iter()
    }
}

/// Sends a patch. If `supportedFeatures` is refused, sends it again in the format of Gateway API 1.1.
async fn send(client: &Client, path: &str, mut body: Value) -> Result<(), Failure> {
    let names = json!(status::feature_names(&body["status"]));
    match client.patch(path, &body).await {
        Err(Failure { code: Some(422), .. }) if names != json!([]) => {
            body["status"]["supportedFeatures"] = names;
            client.patch(path, &body).await
        }
        result => result,
    }
}

/// The verdict for an object of a source that disconnects.
fn release(source: &KubernetesSource, cache: &Cache, remote: &Remote) -> Verdict<'static> {
    let has_our_class = |gateway: &Remote| {
        let class = cache.get(&object_key(Kind::GatewayClass, "", &gateway.links.class));
        class.and_then(check_class).is_some()
    };
    let is_ours = match remote.key.kind {
        // Another Guideway cluster may serve the other namespaces.
        Kind::GatewayClass => source.spec.namespaces.is_empty() && check_class(remote).is_some(),
        Kind::Gateway => has_our_class(remote),
        Kind::ListenerSet => {
            (remote.links.parents.iter()).any(|(parent, _)| cache.get(parent).is_some_and(has_our_class))
        }
        _ => false,
    };
    if is_ours { Verdict::Released } else { Verdict::NotOurs }
}

/// `None` while it is unknown.
fn verdict<'a>(
    source: &KubernetesSource,
    key: &ObjectKey,
    selection: &'a Selection,
    state: &'a State,
    writer: &'a Writer,
) -> Option<Verdict<'a>> {
    let name = source.metadata.name.as_str();
    let stored = state
        .get(key)
        .filter(|stored| mirrored_from(stored.meta()) == Some(name));
    match (selection.objects.get(key), writer.refusal(key)) {
        (None, _) => Some(Verdict::NotOurs),
        (Some(Desired::Keep), _) => None,
        (Some(Desired::Reject(problem)), _) | (Some(Desired::Store(_)), Some(problem)) => {
            Some(Verdict::Rejected(problem, stored))
        }
        (Some(Desired::Store(object)), None) => stored
            .filter(|_| writer.is_stored(state, object))
            .map(Verdict::Mirrored),
    }
}
