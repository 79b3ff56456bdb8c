//! `guideway expose --acme`: the wait for the certificate.

use guideway_client::{self as client, Client, RequestError};
use guideway_resources::meta::ConditionStatus;
use guideway_resources::resource::AcmeCertificate;
use serde_json::Value;

use super::{ExposeArgs, ExposeError};
use crate::manifest;
use crate::wait::{self, Progress, condition};

/// Waits until the certificate is issued, or its first order has failed.
pub(super) async fn issued(client: &Client, args: &ExposeArgs, certificate: &Value) -> Result<(), ExposeError> {
    let path = manifest::path(certificate);
    let waited = wait::until(Some(args.acme_timeout), || poll(client, &path)).await;
    let result = waited.unwrap_or_else(|error| Err(error.to_string()));
    result.map_err(|problem| ExposeError::NoCertificate {
        problem: guideway_system::text::terminal::field(&problem).to_string(),
        delete: args.delete_command(),
    })
}

async fn poll(client: &Client, path: &str) -> Result<Progress<Result<(), String>>, RequestError> {
    let certificate: AcmeCertificate = client.read(path).await?;
    let (status, reference) = (
        &certificate.status,
        format!("acmecertificate/{}", certificate.metadata.name),
    );
    let ready = status.conditions.iter().find(|one| one.condition_type == "Ready");
    let Some(ready) = ready.filter(|ready| ready.observed_generation == certificate.metadata.generation) else {
        return Ok(Progress::Pending(format!(
            "{reference}: waiting for the order to start"
        )));
    };
    let (renewable, message) = condition(&status.conditions, AcmeCertificate::RENEWABLE);
    let state = format!("{reference}: {message}");
    let has_failed = renewable == ConditionStatus::False;
    if ready.status == ConditionStatus::True {
        client::warn(has_failed.then_some(state).as_slice());
        return Ok(Progress::Done(Ok(())));
    }
    Ok(if has_failed && status.order.is_none() {
        Progress::Done(Err(state))
    } else {
        Progress::Pending(state)
    })
}
