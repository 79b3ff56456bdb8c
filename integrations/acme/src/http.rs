//! Connects the ACME library to the node's HTTPS client.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use guideway_https::{Client, Error};
use guideway_resources::resource::AcmeIssuerSpec;
use http_body_util::BodyExt;
use hyper::Request;
use instant_acme::{BodyWrapper, BytesResponse, HttpClient};

use crate::retry_after::RetryAfter;

/// For a whole request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Clones share the last `Retry-After`.
#[derive(Clone)]
pub(crate) struct Https {
    /// Admission has checked the CA bundle.
    client: Result<Client, String>,
    pub(crate) retry_after: RetryAfter,
}

impl Https {
    pub(crate) async fn new(issuer: &AcmeIssuerSpec) -> Https {
        Https {
            client: Client::new(issuer.ca_bundle.as_deref(), REQUEST_TIMEOUT).await,
            retry_after: RetryAfter::default(),
        }
    }

    async fn send(&self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, String> {
        let (head, body) = request.into_parts();
        let Ok(body) = body.collect().await;
        let client = self.client.as_ref().map_err(|error| format!("spec.caBundle {error}"))?;
        let response = client.send(Request::from_parts(head, body.to_bytes())).await;
        let response = response.map_err(|error| match error {
            Error::Tls(_) => format!("{error}; a private CA needs spec.caBundle of the ACMEIssuer"),
            _ => error.to_string(),
        });
        let (parts, body) = response?.into_parts();
        self.retry_after.note(&parts);
        Ok(BytesResponse {
            parts,
            body: Box::new(body),
        })
    }
}

impl HttpClient for Https {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let client = self.clone();
        Box::pin(async move {
            let url = request.uri().to_string();
            client.retry_after.wait_after_error().await?;
            let response = client.send(request).await;
            response.map_err(|error| instant_acme::Error::Other(format!("{url}: {error}").into()))
        })
    }
}
