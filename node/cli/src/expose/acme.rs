//! `guideway expose --acme`: the wait for the certificate.

use guideway_client::{self as client, Client, RequestError};
use serde_json::Value;

use super::{ExposeArgs, ExposeError, readiness};
use crate::manifest;
use crate::wait::{self, Progress, condition, message};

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
    let certificate = client.get(path).await?;
    let (status, reference) = (&certificate["status"], readiness::reference(&certificate));
    let (ready, renewable) = (condition(status, "Ready"), condition(status, "Renewable"));
    if ready["observedGeneration"] != certificate["metadata"]["generation"] {
        return Ok(Progress::Pending(format!(
            "{reference}: waiting for the order to start"
        )));
    }
    let state = format!("{reference}: {}", message(renewable));
    let has_failed = renewable["status"] == "False";
    if ready["status"] == "True" {
        client::warn(has_failed.then_some(state).as_slice());
        return Ok(Progress::Done(Ok(())));
    }
    Ok(if has_failed && status["order"].is_null() {
        Progress::Done(Err(state))
    } else {
        Progress::Pending(state)
    })
}
