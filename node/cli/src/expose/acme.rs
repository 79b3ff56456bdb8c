//! `guideway expose --acme`: the ACMECertificate, and the wait for its certificate.

use guideway_client::{self as client, Client, RequestError};
use serde_json::{Value, json};

use super::{ExposeArgs, ExposeError, readiness};
use crate::manifest;
use crate::wait::{self, Progress, condition, message};

impl ExposeArgs {
    pub(super) fn certificate(&self) -> Value {
        let mut spec = json!({ "dnsNames": self.hostnames(), "secretName": self.secret_name() });
        if let Some(issuer) = &self.issuer {
            spec["issuerName"] = json!(issuer);
        }
        manifest::object("guideway.dev/v1alpha1", "ACMECertificate", &self.metadata(), &spec)
    }

    /// `tls` of a listener.
    pub(super) fn termination(&self) -> Value {
        json!({ "mode": "Terminate", "certificateRefs": [{ "name": self.secret_name() }] })
    }

    fn secret_name(&self) -> String {
        format!("{}-tls", self.name)
    }
}

/// Waits until the certificate is issued, or its first order has failed.
pub(super) async fn issued(client: &Client, args: &ExposeArgs) -> Result<(), ExposeError> {
    let waited = wait::until(Some(args.acme_timeout), || poll(client, args)).await;
    let result = waited.unwrap_or_else(|error| Err(error.to_string()));
    result.map_err(|problem| ExposeError::NoCertificate {
        problem: guideway_system::text::terminal::field(&problem).to_string(),
        delete: args.delete_command(),
    })
}

async fn poll(client: &Client, args: &ExposeArgs) -> Result<Progress<Result<(), String>>, RequestError> {
    let certificate = client.get(&manifest::path(&args.certificate())).await?;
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
