//! Runs one task for each KubernetesSource while this node leads, and replaces it when the term, the spec or the kubeconfig changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use guideway_resources::meta::Uid;
use guideway_resources::resource::KubernetesSource;
use guideway_resources::{Kind, Object, ObjectKey, sealing};
use guideway_state::State;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::metrics::Gauges;
use crate::remote::object_key;
use crate::writer::Writer;
use crate::{Cluster, report, worker};

/// How soon a lost leadership is noticed, and a task that has ended is replaced.
const INTERVAL: Duration = Duration::from_secs(1);

/// Everything that a task depends on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    key: ObjectKey,
    uid: Uid,
    generation: i64,
    secret_version: Option<u64>,
    term: u64,
}

/// Mirrors every KubernetesSource while this node leads. Dropping the future stops all its tasks.
pub async fn run(cluster: Arc<dyn Cluster>) {
    let mut applied = cluster.watch();
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<Identity, AbortHandle> = BTreeMap::new();
    loop {
        let state = Arc::clone(&applied.borrow_and_update().state);
        let wanted = identities(cluster.as_ref(), &state);
        drop(state);
        running.retain(|identity, task| {
            let stays = wanted.contains(identity) && !task.is_finished();
            if !stays {
                task.abort();
            }
            stays
        });
        while let Some(joined) = tasks.try_join_next() {
            if joined.is_err_and(|error| error.is_panic()) {
                tracing::error!("the mirror of a KubernetesSource panicked; restarting it");
                sleep(INTERVAL).await;
            }
        }
        for identity in wanted {
            let start = || tasks.spawn(Box::pin(serve(Arc::clone(&cluster), identity.clone())));
            running.entry(identity.clone()).or_insert_with(start);
        }
        if let Ok(Err(_)) = timeout(INTERVAL, applied.changed()).await {
            return;
        }
    }
}

fn identities(cluster: &dyn Cluster, state: &State) -> Vec<Identity> {
    let identity = |object: &Object| {
        let Object::KubernetesSource(source) = object else {
            return None;
        };
        Some(Identity {
            key: object.key(),
            uid: source.metadata.uid.clone(),
            generation: source.metadata.generation,
            secret_version: state
                .get(&secret_key(source))
                .map(|secret| secret.meta().resource_version),
            term: cluster.leader_term()?,
        })
    };
    state
        .list(Kind::KubernetesSource, None, None)
        .filter_map(identity)
        .collect()
}

/// Returns only if the source could not be started, and then after a pause.
async fn serve(cluster: Arc<dyn Cluster>, identity: Identity) {
    // The read proves that no later term had written when this one began.
    let applied = cluster
        .linearizable()
        .await
        .filter(|_| cluster.leader_term() == Some(identity.term));
    let started = applied.and_then(|applied| match applied.state.get(&identity.key) {
        Some(Object::KubernetesSource(source)) => {
            Some((Arc::clone(source), client(cluster.as_ref(), &applied.state, source)))
        }
        _ => None,
    });
    let Some((source, client)) = started else {
        return sleep(INTERVAL).await;
    };
    let writer = Writer::new(Arc::clone(&cluster), &source, identity.term);
    match client {
        Ok(client) => worker::run(source, client, writer, cluster.watch()).await,
        Err(message) => {
            let _gauges = Gauges::new(&source.metadata.name);
            let checks = report::disconnected("InvalidKubeconfig", &message);
            if let Err(error) = writer.report(checks, source.status.objects, None).await {
                tracing::debug!(%error, "failed to write the status of a KubernetesSource; retrying");
            }
            sleep(INTERVAL * 5).await;
        }
    }
}

fn secret_key(source: &KubernetesSource) -> ObjectKey {
    let reference = &source.spec.kubeconfig_secret_ref;
    object_key(Kind::Secret, &reference.namespace, &reference.name)
}

fn client(cluster: &dyn Cluster, state: &State, source: &KubernetesSource) -> Result<Client, String> {
    let key = secret_key(source);
    let Some(Object::Secret(secret)) = state.get(&key) else {
        return Err(format!("{key} not found; `guideway kubernetes connect` creates it"));
    };
    let secret = sealing::open(secret, cluster.sealer()).map_err(|error| error.to_string())?;
    let name = KubernetesSource::KUBECONFIG_KEY;
    let bytes = secret
        .data
        .get(name)
        .ok_or_else(|| format!("{key} has no key {name:?}"))?;
    Client::new(&source.metadata.name, &String::from_utf8_lossy(&bytes.0))
        .map_err(|message| format!("{key}: {message}"))
}
