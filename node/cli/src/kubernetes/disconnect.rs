//! `guideway kubernetes disconnect`: has the leader clear Guideway's status in Kubernetes, then deletes the source.

use std::time::Duration;

use clap::Args;
use guideway_client::addresses::GROUP;
use guideway_client::{Client, RequestError};
use guideway_resources::resource::KubernetesSource;
use guideway_system::text::percent::encoded;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::NAMESPACE;
use crate::ServerArgs;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const DEADLINE: Duration = Duration::from_secs(120);

#[derive(Debug, Args)]
pub(crate) struct DisconnectArgs {
    /// Name of the KubernetesSource
    #[arg(long, value_name = "NAME")]
    name: String,
    #[command(flatten)]
    pub(super) server: ServerArgs,
}

/// Why `disconnect` failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DisconnectError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(
        "KubernetesSource {name} is no longer served, but its status in Kubernetes is not cleared yet ({conditions}); run the \
         command again, or delete the source to leave the status as it is"
    )]
    NotCleared { name: String, conditions: String },
}

pub(super) async fn execute(client: &Client, args: &DisconnectArgs) -> Result<String, DisconnectError> {
    let name = &args.name;
    let path = format!("{GROUP}/kubernetessources/{}", encoded(name));
    let patch = json!({"spec": {"disconnect": true}});
    let (mut source, _) = client
        .merge_patch(&format!("{path}?fieldValidation=Strict"), &patch)
        .await?;
    let deadline = Instant::now() + DEADLINE;
    while !is_cleared(&source) {
        if Instant::now() >= deadline {
            let failed = conditions(&source).filter(|condition| condition["status"] == "False");
            let messages: Vec<&str> = failed.filter_map(|condition| condition["message"].as_str()).collect();
            return Err(DisconnectError::NotCleared {
                name: name.clone(),
                conditions: messages.join("; "),
            });
        }
        sleep(POLL_INTERVAL).await;
        match client.get(&path).await {
            Err(error) if error.is_transient() => {}
            result => source = result?,
        }
    }
    client.delete(&path).await?;
    // Only the Secret that `connect` created.
    let secret = format!("{name}-kubeconfig");
    if source["spec"]["kubeconfigSecretRef"] == json!({"namespace": NAMESPACE, "name": secret}) {
        client
            .delete(&format!("/api/v1/namespaces/{NAMESPACE}/secrets/{}", encoded(&secret)))
            .await?;
    }
    Ok(format!(
        "KubernetesSource {name} deleted, and its status in Kubernetes cleared\n"
    ))
}

fn conditions(source: &Value) -> impl Iterator<Item = &Value> {
    source["status"]["conditions"].as_array().into_iter().flatten()
}

fn is_cleared(source: &Value) -> bool {
    conditions(source).any(|condition| {
        condition["type"] == KubernetesSource::STATUS_CLEARED
            && condition["status"] == "True"
            && condition["observedGeneration"] == source["metadata"]["generation"]
    })
}
