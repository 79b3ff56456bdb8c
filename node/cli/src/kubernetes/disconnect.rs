//! `guideway kubernetes disconnect`: has the leader clear Guideway's status in Kubernetes, then deletes the source.

use std::time::Duration;

use clap::Args;
use guideway_client::addresses::GROUP;
use guideway_client::{Client, RequestError};
use guideway_resources::meta::ConditionStatus;
use guideway_resources::resource::KubernetesSource;
use guideway_system::text::percent::encoded;
use serde_json::json;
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
    let (patched, _) = client
        .merge_patch(&format!("{path}?fieldValidation=Strict"), &patch)
        .await?;
    let mut source: KubernetesSource = serde_json::from_value(patched).map_err(RequestError::from)?;
    let deadline = Instant::now() + DEADLINE;
    while !is_cleared(&source) {
        if Instant::now() >= deadline {
            let failed = source
                .status
                .conditions
                .iter()
                .filter(|condition| condition.status == ConditionStatus::False);
            let messages: Vec<&str> = failed.map(|condition| condition.message.as_str()).collect();
            return Err(DisconnectError::NotCleared {
                name: name.clone(),
                conditions: messages.join("; "),
            });
        }
        sleep(POLL_INTERVAL).await;
        match client.read(&path).await {
            Err(error) if error.is_transient() => {}
            result => source = result?,
        }
    }
    client.delete(&path).await?;
    // Only the Secret that `connect` created.
    let secret = format!("{name}-kubeconfig");
    if source.spec.kubeconfig_secret_ref.namespace == NAMESPACE && source.spec.kubeconfig_secret_ref.name == secret {
        client
            .delete(&format!("/api/v1/namespaces/{NAMESPACE}/secrets/{}", encoded(&secret)))
            .await?;
    }
    Ok(format!(
        "KubernetesSource {name} deleted, and its status in Kubernetes cleared\n"
    ))
}

fn is_cleared(source: &KubernetesSource) -> bool {
    source.status.conditions.iter().any(|condition| {
        condition.condition_type == KubernetesSource::STATUS_CLEARED
            && condition.status == ConditionStatus::True
            && condition.observed_generation == source.metadata.generation
    })
}
